package archtest

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// The official Go image ignores the toolchain in go.mod, so a cached image would build without the
// current security fixes.
func TestBuilds_InTheGoImageUseTheToolchainOfGoMod(t *testing.T) {
	checkout := os.DirFS(moduleRoot(t))
	for pattern, setting := range map[string]*regexp.Regexp{
		"deploy/image/*/Dockerfile": regexp.MustCompile(`(?s)AS build\n.*\nARG TOOLCHAIN=auto\nENV GOTOOLCHAIN=\$\{TOOLCHAIN\}\n.*/compile `),
		".github/workflows/*.yml":   regexp.MustCompile(`docker run .*--env GOTOOLCHAIN=auto (?s:.*) golang:`),
	} {
		files, err := fs.Glob(checkout, pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("%s matches no file: %v", pattern, err)
		}
		for _, file := range files {
			text, err := fs.ReadFile(checkout, file)
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(string(text), "golang:") && !setting.Match(text) {
				t.Errorf("%s uses the Go image without setting GOTOOLCHAIN to auto", file)
			}
		}
	}
}
