package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"orthanc-oauth/internal/app/admin"
)

func TestActions_TestInvalidateAndClear(t *testing.T) {
	t.Parallel()
	p := startProcess(t, nil)
	runAsOperator := func(args ...string) commandResult {
		return runCommand(t, "", append(args, "--token-file", filepath.Join(p.dir, "admin.token"), "http://"+p.admin)...)
	}
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"test", "pacs"}, exitOK, "token and query OK"},
		{[]string{"invalidate", "pacs"}, exitOK, "done    valid for "},
		{[]string{"clear"}, exitOK, "done"},
		{[]string{"test", "other/name"}, exitFailed, "no server of this name is configured"},
	} {
		got := runAsOperator(c.args...)
		if got.code != c.code || !strings.Contains(got.out, c.want) || strings.Contains(got.out, "canary") {
			t.Errorf("%v: want code %d and %q, got %+v", c.args, c.code, c.want, got)
		}
	}
	var results []actionResult
	if got := runAsOperator("test", "pacs", "--json"); json.Unmarshal([]byte(got.out), &results) != nil || len(results) != 1 || results[0].Result == nil {
		t.Errorf("%+v", got)
	}
	if got := runCommand(t, "", "test", "pacs", "http://"+p.admin); got.code != exitFailed || !strings.Contains(got.out, "--token-file") {
		t.Errorf("without credentials: %+v", got)
	}
	if got := runCommand(t, "", "test"); got.code != exitUsage {
		t.Errorf("without a server: %+v", got)
	}
}

func TestActions_ExplainWhyThereIsNoToken(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	p.writeFile("client.secret", "canary-wrong-word-of-length")
	p.start()
	got := runCommand(t, "", "test", "pacs", "--token-file", filepath.Join(p.dir, "admin.token"), "http://"+p.admin)
	if got.code != exitFailed || !strings.Contains(got.out, "AUTH-001: ") || !strings.Contains(got.out, "check ClientId, the client secret") || strings.Contains(got.out, "canary") {
		t.Errorf("%+v", got)
	}
}

// The old tokens are moments old, so they expire at about the same time as the first replacement.
func TestInvalidate_ReplacesTheTokenOfEachInstanceThatDoesNotShare(t *testing.T) {
	t.Parallel()
	sidecars := []*sidecarProcess{startProcess(t, nil), startProcess(t, nil)}
	args := []string{"invalidate", "pacs", "--token-file", filepath.Join(sidecars[0].dir, "admin.token")}
	for _, p := range sidecars {
		must(t, p.get(t.Context()))
		args = append(args, "http://"+p.admin)
	}
	if got := runCommand(t, "", args...); got.code != exitOK {
		t.Fatalf("%+v", got)
	}
	for i, p := range sidecars {
		if n := p.grantedTokens(); n != 2 {
			t.Errorf("sidecar %d got %d tokens, want 2", i, n)
		}
	}
}

// Entra ID gives each token a random lifetime, so an old token can outlast its replacement.
func TestInvalidate_SkipsOnlyInstancesThatHaveTheReplacement(t *testing.T) {
	t.Parallel()
	const replacementLifetime = 3600
	for name, c := range map[string]struct {
		tokenID         string // of the second instance's token; older releases report none
		expiresIn       int64
		wantInvalidated bool
	}{
		"an old token that expires at the same time": {"old", replacementLifetime, true},
		"the replacement":                                 {"new", replacementLifetime, false},
		"the replacement, reported slowly":                {"new", replacementLifetime - 10, false},
		"without an ID, an old token that expires sooner": {"", replacementLifetime - 600, true},
		"without an ID, an old token that expires later":  {"", replacementLifetime + 600, true},
		"without an ID, the replacement":                  {"", replacementLifetime, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var invalidated []string
				client := &instanceClient{authorize: func(*http.Request) {}, http: &http.Client{Transport: handlerTransport(func(w http.ResponseWriter, r *http.Request) {
					result := admin.TestResult{Server: "pacs", Status: "success", HasToken: true, TokenID: c.tokenID, ExpiresIn: c.expiresIn}
					if strings.HasSuffix(r.URL.Path, "/invalidate") {
						invalidated = append(invalidated, r.URL.Host)
						result.TokenID, result.ExpiresIn = "new", replacementLifetime
					}
					w.Header().Set("Content-Type", "application/json")
					json.NewEncoder(w).Encode(map[string]any{"data": result})
				})}}
				invalidate := invalidateRequest("servers/pacs/")
				for _, instance := range []string{"http://first", "http://second"} {
					if outcome := invalidate(client, t.Context(), instance); !outcome.OK {
						t.Fatalf("%+v", outcome)
					}
				}
				if slices.Contains(invalidated, "second") != c.wantInvalidated {
					t.Errorf("invalidated %v", invalidated)
				}
			})
		})
	}
}

// handlerTransport responds to requests without a network, so that it works in virtual time.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}
