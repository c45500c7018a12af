// Package doctest keeps generated sections of the documentation in sync with the code.
package doctest

import (
	"flag"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the generated parts of the documentation")

// CheckSection fails the test unless a section of a page equals want. The section lies between the
// lines "<!-- SECTION: generated -->" and "<!-- end -->". With the flag -update, the section is
// rewritten instead.
func CheckSection(t *testing.T, page, section, want string) {
	t.Helper()
	begin, end := "<!-- "+section+": generated -->\n", "<!-- end -->"
	old, before, after := splitPage(t, page, begin, end)
	switch {
	case old == want:
	case !*update:
		t.Errorf("%s, %s, differs from the code; run this test with -update\ngot\n%s\nwant\n%s", page, section, old, want)
	default:
		if err := os.WriteFile(page, []byte(before+begin+want+end+after), 0o644); err != nil { //nolint:gosec // a document
			t.Fatal(err)
		}
	}
}

// ReadSection returns the current text of a generated section.
func ReadSection(t *testing.T, page, section string) string {
	t.Helper()
	old, _, _ := splitPage(t, page, "<!-- "+section+": generated -->\n", "<!-- end -->")
	return old
}

func splitPage(t *testing.T, page, begin, end string) (section, before, after string) {
	t.Helper()
	raw, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, opened := strings.Cut(string(raw), begin)
	section, after, closed := strings.Cut(rest, end)
	if !opened || !closed {
		t.Fatalf("%s has no place for %q", page, begin)
	}
	return section, before, after
}
