package archtest

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// embeddedError matches a field of a struct that has the type error and no name.
var embeddedError = regexp.MustCompile(`(?m)struct\{ error \}|^\t+error( +//.*)?$`)

// If a struct embeds error, go doc takes error for a type of that package. A constructor that can fail
// then seems to return two of the package's types, and is listed under neither.
func TestGoDoc_NoPublicPackageEmbedsError(t *testing.T) {
	root := os.DirFS(moduleRoot(t))
	for _, folder := range []string{"backend", "cluster", "tokens"} {
		err := fs.WalkDir(root, folder, func(name string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				return err
			}
			source, err := fs.ReadFile(root, name)
			if embeddedError.Match(source) {
				t.Errorf("%s embeds error, which hides constructors from go doc; give the field a name", name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
