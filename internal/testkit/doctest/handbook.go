// Package doctest holds parts of the documentation equal to the code that they are about.
package doctest

import (
	"flag"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the generated parts of the documentation")

// Hold compares a part of a page with what the code says. It is between a line that names
// it and a line that ends it. With -update it is written.
func Hold(t *testing.T, page, section, want string) {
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

// Part returns what a page has now.
func Part(t *testing.T, page, section string) string {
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
