//go:build orthanc && cgo

package main

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/admin"
)

const adminRoot = "/dicomweb-oauth/"

// The servers of the route tests. The second name needs escaping in a URL, and the provider
// grants no token for the third.
const (
	plainServer     = "pacs"
	spacedServer    = "my other pacs"
	tokenlessServer = "tokenless"
)

// unknownNames are names that no server or job has, and that are hard to carry in a URL.
var unknownNames = []string{"none", "PACS", "pacs ", "pacs/x", "100%", "pacs%20", "pacs?x", "Röntgen", "*"}

// routeCases has a test for each admin route of the plugin, and for each query argument, which
// is written as "route?name". Orthanc changes requests on their way to a plugin, so only a real
// Orthanc shows whether an argument arrives.
func routeCases() map[string]func(resendLab) {
	cases := map[string]func(resendLab){
		"GET /dicomweb-oauth/live":                       func(l resendLab) { l.expectGet(adminRoot+"live", 200, `"alive"`) },
		"GET /dicomweb-oauth/status":                     func(l resendLab) { l.expectGet(adminRoot+"status", 200, `"servers_configured":2`) },
		"GET /plugins/oauth/status":                      func(l resendLab) { l.expectGet("/plugins/oauth/status", 200, `"servers_configured":2`) },
		"GET /dicomweb-oauth/status?quiet":               testQuietStatus,
		"GET /dicomweb-oauth/servers":                    func(l resendLab) { l.expectGet(adminRoot+"servers", 200, `"name":"my other pacs"`) },
		"GET /dicomweb-oauth/cluster":                    func(l resendLab) { l.expectGet(adminRoot+"cluster", 200, `"enabled":false`) },
		"GET /dicomweb-oauth/configuration":              func(l resendLab) { l.expectGet(adminRoot+"configuration", 200, l.archive.URL+"/token") },
		"GET /dicomweb-oauth/metrics":                    func(l resendLab) { l.expectGet(adminRoot+"metrics", 200, "orthanc_oauth_build_info{") },
		"GET /plugins/oauth/metrics":                     func(l resendLab) { l.expectGet("/plugins/oauth/metrics", 200, "orthanc_oauth_build_info{") },
		"GET /dicomweb-oauth/doctor":                     func(l resendLab) { l.expectGet(adminRoot+"doctor", 200, `"findings"`) },
		"GET /dicomweb-oauth/bundle":                     func(l resendLab) { l.expectGet(adminRoot+"bundle", 200, "\x1f\x8b\x08") },
		"GET /dicomweb-oauth/failures":                   testFailures,
		"GET /dicomweb-oauth/failures?last":              testFailuresLast,
		"GET /dicomweb-oauth/failures?server":            testFailuresServer,
		"GET /dicomweb-oauth/ui/?token":                  testPageToken,
		"GET /dicomweb-oauth/ui/page.js":                 func(l resendLab) { l.expectGet(adminRoot+"ui/page.js", 200, "'use strict'") },
		"GET /dicomweb-oauth/ui/page.css":                func(l resendLab) { l.expectGet(adminRoot+"ui/page.css", 200, "body") },
		"GET /dicomweb-oauth/ui/icon.svg":                func(l resendLab) { l.expectGet(adminRoot+"ui/icon.svg", 200, "<svg") },
		"POST /dicomweb-oauth/servers/{name}/test":       func(l resendLab) { l.expectServerRoute("test", `"accepted":true`) },
		"POST /dicomweb-oauth/servers/{name}/token":      func(l resendLab) { l.expectServerRoute("token", `"has_token":true`) },
		"POST /dicomweb-oauth/servers/{name}/invalidate": func(l resendLab) { testNewTokenRoute(l, spacedServer, "invalidate") },
		"POST /dicomweb-oauth/servers/{name}/renew":      func(l resendLab) { testNewTokenRoute(l, plainServer, "renew") },
		"POST /dicomweb-oauth/cache/clear":               testClearRoute,
		"POST /dicomweb-oauth/reload":                    testReloadRoute,
		"POST /dicomweb-oauth/resend":                    testResendAll,
		"POST /dicomweb-oauth/servers/{name}/resend":     testResendServer,
		"POST /dicomweb-oauth/jobs/{id}/resend":          testResendJob,
		"GET /dicomweb-oauth/unsent":                     func(l resendLab) { l.expectGet(adminRoot+"unsent", 200, `"studies":[]`) },
		"GET /dicomweb-oauth/unsent?server":              func(l resendLab) { l.expectUnsentPage("server=my+other+pacs", spacedServer) },
		"GET /dicomweb-oauth/unsent?study":               testListOneStudy,
		"GET /dicomweb-oauth/unsent?state":               func(l resendLab) { l.expectUnsentPage("state=held") },
		"GET /dicomweb-oauth/unsent?offset":              func(l resendLab) { l.expectUnsentPage("offset=1", spacedServer) },
		"GET /dicomweb-oauth/unsent?limit":               func(l resendLab) { l.expectUnsentPage("limit=1", plainServer) },
		"POST /dicomweb-oauth/unsent/resend":             testResendSelection,
		"POST /dicomweb-oauth/unsent/drop":               testDropSelection,
		"GET /dicomweb-oauth/unsent?snapshot":            testUnsentSnapshot,
		"GET /dicomweb-oauth/unsent/entry":               func(l resendLab) { l.expectGet(adminRoot+"unsent/entry", 200, `"uploads":0`) },
		"GET /dicomweb-oauth/unsent/entry?id":            testEntryRoutes,
		"POST /dicomweb-oauth/unsent/extend":             func(l resendLab) { l.expect(http.MethodPost, adminRoot+"unsent/extend", 400, "does not name a study") },
		"POST /dicomweb-oauth/unsent/confirm":            testEntryRoutes,
		"POST /dicomweb-oauth/unsent/acknowledge":        testAcknowledgeLoss,
		"POST /dicomweb-oauth/unsent/hold":               testHoldRoute,
		"GET /dicomweb-oauth/servers/{name}/verdict":     func(l resendLab) { l.expectGet(serverRoute(spacedServer, "verdict"), 400, "does not name a study") },
	}
	cases["GET /dicomweb-oauth/servers/{name}/verdict?study"] = testVerdictRoute
	for _, page := range pagePaths {
		cases["GET "+adminRoot+page] = func(l resendLab) { l.expectGet(adminRoot+page, 200, "<title>") }
	}
	return cases
}

// The tests of the command show the effect of the next two routes at a site with rules.
func testVerdictRoute(l resendLab) {
	for _, server := range []string{spacedServer, "none"} {
		l.expectGet(serverRoute(server, "verdict")+"?study="+l.study("verdict"), 200, `"verdict":"selected"`)
	}
}

func testHoldRoute(l resendLab) {
	if err := l.Post(l.t.Context(), adminRoot+"unsent/hold", admin.HoldRequest{ID: "none"}, nil); err == nil || !strings.Contains(err.Error(), "has left the list") {
		l.t.Errorf("holding an unknown entry gives %v", err)
	}
}

// pagePaths all lead to the web page, some of them by redirects.
var pagePaths = []string{"ui", "ui/", "ui/index.html", "ui/ui/index.html"}

func TestLibraryRoutes_WorkThroughOrthanc(t *testing.T) {
	t.Parallel()
	archive := newSwitchableArchive(t)
	p := startOrthanc(t, libraryPath(t), routeSettings(archive))
	p.awaitRegistration(t, 0)
	cases := routeCases()
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) { cases[name](resendLab{p, t, archive}) })
	}
	p.stopCleanly(t)
}

// The routes come from the plugin's own table, and their query arguments from
// docs/reference/api.md.
func TestLibraryRoutes_EachHasACase(t *testing.T) {
	p, err := loadPlugin(newFakeOrthanc(), newNode)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	manual, err := os.ReadFile("../docs/reference/api.md")
	if err != nil {
		t.Fatal(err)
	}
	var required []string
	for _, route := range listRoutes(p.admin) {
		required = append(required, route)
		row := regexp.MustCompile("(?m)^\\| `" + regexp.QuoteMeta(route) + "` \\|.*").Find(manual)
		for _, argument := range regexp.MustCompile("`(\\?\\w+)").FindAllSubmatch(row, -1) {
			required = append(required, route+string(argument[1]))
		}
	}
	cases := routeCases()
	for _, name := range required {
		if cases[name] == nil {
			t.Errorf("%s has no entry in routeCases", name)
		}
		delete(cases, name)
	}
	for name := range cases {
		t.Errorf("routeCases has %s, which is not a route or a documented argument", name)
	}
}

func routeSettings(archive *switchableArchive) map[string]any {
	return archive.settings(map[string]string{plainServer: "first", spacedServer: "second"})
}

func serverRoute(name, action string) string {
	return adminRoot + "servers/" + url.PathEscape(name) + "/" + action
}

func (l resendLab) expect(method, route string, status int, text string) {
	l.t.Helper()
	a, err := l.call(l.t, method, route, "")
	if err != nil || a.status != status || !strings.Contains(a.body, text) || strings.Contains(a.body, "canary") {
		l.t.Errorf("%s %s: %d %.600s, %v; want %d with %q and without secrets", method, route, a.status, a.body, err, status, text)
	}
}

func (l resendLab) expectGet(route string, status int, text string) {
	l.t.Helper()
	l.expect(http.MethodGet, route, status, text)
}

// expectServerRoute checks that a route acts on the server that it names, and on no unknown one.
func (l resendLab) expectServerRoute(action, text string) {
	l.t.Helper()
	for _, name := range []string{plainServer, spacedServer} {
		l.expect(http.MethodPost, serverRoute(name, action), 200, `"server":"`+name+`"`)
		l.expect(http.MethodPost, serverRoute(name, action), 200, text)
	}
	l.expectUnknown("servers", action)
}

func (l resendLab) expectUnknown(kind, action string) {
	l.t.Helper()
	for _, name := range append([]string{""}, unknownNames...) {
		l.expect(http.MethodPost, adminRoot+kind+"/"+url.PathEscape(name)+"/"+action, 404, `"error_code"`)
	}
}

// failQuery adds one entry to the failures of a server.
func (l resendLab) failQuery(server string) {
	l.t.Helper()
	count := func() int {
		var list struct {
			Data struct{ Total map[string]int }
		}
		if err := l.Get(l.t.Context(), adminRoot+"failures", &list); err != nil {
			l.t.Fatal(err)
		}
		return list.Data.Total[server]
	}
	before := count()
	_, _ = l.call(l.t, http.MethodPost, "/dicom-web/servers/"+url.PathEscape(server)+"/get", `{"Uri": "/series"}`)
	eventually(l.t, func() error {
		if count() == before {
			return fmt.Errorf("no new failure of %s is listed", server)
		}
		return nil
	})
}

// expectFailures makes a query fail on each server, and checks which servers a list names, in the
// order of their newest failures.
func (l resendLab) expectFailures(query string, want ...string) {
	l.t.Helper()
	l.failQuery(plainServer)
	l.failQuery(spacedServer)
	var list struct {
		Data struct{ Failures []struct{ Server string } }
	}
	err := l.Get(l.t.Context(), adminRoot+"failures"+query, &list)
	var got []string
	for _, f := range list.Data.Failures {
		if !slices.Contains(got, f.Server) {
			got = append(got, f.Server)
		}
	}
	if err != nil || !slices.Equal(got, want) {
		l.t.Errorf("failures%s names %q, %v; want %q", query, got, err, want)
	}
}

// Orthanc turns the refusal of a long query into an error without a cause.
func testFailures(l resendLab) {
	_, _ = l.call(l.t, http.MethodPost, "/dicom-web/servers/pacs/get", `{"Uri": "/studies", "Arguments": {"x": "`+strings.Repeat("a", 70_000)+`"}}`)
	l.expectGet(adminRoot+"failures?last=1", 200, "exceed the limit of 24 KiB")
	l.expectFailures("", spacedServer, plainServer)
}

func testFailuresLast(l resendLab) {
	l.expectFailures("?last=1", spacedServer)
	l.expectGet(adminRoot+"failures?last=x", 400, "malformed")
}

func testFailuresServer(l resendLab) {
	l.expectFailures("?server=pacs", plainServer)
	l.expectFailures("?server=pacs&last=1", plainServer)
	l.expectFailures("?server=my+other+pacs", spacedServer)
	l.expectFailures("?server=my%20other%20pacs", spacedServer)
	for _, name := range []string{"none", "pacs/x", "100%", "Röntgen"} {
		l.expectGet(adminRoot+"failures?server="+url.QueryEscape(name), 404, "no server of this name")
	}
}

func testPageToken(l resendLab) {
	for _, page := range pagePaths {
		l.expectGet(adminRoot+page+"?token=a.b-c", 200, "page.js?token=a.b-c")
	}
}

// addTokenlessServer adds a server by a reload.
func (l resendLab) addTokenlessServer() {
	l.t.Helper()
	settings := routeSettings(l.archive)
	settings["DicomWebOAuth"].(map[string]any)["Servers"].(map[string]any)[tokenlessServer] = map[string]any{
		"Url": l.archive.URL + "/third", "TokenEndpoint": l.archive.URL + "/missing",
		"ClientId": "third", "ClientSecret": "canary-secret-of-some-length",
	}
	l.updateConfig(l.t, settings)
	l.expect(http.MethodPost, adminRoot+"reload", 200, `"servers":3`)
}

func (l resendLab) removeTokenlessServer() {
	l.t.Helper()
	l.updateConfig(l.t, routeSettings(l.archive))
	l.expect(http.MethodPost, adminRoot+"reload", 200, `"servers":2`)
}

func testReloadRoute(l resendLab) {
	l.addTokenlessServer()
	l.expectGet("/dicom-web/servers", 200, tokenlessServer)
	l.removeTokenlessServer()
}

func testQuietStatus(l resendLab) {
	l.addTokenlessServer()
	defer l.removeTokenlessServer()
	l.post(serverRoute(tokenlessServer, "token"))
	for _, route := range []string{adminRoot + "status", "/plugins/oauth/status"} {
		l.expectGet(route, 503, `"unhealthy"`)
		l.expectGet(route+"?quiet", 200, `"unhealthy"`)
	}
}

// tokenState is the state of a server's token, as the list of servers reports it.
type tokenState struct {
	Name         string `json:"name"`
	Cached       bool   `json:"has_cached_token"`
	Acquisitions int    `json:"token_acquisitions"`
}

func (l resendLab) tokens() map[string]tokenState {
	l.t.Helper()
	var list struct {
		Data struct{ Servers []tokenState }
	}
	if err := l.Get(l.t.Context(), adminRoot+"servers", &list); err != nil {
		l.t.Fatal(err)
	}
	byName := map[string]tokenState{}
	for _, s := range list.Data.Servers {
		byName[s.Name] = s
	}
	return byName
}

func (l resendLab) acquireTokens() {
	l.t.Helper()
	for _, name := range []string{plainServer, spacedServer} {
		l.expect(http.MethodPost, serverRoute(name, "token"), 200, `"has_token":true`)
	}
}

// testNewTokenRoute takes the server as an argument, because the rate limit of token requests would
// not allow all cases on the same one.
func testNewTokenRoute(l resendLab, server, action string) {
	l.acquireTokens()
	want := l.tokens()
	l.expectUnknown("servers", action)
	l.expect(http.MethodPost, serverRoute(server, action), 200, `"has_token":true`)
	want[server] = tokenState{server, true, want[server].Acquisitions + 1}
	if got := l.tokens(); !maps.Equal(got, want) {
		l.t.Errorf("tokens: %+v, want %+v", got, want)
	}
}

func testClearRoute(l resendLab) {
	l.acquireTokens()
	l.expect(http.MethodPost, adminRoot+"cache/clear", 200, `"cleared"`)
	if got := l.tokens(); got[plainServer].Cached || got[spacedServer].Cached {
		l.t.Errorf("tokens after clearing the cache: %+v", got)
	}
}

// failUploads leaves one unsent study for each server, and returns the jobs. If the DICOMweb plugin
// is too old for resending, it skips the test.
func (l resendLab) failUploads() (jobs []string) {
	l.t.Helper()
	l.skipUnlessJobsListResources(l.t, reportsRunningJobs)
	jobs = []string{l.send(plainServer, l.study("a")), l.send(url.PathEscape(spacedServer), l.study("b"))}
	l.awaitUnsent(2)
	return jobs
}

func testResendAll(l resendLab) {
	l.failUploads()
	l.resend(adminRoot+"resend", "first:a", "second:b")
}

func testResendServer(l resendLab) {
	l.expectUnknown("servers", "resend")
	l.failUploads()
	l.expectUnknown("servers", "resend")
	l.resend(serverRoute(spacedServer, "resend"), "second:b")
	l.resend(serverRoute(spacedServer, "resend"))
	l.resend(serverRoute(plainServer, "resend"), "first:a")
}

func testResendJob(l resendLab) {
	route := func(job string) string { return adminRoot + "jobs/" + job + "/resend" }
	jobs := l.failUploads()
	l.expectUnknown("jobs", "resend")
	l.resend(route(jobs[1]), "second:b")
	l.expect(http.MethodPost, route(jobs[1]), 404, "no job with this id")
	l.resend(route(jobs[0]), "first:a")
}

func testUnsentSnapshot(l resendLab) {
	study := l.study("snapshot")
	l.send(plainServer, study)
	l.awaitUnsent(1)
	l.expectGet(adminRoot+"unsent?snapshot", 200, `"snapshot":{"id":"`)

	// Only a successful upload ends the outage, in which the route "test" would fail.
	l.archive.accept(true)
	defer l.archive.accept(false)
	l.send(plainServer, study)
	l.awaitUnsent(0)
	l.archive.takeStored()
}

// listRoutes reads the table of an admin handler, and returns its routes in order, in the form
// "POST /dicomweb-oauth/servers/{name}/test".
func listRoutes(handler http.Handler) []string {
	routes := []string{"GET /plugins/oauth/metrics", "GET /plugins/oauth/status"}
	placeholders := strings.NewReplacer("servers/*", "servers/{name}", "jobs/*", "jobs/{id}")
	for path, route := range reflect.ValueOf(handler).Elem().FieldByName("routes").Seq2() {
		routes = append(routes, route.FieldByName("method").String()+" "+adminRoot+placeholders.Replace(path.String()))
	}
	slices.Sort(routes)
	return routes
}
