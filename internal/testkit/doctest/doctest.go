// Package doctest keeps generated files, and generated sections of the documentation, in sync with
// the code. make generate finds the tests that call [CheckFile] or [CheckSection] in their own
// bodies, and runs them with the flag -update.
package doctest

import (
	"flag"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the generated files, as make generate does")

// CheckFile fails the test unless the file has the content want. With the flag -update, the file is
// rewritten instead.
func CheckFile(t *testing.T, path, want string) {
	t.Helper()
	old, err := os.ReadFile(path)
	switch {
	case err != nil && !os.IsNotExist(err):
		t.Fatal(err)
	case string(old) == want:
	case !*update:
		t.Errorf("%s is out of date; run: make generate\n%s", path, shortDiff(string(old), want))
	default:
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// CheckSection is like [CheckFile] for the section of a page that lies between the lines
// "<!-- SECTION: generated -->" and "<!-- end -->".
func CheckSection(t *testing.T, page, section, want string) {
	t.Helper()
	begin, end := "<!-- "+section+": generated -->\n", "<!-- end -->"
	_, before, after := splitPage(t, page, begin, end)
	CheckFile(t, page, before+begin+want+end+after)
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
