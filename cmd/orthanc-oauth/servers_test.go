package main

import (
	"encoding/json"
	"net/http"
	"testing"
)

func TestServers_FailFlagFailsOnlyIfImagesCannotBeSent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		state string
		code  int
	}{
		"sending":         {"yes", exitOK},
		"sending for now": {"at_risk", exitOK},
		"not sending":     {"no", exitFailed},
	} {
		instance := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) {
			servers := []any{map[string]any{"name": "well"}, map[string]any{"name": "pacs", "last_sent": "2026-12-24T12:00:00Z", "state": c.state}}
			_ = json.NewEncoder(w).Encode(map[string]any{"data": map[string]any{"servers": servers}})
		})
		for flag, want := range map[string]int{"--json": exitOK, "--fail": c.code} {
			if got := runCommand(t, "", "servers", instance, flag); got.code != want {
				t.Errorf("%s, %s: %+v", name, flag, got)
			}
		}
	}
	if got := runCommand(t, "", "servers", "--fail", "http://127.0.0.1:1"); got.code != exitFailed {
		t.Errorf("no answer: %+v", got)
	}
}
