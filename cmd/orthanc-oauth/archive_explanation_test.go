package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
)

// An archive's text may name a patient, so only the operator who has asked for the test may see it.
func TestArchiveExplanation_ReachesOnlyInitAndTest(t *testing.T) {
	t.Parallel()
	const mistypedStore = "radiolgy"
	e := newInitEnv(t)
	e.archive = e.startServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "there is no store named "+mistypedStore, http.StatusNotFound)
	}))
	p := startProcess(t, map[string]any{
		"LogLevel":    "debug",
		"SecurityLog": filepath.Join(e.dir, "security.log"),
		"Servers": map[string]any{"pacs": map[string]any{
			"Url": e.archive, "TokenEndpoint": e.token, "ClientId": "orthanc", "ClientSecretFile": e.writeFile("secret", initSecret),
		}},
	})
	run := func(args ...string) commandResult {
		return runCommand(t, "", append(args, "--token-file", filepath.Join(p.dir, "admin.token"), "http://"+p.admin)...)
	}
	for command, got := range map[string]commandResult{"init": e.runInit(initSecret, e.genericArgs()...), "test": run("test", "pacs")} {
		if got.code != exitFailed || !strings.Contains(got.out+got.errOut, mistypedStore) {
			t.Errorf("%s does not fail with the explanation: %+v", command, got)
		}
	}

	bundle := filepath.Join(t.TempDir(), "bundle.tar.gz")
	diagnosis := run("doctor", "--bundle", bundle).out
	if !strings.Contains(diagnosis, "orthanc-oauth test pacs") {
		t.Errorf("doctor does not point to test:\n%s", diagnosis)
	}
	outputs := map[string]string{
		"doctor":     diagnosis,
		"status":     run("status", "--json").out,
		"failures":   run("failures", "--json").out,
		"the bundle": fmt.Sprint(readBundle(t, bundle)),
	}
	p.stop()
	outputs["the log"] = p.logs.String()
	outputs["the security log"] = e.readFile("security.log")
	for place, text := range outputs {
		if text == "" || strings.Contains(text, mistypedStore) {
			t.Errorf("%s is empty or quotes the archive:\n%s", place, text)
		}
	}
}
