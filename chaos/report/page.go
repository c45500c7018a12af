package report

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Page is the name of the file, in the documentation folder, that has a section for each suite.
const Page = "figures.md"

// Section replaces a suite's section of the page with text. The section lies between two marker
// lines that name the part.
func Section(dir, part, text string) error {
	begin, end := "<!-- "+part+": generated -->\n", "<!-- end of "+part+" -->\n"
	path := filepath.Join(dir, Page)
	old, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("write section: %w", err)
	}
	before, rest, found := strings.Cut(string(old), begin)
	_, after, ended := strings.Cut(rest, end)
	if !found || !ended {
		return fmt.Errorf("%s has no place for %s", path, part)
	}
	if err := os.WriteFile(path, []byte(before+begin+text+end+after), 0o644); err != nil { //nolint:gosec // documentation is world-readable
		return fmt.Errorf("write section: %w", err)
	}
	return nil
}
