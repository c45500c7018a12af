package compattest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func readModuleFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(ModuleRoot(t), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// checkListOfBuilds checks that a list in this folder has exactly the commits in needed, which maps each
// commit to a file that names it.
func checkListOfBuilds(t *testing.T, list string, needed map[string]string) {
	t.Helper()
	listed := strings.Fields(readModuleFile(t, "internal/testkit/compattest/"+list))
	for commit, file := range needed {
		switch {
		case !slices.Contains(Commits(), commit):
			t.Errorf("%s names %s, which is not in released.txt; name the released commit of that version", file, commit)
		case !slices.Contains(listed, commit):
			t.Errorf("%s names the release %s; add it to %s, or it is not built", file, commit, list)
		}
	}
	for _, commit := range listed {
		if needed[commit] == "" {
			t.Errorf("nothing needs the build of %s; remove it from %s", commit, list)
		}
	}
}

// The long suites have a build tag and seldom run, so their sources are searched instead.
func TestPromise_EachReleaseThatATestNamesIsBuilt(t *testing.T) {
	commitLiteral := regexp.MustCompile(`"([0-9a-f]{7,8})"`)
	// A test needs no build to compare the ages of two releases.
	comparison := regexp.MustCompile(`slices\.Index\(\w+, "\w+"\)`)
	needed := map[string]string{Commits()[0]: "deploy/debian/try"} // That script upgrades from the first release.
	root := os.DirFS(ModuleRoot(t))
	for _, folder := range []string{"backend", "chaos", "cluster", "cmd", "internal", "plugin", "tokens"} {
		err := fs.WalkDir(root, folder, func(name string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(name, ".go") {
				return err
			}
			source := readModuleFile(t, name)
			if !strings.Contains(source, `/compattest"`) {
				return nil
			}
			for _, match := range commitLiteral.FindAllStringSubmatch(comparison.ReplaceAllString(source, ""), -1) {
				if slices.Contains(Commits(), match[1]) {
					needed[match[1]] = name
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	checkListOfBuilds(t, "named.txt", needed)
}

func TestPromise_EachReleaseThatIntroducedAStoredFormatIsBuilt(t *testing.T) {
	commitInPage := regexp.MustCompile("`([0-9a-f]{7,8})`")
	// These formats are never stored, and only the previous release has to share a fleet with this build.
	unstoredRow := regexp.MustCompile(`(?m)^\| (\[member flags\]|the mark of a \[node-specific refusal\]).*$`)
	needed := map[string]string{}
	for _, page := range []string{"docs/design/protocol.md", "docs/design/resending.md", "docs/design/forwarding.md"} {
		for _, match := range commitInPage.FindAllStringSubmatch(unstoredRow.ReplaceAllString(readModuleFile(t, page), ""), -1) {
			needed[match[1]] = page
		}
	}
	checkListOfBuilds(t, "formats.txt", needed)
}
