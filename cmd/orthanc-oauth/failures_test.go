package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"unicode"
)

func TestFailures_PrintsNoControlCharacters(t *testing.T) {
	t.Parallel()
	one := map[string]any{"server": escapes, "operation": escapes, "half": escapes, "cause": "down " + escapes, "do": escapes, "detail": escapes, "sent_bytes": 5_000_000}
	instance := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{"data": map[string]any{"failures": []any{one, one}, "total": map[string]int{escapes: 2}}})
	})
	lost := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		_ = json.NewEncoder(w).Encode(map[string]any{"data": map[string]any{"error_code": "REQ-001", "message": "no server" + escapes}})
	})
	for _, args := range [][]string{{"failures"}, {"failures", "--json"}} {
		got := runCommand(t, "", append(args, instance, lost)...)
		for _, r := range got.out + got.errOut {
			if r != '\n' && (unicode.IsControl(r) || unicode.In(r, unicode.Cf, unicode.Zl, unicode.Zp)) {
				t.Fatalf("%v: prints %q in %q", args, r, got.out)
			}
		}
		if got.code != exitFailed || !strings.Contains(got.out, "down") || !strings.Contains(got.out, "no server") {
			t.Errorf("%v: %+v", args, got)
		}
	}
	if table := runCommand(t, "", "failures", instance).out; strings.Count(table, "\n") != 7 { // includes the advice, once
		t.Errorf("a name broke the table:\n%s", table)
	}
}

// The failures command works against a running sidecar.
func TestFailures_OfASidecar(t *testing.T) {
	t.Parallel()
	p := startProcess(t, nil)
	args := []string{"failures", "--token-file", p.dir + "/admin.token", "http://" + p.admin}
	if got := runCommand(t, "", args...); got.code != exitOK || !strings.Contains(got.out, "no failures since the instance started") {
		t.Errorf("%+v", got)
	}
	if got := runCommand(t, "", append(args, "--server", "pasc")...); got.code != exitFailed || !strings.Contains(got.out, "no server of this name") {
		t.Errorf("%+v", got)
	}
	if got := runCommand(t, "", "failures", "http://"+p.admin); got.code != exitFailed || !strings.Contains(got.out, "requires a login") {
		t.Errorf("%+v", got)
	}
}
