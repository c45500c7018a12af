package node

import (
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
)

const otherProvidersSecret = "the-secret-of-the-other-provider"

func (n *reloadableNode) wantSecretInUse(t *testing.T, want string) {
	t.Helper()
	if got := n.currentState().servers[0].clientSecret().Reveal(); got != want {
		t.Fatalf("the secret in use is %q, want %q", got, want)
	}
}

func TestSecretOfAnotherProvider_WaitsForTheReload(t *testing.T) {
	t.Parallel()
	old, next := newTestEnv(t), newTestEnv(t)
	next.idp.SetSecrets(clientID, otherProvidersSecret)
	file := secretFile(t, oldSecret)
	n := startReloadableNode(t, old.configSection(file, nil))
	n.wantStatus(t, "/pacs/studies", http.StatusOK)
	n.editConfig(func(section, _ map[string]any) {
		section["Servers"] = next.configSection(file, nil)["Servers"]
		section["RateLimitRequests"] = 999 // This needs a restart, so the first reload fails.
	})
	writeFile(t, file, otherProvidersSecret)
	pollSecretsNow(t, n.Node)
	if _, err := n.Reload(t.Context()); err == nil {
		t.Fatal("the reload has succeeded")
	}
	if err := n.rebuildTransports(); err != nil { // It reads all credentials again.
		t.Fatal(err)
	}
	pollSecretsNow(t, n.Node)
	n.wantSecretInUse(t, oldSecret)
	n.wantStatus(t, "/pacs/studies", http.StatusOK)
	old.wantRequests(t, 1)

	isWaiting := func(notice diagnosis.Notice) bool {
		return notice.Kind == diagnosis.NoticeSecretWaits && strings.Contains(notice.Text, file) && slices.Equal(notice.Servers, []string{"pacs"})
	}
	if notices := n.status(t.Context()).OtherNotices; !slices.ContainsFunc(notices, isWaiting) {
		t.Errorf("the status has %+v", notices)
	}
	if count := strings.Count(n.logs.String(), "but waits for a reload"); count != 1 {
		t.Errorf("the log says it %d times", count)
	}

	n.editConfig(func(section, _ map[string]any) { delete(section, "RateLimitRequests") })
	n.mustReload(t)
	n.wantStatus(t, "/pacs/studies", http.StatusOK)
	old.wantRequests(t, 1)
	next.wantRequests(t, 1)
	if status := n.status(t.Context()); status.Status != diagnosis.Healthy {
		t.Errorf("after the reload: %v", status.Reasons)
	}
}

func TestTestAndDoctor_FailWhileTheFileWaitsBecauseOfAnotherServer(t *testing.T) {
	t.Parallel()
	file := secretFile(t, oldSecret)
	n := startReloadableNode(t, newTestEnv(t).configSection(file, nil))
	n.editConfig(func(_, servers map[string]any) { servers["other"] = withSetting(servers["pacs"], "ClientId", "other") })
	writeFile(t, file, otherProvidersSecret)
	pollSecretsNow(t, n.Node)
	if _, failure := n.applyCurrentFiles(t.Context(), "pacs"); failure == nil || !strings.Contains(failure.Message, "waits for a reload") {
		t.Errorf("the test says %+v", failure)
	}
	if findings := n.checkStaleFiles(t.Context()); len(findings) != 1 || !strings.Contains(findings[0].Observed, "waits for a reload") {
		t.Errorf("the doctor says %+v", findings)
	}

	n.editConfig(func(_, servers map[string]any) { servers["other"] = withSetting(servers["pacs"], "Scope", "other") })
	pollSecretsNow(t, n.Node)
	n.wantSecretInUse(t, otherProvidersSecret)
	if status := n.status(t.Context()); status.Status != diagnosis.Healthy {
		t.Errorf("with only another pending change: %v", status.Reasons)
	}
}

func TestSecretFile_WaitsWhileTheConfigurationCannotBeRead(t *testing.T) {
	t.Parallel()
	file := secretFile(t, oldSecret)
	n := startReloadableNode(t, newTestEnv(t).configSection(file, nil))
	conf, err := config.Parse([]byte(`{"Servers": {"pacs": {"TokenEndpoint": "https://new.example.com/token" "Cli`), config.Options{})
	if cause := n.causeToWithhold(file, conf, err); !strings.Contains(cause, "cannot be parsed") {
		t.Errorf("the cause is %q", cause)
	}
	rootOnly := &fs.PathError{Op: "open", Path: "orthanc.json", Err: fs.ErrPermission}
	if cause := n.causeToWithhold(file, nil, rootOnly); !strings.Contains(cause, "cannot be read") {
		t.Errorf("without the permission to read it, the cause is %q", cause)
	}
}

func TestAssertionFile_DoesNotWaitWhileTheConfigurationCannotBeParsed(t *testing.T) {
	t.Parallel()
	file := secretFile(t, "header.claims.signature")
	n := startReloadableNode(t, newTestEnv(t).configSection(file, nil))
	n.editConfig(func(_, servers map[string]any) {
		withAssertion := withSetting(servers["pacs"], "AssertionFile", file)
		delete(withAssertion, "ClientSecretFile")
		servers["pacs"] = withAssertion
	})
	n.mustReload(t)
	conf, err := config.Parse([]byte(`{"Servers": {"pacs" {`), config.Options{})
	if cause := n.causeToWithhold(file, conf, err); cause != "" {
		t.Errorf("the file waits, because %s", cause)
	}
}
