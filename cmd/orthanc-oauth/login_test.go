package main

import (
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
)

const apiKey = "canary-api-key"

func writeAPIKey(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "api.key")
	writePrivateFile(t, file, apiKey+"\n")
	return file
}

func TestLogin_SendsTheTokenInExactlyOneHeader(t *testing.T) {
	t.Parallel()
	key := writeAPIKey(t)
	for _, command := range [][]string{{"status"}, {"doctor"}, {"reload"}, {"live"}, {"unsent"}, {"resend"}, {"verify", "archive"}} {
		for flag, want := range map[string]string{"": "Bearer " + apiKey + "|", "--token-header=api-key": "|" + apiKey, "--token-header=authorization": apiKey + "|"} {
			var received atomic.Value
			orthanc := startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
				received.Store(r.Header.Get("Authorization") + "|" + r.Header.Get("Api-Key"))
				w.WriteHeader(http.StatusForbidden)
			})
			got := runCommand(t, "", slices.Concat(command, strings.Fields(flag), []string{"--token-file", key, orthanc})...)
			if received.Load() != want || strings.Contains(got.out+got.errOut, apiKey) {
				t.Errorf("%v %s: sent %q, and printed %+v", command, flag, received.Load(), got)
			}
		}
	}
}

// Go's client would remove Authorization from a redirected request, but not another header.
func TestLogin_FollowsNoRedirect(t *testing.T) {
	t.Parallel()
	elsewhere := startFakeServer(t, func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") })
	orthanc := startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, elsewhere, http.StatusTemporaryRedirect)
	})
	login := []string{orthanc, "--token-file", writeAPIKey(t), "--token-header", "api-key"}
	wantTexts(t, runCommand(t, "", append([]string{"status"}, login...)...), exitFailed, "307")
	wantTexts(t, runCommand(t, "", append([]string{"verify", "archive"}, login...)...), exitInconclusive, "307")
}

func TestLogin_RejectsAWrongTokenHeader(t *testing.T) {
	t.Parallel()
	orthanc := startFakeServer(t, func(http.ResponseWriter, *http.Request) { t.Error("a request was sent") })
	for header, want := range map[string]string{"api-key: " + apiKey: "only the name of a header", "host": "cannot carry a token"} {
		got := runCommand(t, "", "status", orthanc, "--token-file", writeAPIKey(t), "--token-header", header)
		wantTexts(t, got, exitFailed, want)
		if strings.Contains(got.out+got.errOut, apiKey) {
			t.Errorf("the key is shown: %+v", got)
		}
	}
	wantTexts(t, runCommand(t, "", "status", orthanc, "--token-header", "api-key"), exitUsage, "requires --token-file")
	wantTexts(t, runCommand(t, "", "ui", orthanc, "--token-header", "api-key"), exitUsage, "--token-header")
}

func TestLogin_NamesExtraPermissionsOnlyAfterA403(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]bool{http.StatusForbidden: true, http.StatusUnauthorized: false} {
		orthanc := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		for _, command := range [][]string{{"status"}, {"doctor"}, {"verify", "archive"}} {
			got := runCommand(t, "", append(command, orthanc)...)
			if output := got.out + got.errOut; strings.Contains(output, "ExtraPermissions") != want || !strings.Contains(output, "--token-header") {
				t.Errorf("%v after %d: %+v", command, status, got)
			}
		}
	}
}

// A Lua filter stands in for the authorization plugin, which also lets everybody read /system.
func TestLogin_ToARealOrthancWithAnAPIKey(t *testing.T) {
	t.Parallel()
	tools := fleettest.RequireOrthanc(t)
	fleet := fleettest.New(t)
	filter, err := fleet.WriteFile("filter.lua", []byte(`function IncomingHttpRequestFilter(method, uri, ip, user, headers)
		return uri == '/system' or headers['api-key'] == '`+apiKey+`'
	end`))
	must(t, err)
	o, err := fleet.StartOrthanc(t.Context(), proctest.OrthancConfig{
		Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb},
		Settings: map[string]any{
			"LuaScripts": []string{filter},
			"DicomWeb":   map[string]any{"Servers": map[string]any{"archive": []string{startFakeServer(t, http.NotFound)}}},
		},
	})
	must(t, err)
	t.Cleanup(o.Kill)
	login := []string{o.Base, "--token-file", writeAPIKey(t), "--token-header", "api-key"}
	wantTexts(t, runCommand(t, "", "verify", "archive", o.Base), exitInconclusive, "ExtraPermissions", "--token-header")
	wantTexts(t, runCommand(t, "", append([]string{"verify", "archive"}, login...)...), exitOK, "0 studies")
	wantTexts(t, runCommand(t, "", append([]string{"doctor"}, login...)...), exitFailed, "Plugins", oauthLibrary)
}
