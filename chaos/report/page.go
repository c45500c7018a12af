package report

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Page is the name of the file, in the documentation folder, that has a section for each suite. A
// file with the same name in the folder chaos has the figures that only contributors need.
const Page = "figures.md"

// ContributorFolder returns the folder of the contributors' page, given the documentation folder.
func ContributorFolder(docs string) string { return filepath.Join(docs, "..", "chaos") }

// Section replaces a suite's section of the page with text. The section lies between two marker
// lines that name the part.
func Section(dir, part, text string) error {
	return editSection(dir, part, func(string) string { return text })
}

// Subsection replaces one named piece of a suite's section with text, and keeps the other pieces.
// A new piece is added at the end of the section.
func Subsection(dir, part, name, text string) error {
	begin, end := markers(part + ", " + name)
	return editSection(dir, part, func(section string) string {
		before, _, after, found := cutBetween(section, begin, end)
		if !found {
			before, after = section, ""
		}
		return before + begin + text + end + after
	})
}

// editSection replaces the content of a section with the result of edit.
func editSection(dir, part string, edit func(old string) string) error {
	path := filepath.Join(dir, Page)
	page, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("write section: %w", err)
	}
	begin, end := markers(part)
	before, old, after, found := cutBetween(string(page), begin, end)
	if !found {
		return fmt.Errorf("%s has no place for %s", path, part)
	}
	if err := os.WriteFile(path, []byte(before+begin+edit(old)+end+after), 0o644); err != nil { //nolint:gosec // documentation is world-readable
		return fmt.Errorf("write section: %w", err)
	}
	return nil
}

// markers returns the lines that enclose a generated part of the page.
func markers(part string) (begin, end string) {
	return "<!-- " + part + ": generated -->\n", "<!-- end of " + part + " -->\n"
}

// cutBetween splits text around two markers, which are not part of the results.
func cutBetween(text, begin, end string) (before, between, after string, found bool) {
	before, rest, begun := strings.Cut(text, begin)
	between, after, ended := strings.Cut(rest, end)
	return before, between, after, begun && ended
}
