package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// viewLab is a real Orthanc that sends to the server "pacs", through the plugin or a sidecar. The archive and the
// identity provider fail on command.
type viewLab struct {
	t        *testing.T
	orthanc  *proctest.Orthanc
	sidecar  *proctest.Sidecar // It is nil at a site with the plugin.
	login    []string          // These arguments reach the instance.
	get      func(ctx context.Context, path string, into any) error
	fetch    func(ctx context.Context, method, path, contentType string, body io.Reader) ([]byte, error)
	imageUID atomic.Value // The archive confirms this image.
	fault    atomic.Pointer[viewFault]
}

// viewFault is a kind of failure, and what the views must say about it.
type viewFault struct {
	upload, query, token int  // the status of each response, if it is an error
	isCutOff             bool // The client disconnects during the upload.
	state                diagnosis.ServerState
}

func (l *viewLab) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fault := l.fault.Load()
	io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/dicom+json")
	status, body := fault.query, "[]"
	switch {
	case r.URL.Path == "/token":
		w.Header().Set("Content-Type", "application/json")
		status, body = fault.token, `{"access_token": "token", "token_type": "Bearer", "expires_in": 3600}`
	case r.Method == http.MethodPost:
		status, body = fault.upload, fmt.Sprintf(`{"00081199": {"vr": "SQ", "Value": [{"00081155": {"vr": "UI", "Value": [%q]}}]}}`, l.imageUID.Load())
	}
	if status != 0 {
		w.WriteHeader(status)
		body = `{"error": "invalid_client"}`
	}
	fmt.Fprint(w, body)
}

func startViewLab(t *testing.T, site string) *viewLab {
	t.Helper()
	tools, fleet := fleettest.RequireOrthanc(t), fleettest.New(t)
	binary, plugin := fleettest.RequireProduct(t)
	l := &viewLab{t: t}
	l.fault.Store(new(viewFault))
	remote := httptest.NewServer(l)
	t.Cleanup(remote.Close)
	section := map[string]any{"Servers": map[string]any{"pacs": map[string]any{
		"Url": remote.URL + "/dicom-web/", "TokenEndpoint": remote.URL + "/token", "ClientId": "orthanc", "ClientSecret": "a-client-secret-of-some-length",
	}}}
	config := proctest.OrthancConfig{Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb}}
	if site == "sidecar" {
		const token = "an-admin-token-that-is-long-enough-to-be-accepted"
		users, err := fleettest.UsersLine("orthanc", "password")
		must(t, err)
		l.sidecar, err = fleet.StartSidecar(t.Context(), proctest.SidecarConfig{Binary: binary, Name: "sidecar", Users: users, User: "orthanc", Password: "password", Token: token, Section: section})
		must(t, err)
		config.Settings = map[string]any{"DicomWeb": map[string]any{"Servers": map[string]any{"pacs": []string{l.sidecar.Data.Base + "/pacs/", "orthanc", "password"}}}}
		tokenFile, err := fleet.WriteFile("token", []byte(token))
		must(t, err)
		l.login, l.get, l.fetch = []string{"--token-file", tokenFile, l.sidecar.Base}, l.sidecar.Get, l.sidecar.Do
	} else {
		section["Resend"] = site == "plugin with Resend"
		config.Plugins = append(config.Plugins, plugin)
		config.Settings = map[string]any{"DicomWebOAuth": section}
	}
	var err error
	l.orthanc, err = fleet.StartOrthanc(t.Context(), config)
	must(t, err)
	t.Cleanup(l.orthanc.Kill)
	if l.sidecar == nil {
		l.login, l.get, l.fetch = []string{l.orthanc.Base}, l.orthanc.Get, l.orthanc.Do
		waitfor.Success(t, waitfor.HangTimeout, func() error { return l.orthanc.CheckServerRegistered(t.Context(), "pacs") })
	}
	return l
}

func (l *viewLab) send(study int) error {
	images := proctest.SyntheticStudy(study, 1)
	l.imageUID.Store(images[0].SOP)
	stored, err := l.orthanc.ImportInstances(l.t.Context(), images)
	must(l.t, err)
	return l.orthanc.Post(l.t.Context(), "/dicom-web/servers/pacs/stow", resources(stored[0].ParentStudy), nil)
}

// meet sends one study that arrives, and then one that meets the fault.
func (l *viewLab) meet(fault *viewFault) {
	l.t.Helper()
	must(l.t, l.send(1))
	l.fault.Store(fault)
	var err error
	if fault.isCutOff {
		body, writer := io.Pipe()
		go func() {
			writer.Write(make([]byte, 32<<20)) // That is more than the sockets buffer, so the sidecar has begun to read.
			writer.CloseWithError(errors.New("the client has stopped"))
		}()
		_, err = l.sidecar.Data.Do(l.t.Context(), http.MethodPost, "/pacs/studies", `multipart/related; type="application/dicom"; boundary=b`, body)
	} else {
		err = l.send(2)
	}
	l.t.Log("the second upload:", err)
	if (err == nil) != (fault.state == diagnosis.StateSending) {
		l.t.Fatalf("the second upload has ended with %v", err)
	}
}

// view returns the output of a command at a terminal, in a pipe, and as JSON.
func (l *viewLab) view(command string) map[string]commandResult {
	args := slices.Concat(strings.Fields(command), l.login)
	return map[string]commandResult{"terminal": runAtWidth(l.t, 200, args...), "pipe": runAtWidth(l.t, 0, args...), "JSON": runAtWidth(l.t, 0, append(args, "--json")...)}
}

// says reports whether a view has a text, however it is wrapped, capitalized or quoted.
func says(view commandResult, form, text string) bool {
	if form == "JSON" {
		var quoted strings.Builder
		encoder := json.NewEncoder(&quoted)
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(text) // A string can always be encoded.
		text = quoted.String()[1 : quoted.Len()-2]
	}
	return strings.Contains(strings.ToLower(unwrapped(view.out)), strings.ToLower(text))
}

// compareViews returns each way in which a view departs from the state. The texts come from the instance, so that
// rewording a cause or an advice does not affect the result.
func (l *viewLab) compareViews(state diagnosis.ServerState) error {
	var page struct {
		Data struct {
			diagnosis.Status
			Servers []diagnosis.ServerStatus
		}
	}
	must(l.t, l.get(l.t.Context(), "/dicomweb-oauth/servers", &page))
	must(l.t, l.get(l.t.Context(), "/dicomweb-oauth/status?quiet", &page))
	server := page.Data.Servers[0]
	if server.State != state {
		return fmt.Errorf("the state is %s: %+v", server.State, page.Data.Situation)
	}
	var cause, step string
	if f := server.LastUploadFailure(); f != nil {
		cause, step = f.Cause, f.Advice
	}
	if p := server.Problem; p != nil {
		cause, step = p.Cause, p.Advice
	}
	var faults []error
	check := func(isRight bool, format string, args ...any) {
		if !isRight {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	isStopped := state == diagnosis.StateStopped
	check((cause != "" && step != "") == (state != diagnosis.StateSending), "the cause is %q, and the step %q", cause, step)
	banner := unwrapped(strings.ToLower(fmt.Sprint(page.Data.Situation)))
	check(cause == "" || strings.Count(banner, strings.ToLower(cause)) == 1 && strings.Contains(banner, strings.ToLower(step)), "the page has %s", banner)
	for _, command := range []string{"status", "doctor", "test pacs", "servers", "unsent"} {
		for form, view := range l.view(command) {
			hasOwnCause := command == "test pacs" && l.fault.Load().query != 0 // Its query has failed too.
			check(says(view, form, cause) || hasOwnCause, "%s (%s) lacks the cause %q:\n%s", command, form, cause, view.out)
			// A test cannot tell whether the cause of failing uploads remains, so a terminal refers to another view.
			refersOn := command == "test pacs" && form == "terminal" && isStopped && (says(view, form, "orthanc-oauth failures") || says(view, form, "orthanc-oauth status"))
			check(says(view, form, step) || refersOn, "%s (%s) lacks the step %q:\n%s", command, form, step, view.out)
			if command == "status" || command == "test pacs" {
				check((view.code == exitFailed) == isStopped, "%s (%s) exits with %d", command, form, view.code)
			}
			if command == "doctor" && form != "JSON" {
				check(says(view, form, "No problems found") == (state == diagnosis.StateSending), "doctor (%s):\n%s", form, view.out)
			}
			if command == "servers" {
				label := serverLabels[state][form]
				check(says(view, "", label) && (isStopped || !says(view, "", "not sending")), "servers (%s) lacks %q:\n%s", form, label, view.out)
			}
		}
	}
	metrics, err := l.fetch(l.t.Context(), http.MethodGet, "/dicomweb-oauth/metrics", "", nil)
	must(l.t, err)
	has := func(line string) bool { return strings.Contains(string(metrics), "\northanc_oauth_"+line+"\n") }
	check((has(`archive_ok{server="pacs"} 0`) || has(`token_failing{server="pacs"} 1`)) == isStopped, "the metrics disagree about the server")
	check(has("healthy 1") == (page.Data.Status.Status == diagnosis.Healthy), "the metrics disagree about the health")
	return errors.Join(faults...)
}

var serverLabels = map[diagnosis.ServerState]map[string]string{
	diagnosis.StateSending:    {"terminal": "sending", "pipe": "sending", "JSON": `"state": "yes"`},
	diagnosis.StateLastFailed: {"terminal": "last one failed", "pipe": "last one failed", "JSON": `"state": "last_failed"`},
	diagnosis.StateStopped:    {"terminal": "cannot send", "pipe": "not sending", "JSON": `"state": "no"`},
}

var viewFaults = map[string]*viewFault{
	"nothing fails":         {state: diagnosis.StateSending},
	"a rejected upload":     {upload: http.StatusConflict, state: diagnosis.StateLastFailed},
	"a server error":        {upload: http.StatusInternalServerError, state: diagnosis.StateStopped},
	"a disconnect":          {isCutOff: true, state: diagnosis.StateLastFailed},
	"a full archive":        {upload: http.StatusInsufficientStorage, state: diagnosis.StateStopped},
	"a missing permission":  {upload: http.StatusForbidden, state: diagnosis.StateStopped},
	"an archive is down":    {upload: http.StatusBadGateway, query: http.StatusBadGateway, state: diagnosis.StateStopped},
	"a secret is withdrawn": {upload: http.StatusUnauthorized, query: http.StatusUnauthorized, token: http.StatusUnauthorized, state: diagnosis.StateStopped},
}

// The version of the DICOMweb plugin decides who keeps the list of unsent studies, so each Orthanc is a further kind
// of site.
func TestViews_AgreeOnTheStateAndTheNextStep(t *testing.T) {
	t.Parallel()
	for _, site := range []string{"plugin", "plugin with Resend", "sidecar"} {
		for name, fault := range viewFaults {
			if fault.isCutOff && site != "sidecar" { // Only Orthanc can reach the plugin's proxy.
				continue
			}
			t.Run(site+"/"+name, func(t *testing.T) {
				t.Parallel()
				l := startViewLab(t, site)
				l.meet(fault)
				waitfor.Success(t, waitfor.HangTimeout, func() error { return l.compareViews(fault.state) })
			})
		}
	}
}
