package secret_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"orthanc-oauth/internal/secret"
)

const canary = "canary-0123456789"

// printInAllFormats returns v as printed by many fmt verbs, by encoding/json and by slog.
func printInAllFormats(t *testing.T, v any) string {
	t.Helper()
	var out bytes.Buffer
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%X", "%d", "%t"} {
		fmt.Fprintf(&out, verb, v)
	}
	j, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	out.Write(j)
	slog.New(slog.NewTextHandler(&out, nil)).Info("m", "v", v)
	slog.New(slog.NewJSONHandler(&out, nil)).Info("m", "v", v)
	return out.String()
}

func TestText_IsRedactedInEveryFormat(t *testing.T) {
	type wrapper struct {
		Public secret.Text
		hidden secret.Text
	}
	s := secret.New(canary)
	for _, v := range []any{s, &s, wrapper{s, s}, &wrapper{s, s}, []secret.Text{s}, map[string]secret.Text{"k": s}, struct{ s any }{s}} {
		out := printInAllFormats(t, v)
		if strings.Contains(out, canary) || strings.Contains(out, fmt.Sprintf("%x", canary)) || strings.Contains(out, fmt.Sprintf("%X", canary)) {
			t.Errorf("%T shows its secret:\n%s", v, out)
		}
	}
	if s.Reveal() != canary || s.IsZero() || s.String() != "[redacted]" {
		t.Error("the secret itself is lost")
	}
}

func TestText_EmptySecretPrintsAsEmpty(t *testing.T) {
	for _, s := range []secret.Text{{}, secret.New("")} {
		if !s.IsZero() || s.Reveal() != "" || fmt.Sprint(s) != "" {
			t.Errorf("%q, zero: %v", s.Reveal(), s.IsZero())
		}
	}
}

func TestText_IsReadFromJSON(t *testing.T) {
	var got struct{ Password, None secret.Text }
	if err := json.Unmarshal([]byte(`{"Password": "`+canary+`", "None": null}`), &got); err != nil {
		t.Fatal(err)
	}
	if got.Password.Reveal() != canary || !got.None.IsZero() {
		t.Errorf("read %q and %q", got.Password.Reveal(), got.None.Reveal())
	}
	err := json.Unmarshal([]byte(`{"Password": ["`+canary+`"]}`), &got)
	if err == nil || strings.Contains(err.Error(), canary) {
		t.Errorf("error %v", err)
	}
}
