package redis_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/testenv"
)

// startWithReversedLocale starts a server whose locale sorts backwards. A comparison that follows the
// locale then fails at once, whereas a Danish locale needs 171 renewals.
func startWithReversedLocale(t *testing.T) *redistest.Server {
	t.Helper()
	testenv.RequireCommand(t, "localedef")
	var characters, order strings.Builder
	for c := range 128 {
		fmt.Fprintf(&characters, "<U%04X> \\x%02x\n", c, c)
		fmt.Fprintf(&order, "<U%04X>\n", 127-c)
	}
	dir := t.TempDir()
	charmap := filepath.Join(dir, "charmap")
	if err := os.WriteFile(charmap, []byte("<code_set_name> ANSI_X3.4-1968\nCHARMAP\n"+characters.String()+"END CHARMAP\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	compile := exec.CommandContext(t.Context(), "localedef", "--force", "--charmap", charmap, filepath.Join(dir, "reversed"))
	compile.Stdin = strings.NewReader("LC_COLLATE\norder_start forward\n" + order.String() + "UNDEFINED\norder_end\nEND LC_COLLATE\n")
	output, _ := compile.CombinedOutput() // It exits with 1, because the locale defines only the order.
	t.Setenv("LOCPATH", dir)
	t.Setenv("LC_ALL", "")
	t.Setenv("LC_COLLATE", "reversed")
	s := redistest.Start(t)
	if s.Do("EVAL", "return tostring('2' < '1')", "0") != "true" {
		t.Fatalf("Redis does not use the locale; localedef printed:\n%s", output)
	}
	return s
}

func TestScripts_IgnoreTheLocaleOfRedis(t *testing.T) {
	s := startWithReversedLocale(t)
	first := newMember(t, configFor(s))
	second := newMember(t, configFor(s))
	exerciseAllOperations(t, first)
	const renewals = 20
	p := &fakeProvider{}
	var stale backend.Stamp
	for range renewals {
		renewed := mustFill(t, first, stale, p.fill).Stamp
		if got := mustFill(t, second, stale, p.fill).Stamp; got != renewed {
			t.Fatalf("the members have %v and %v", renewed, got)
		}
		stale = renewed
	}
	p.wantCalls(t, renewals)
	if existed, err := newMember(t, configFor(s)).Delete(t.Context(), key); !existed || err != nil {
		t.Fatalf("delete: %v, %v", existed, err)
	}
	if got, want := s.Do("GET", valueKey()+":floor"), fmt.Sprintf("%016x", stale.Gen); got != want {
		t.Errorf("the floor is %q, want %q", got, want)
	}
}
