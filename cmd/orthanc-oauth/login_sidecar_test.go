package main

import (
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
)

// allowedRoutes matches the method and path of the manual's ExtraPermissions, and of the list of servers, for which the
// authorization plugin has its own rule.
func allowedRoutes(t *testing.T) *regexp.Regexp {
	t.Helper()
	page, err := os.ReadFile("../../docs/reference/commands.md")
	must(t, err)
	routes := []string{"get /dicom-web/servers$"}
	for _, rule := range regexp.MustCompile(`\["(get|post|put)", "\^([^"]+)"`).FindAllStringSubmatch(string(page), -1) {
		routes = append(routes, rule[1]+" "+rule[2])
	}
	return regexp.MustCompile("^(" + strings.Join(routes, "|") + ")")
}

// A gateway stands in for the authorization plugin.
func TestLogin_ToASidecarsOrthancWithAnAPIKey(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	withheld := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	wanted := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	l.failJob(resources(withheld, wanted))
	l.wantList(withheld+" 2", wanted+" 1")
	allowed := allowedRoutes(t)
	orthanc, _ := url.Parse(l.orthanc.Base)
	gateway := startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
		if headers, _ := json.Marshal(r.Header); strings.Contains(string(headers), l.config.Token) {
			t.Errorf("%s has the sidecar's token", r.URL)
		}
		if route := strings.ToLower(r.Method) + " " + r.URL.Path; !allowed.MatchString(route) {
			t.Errorf("the manual does not allow %s", route)
		}
		if r.Header.Get("Api-Key") != apiKey {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		r.SetBasicAuth("alice", "password")
		newOrthancGateway(orthanc).ServeHTTP(w, r)
	})
	run := func(line string, login ...string) commandResult {
		return runCommand(t, "", slices.Concat(strings.Fields(line), []string{"--sidecar=" + l.fleet.Dir() + "/sidecar.json", "--orthanc", gateway}, login)...)
	}
	login := []string{"--orthanc-token-file", writeAPIKey(t), "--orthanc-token-header", "api-key"}
	wantTexts(t, run("resend"), exitFailed, "--orthanc-token-file")
	wantTexts(t, run("resend", login[:2]...), exitFailed, "rejected the token", "--orthanc-token-header")
	wantTexts(t, run("resend", login[2:]...), exitUsage, "requires --orthanc-token-file")
	wantTexts(t, run("resend", "--orthanc-token-file", "absent"), exitFailed, "--orthanc-token-file: ")
	wantTexts(t, run("unsent --details", login...), exitOK, wanted)
	wantTexts(t, run("unsent drop --study "+proctest.SyntheticStudy(1, 1)[0].Study, login...), exitOK, "dropped 1 study")
	wantTexts(t, run("resend --yes", login...), exitOK, "1 study has arrived")
	l.wantList()
}
