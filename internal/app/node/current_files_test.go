package node

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestTestAndDoctor_CompareTheConfigurationFiles(t *testing.T) {
	t.Parallel()
	set := func(server, key string, value any) func(_, servers map[string]any) {
		return func(_, servers map[string]any) { servers[server] = withSetting(servers[server], key, value) }
	}
	setInSection := func(key string, value any) func(section, _ map[string]any) {
		return func(section, _ map[string]any) { section[key] = value }
	}
	for name, c := range map[string]struct {
		edit       func(section, servers map[string]any)
		testStatus int
		finding    string
	}{
		"own secret":        {set("pacs", "ClientSecretFile", secretFile(t, "another-secret-of-some-length")), http.StatusConflict, "changed: server pacs"},
		"own error":         {set("pacs", "Url", 5), http.StatusConflict, "cannot be loaded"},
		"removed":           {func(_, servers map[string]any) { delete(servers, "pacs") }, http.StatusConflict, "changed: server pacs"},
		"disabled":          {setInSection("Enabled", false), http.StatusConflict, "Enabled is false"},
		"error in section":  {setInSection("Proxy", 5), http.StatusConflict, "cannot be loaded"},
		"another server":    {set("other", "Scope", "other"), http.StatusOK, "changed: server other"},
		"error in another":  {set("other", "Url", 5), http.StatusOK, "cannot be loaded"},
		"needs a restart":   {setInSection("RateLimitRequests", 999), http.StatusOK, "changed: RateLimitRequests"},
		"only Resend is on": {setInSection("Resend", true), http.StatusOK, "changed: Resend"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := startReloadableNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
			n.editConfig(func(_, servers map[string]any) { servers["other"] = servers["pacs"] })
			n.mustReload(t)
			diagnose := func() (observed string, ok bool) {
				report, err := n.diagnoseWithCurrentFiles(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				return report.Groups[0].Findings[0].Observed, report.OK
			}
			if observed, _ := diagnose(); !strings.Contains(observed, "loaded without errors") {
				t.Errorf("before the change, the doctor says %q", observed)
			}
			n.editConfig(c.edit)
			if observed, ok := diagnose(); ok || !strings.Contains(observed, c.finding) {
				t.Errorf("the doctor says %q, want %q", observed, c.finding)
			}
			response := httptest.NewRecorder()
			n.Admin().ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/dicomweb-oauth/servers/pacs/test", nil))
			if response.Code != c.testStatus {
				t.Errorf("the test returns %d: %s", response.Code, response.Body)
			}
		})
	}
}

func TestTest_ReportsWhetherItHasRequestedTheToken(t *testing.T) {
	t.Parallel()
	n := startReloadableNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	for _, wantsCached := range []bool{false, true} {
		if result, err := n.Test(t.Context(), "pacs"); err != nil || result.TokenCached != wantsCached {
			t.Errorf("got %+v, %v; want cached: %v", result, err, wantsCached)
		}
	}
}

func TestTestAndDoctor_DoNotBlameAFileWhileItsKeysAreDerived(t *testing.T) {
	t.Parallel()
	file := secretFile(t, oldSecret)
	n, err := newNode(t, parseSection(t, newTestEnv(t).configSection(file, gossipSettings("a"))), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	deriving, finish := make(chan struct{}), make(chan struct{})
	defer close(finish)
	n.clients.deriveRoot = func(secret []byte, tokenEndpoint, clientID string) []byte {
		if string(secret) != oldSecret {
			close(deriving)
			<-finish
		}
		return deriveQuickly(secret, tokenEndpoint, clientID)
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	writeFile(t, file, "another-secret-of-some-length")
	<-deriving
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, failure := n.applyCurrentFiles(ctx, "pacs"); failure == nil || !strings.Contains(failure.Message, "still applying") || strings.Contains(failure.Remedy().Advice, "correct the file") {
		t.Errorf("the test says %+v", failure)
	}
	if findings := n.checkStaleFiles(ctx); len(findings) != 1 || !strings.Contains(findings[0].Observed, "still applying") {
		t.Errorf("the doctor says %+v", findings)
	}
}
