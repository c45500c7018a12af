//go:build orthanc && cgo

package main

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/fleettest"
)

// tokenMark is part of every token of newEchoingArchive. It does not look like a token, so no
// pattern for tokens removes it by luck.
const tokenMark = "marked"

// echoStatuses are the statuses of newEchoingArchive. Each has a server of the same name.
var echoStatuses = []string{"302", "400", "401", "403", "407", "409", "500", "502"}

// newEchoingArchive returns an identity provider and archives that respond with the status in their
// path. They repeat the Authorization header in the body and in each header that has free text.
func newEchoingArchive(t *testing.T) *switchableArchive {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /token", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":"%s-value","token_type":"Bearer","expires_in":3600}`, tokenMark)
	})
	mux.HandleFunc("/{status}/studies", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		w.Header().Set("Content-Type", "application/dicom+json")
		w.Header().Set("Warning", `299 pacs "you sent `+token+`"`)
		w.Header().Set("WWW-Authenticate", `Bearer error="`+token+`", error_description="you sent `+token+`"`)
		w.Header().Set("Proxy-Authenticate", token)
		w.Header().Set("Location", "https://"+token+".invalid/"+token)
		status, _ := strconv.Atoi(r.PathValue("status"))
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"message": "you sent %s", "00081198": {"vr": "SQ", "Value": [{"00081155": {"vr": "UI", "Value": [%[1]q]}}]}}`, token)
	})
	a := &switchableArchive{Server: httptest.NewServer(mux)}
	t.Cleanup(a.Close)
	return a
}

func TestLibrary_ShowsNoTokenThatAnArchiveRepeats(t *testing.T) {
	t.Parallel()
	archive, servers := newEchoingArchive(t), map[string]string{}
	for _, status := range echoStatuses {
		servers[status] = status
	}
	l := resendLab{startOrthanc(t, libraryPath(t), archive.settings(servers)), t, archive}
	eventually(t, func() error { return l.CheckServerRegistered(t.Context(), echoStatuses[len(echoStatuses)-1]) })
	outputs, study := map[string]string{}, l.study("echo")
	for _, server := range echoStatuses {
		l.send(server, study)
		outputs["a query of "+server] = l.responseText(http.MethodPost, "/dicom-web/servers/"+server+"/get", `{"Uri": "/studies"}`)
	}
	l.awaitJobs(0, pending, running)
	l.collectRoutes(outputs)
	l.collectCommands(outputs)
	outputs["Orthanc's jobs"] = l.responseText(http.MethodGet, "/jobs?expand", "")
	outputs["the log"] = l.logText()

	for _, place := range []string{"GET " + adminRoot + "failures", "orthanc-oauth failures --json"} {
		if !strings.Contains(outputs[place], "you sent [redacted]") {
			t.Errorf("%s does not show the archive's text, so the test checks nothing: %s", place, outputs[place])
		}
	}
	for place, text := range outputs {
		if at := strings.Index(text, tokenMark+"-"); at >= 0 {
			t.Errorf("%s shows the token: %s", place, text[max(0, at-200):at+len(tokenMark)])
		}
	}
}

// responseText returns the body of a response, whatever its status. It decompresses a bundle.
func (l resendLab) responseText(method, route, body string) string {
	l.t.Helper()
	response, err := l.call(l.t, method, route, body)
	if err != nil {
		l.t.Fatal(err)
	}
	compressed, err := gzip.NewReader(strings.NewReader(response.body))
	if err != nil {
		return response.body
	}
	content, err := io.ReadAll(compressed)
	if err != nil {
		l.t.Fatal(err)
	}
	return string(content)
}

// collectRoutes adds the response of each admin route to outputs, for each server.
func (l resendLab) collectRoutes(outputs map[string]string) {
	l.t.Helper()
	p, err := loadPlugin(newFakeOrthanc(), newNode)
	if err != nil {
		l.t.Fatal(err)
	}
	defer p.Close()
	for _, route := range listRoutes(p.admin) { // They are sorted, so GET comes before the actions.
		for _, server := range echoStatuses {
			request := strings.NewReplacer("{name}", server, "{id}", "none").Replace(route)
			if _, done := outputs[request]; !done {
				method, path, _ := strings.Cut(request, " ")
				outputs[request] = l.responseText(method, path, "")
			}
		}
	}
	if bundle := outputs["GET "+adminRoot+"bundle"]; json.Valid([]byte(bundle)) || !strings.Contains(bundle, "failures") {
		l.t.Errorf("no bundle: %.500s", bundle)
	}
}

// commandPath returns the program orthanc-oauth, and builds it unless the environment names it.
func commandPath(t *testing.T) string {
	t.Helper()
	binary := cmp.Or(os.Getenv("ORTHANC_OAUTH_BINARY"), filepath.Join(t.TempDir(), "orthanc-oauth"))
	if _, err := os.Stat(binary); err != nil {
		if err := fleettest.BuildBinary(t.Context(), binary); err != nil {
			t.Fatal(err)
		}
	}
	return binary
}

// collectCommands adds the output of each command that reports on an instance to outputs.
func (l resendLab) collectCommands(outputs map[string]string) {
	l.t.Helper()
	binary := commandPath(l.t)
	commands := []string{"failures", "status", "servers", "members", "keys", "unsent", "doctor", "token 400", "test 400", "test 401", "test 302", "invalidate 403"}
	for _, command := range commands {
		for _, line := range []string{command, command + " --json"} {
			out, err := exec.CommandContext(l.t.Context(), binary, append(strings.Fields(line), l.Base)...).CombinedOutput()
			if exit, ran := errors.AsType[*exec.ExitError](err); err != nil && (!ran || exit.ExitCode() == 2) {
				l.t.Errorf("orthanc-oauth %s: %v\n%s", line, err, out)
			}
			outputs["orthanc-oauth "+line] = string(out)
		}
	}
}
