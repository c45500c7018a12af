//go:build orthanc && cgo

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The command check knows the library by its Go package, so this test needs the real one.
func TestCheck_RecognizesARenamedLibrary(t *testing.T) {
	t.Parallel()
	const settings = `{"Plugins": ["."], "DicomWebOAuth": {"Servers": {}}}`
	command := commandPath(t)
	for target, isOurs := range map[string]bool{libraryPath(t): true, command: false} {
		folder := t.TempDir()
		if err := os.Symlink(target, filepath.Join(folder, "tokens.so")); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(folder, "orthanc.json"), []byte(settings), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := exec.CommandContext(t.Context(), command, "check", folder).CombinedOutput()
		if err != nil || strings.Contains(string(out), "no entry leads to the orthanc-oauth plugin") == isOurs {
			t.Errorf("%s: %v\n%s", target, err, out)
		}
	}
}
