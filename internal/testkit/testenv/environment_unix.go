//go:build unix

package testenv

import (
	"os"
	"os/exec"
	"syscall"
)

// resetFileDefaults makes the files of the tests independent of the user's settings. The product
// warns about a folder that a group can write to, quotes unusual paths in its advice, and cannot
// create a Unix socket with a long path. The user's own temporary folder is therefore used only if
// /tmp does not work.
func resetFileDefaults() {
	syscall.Umask(0o022)
	if canRunProgramsIn("/tmp") {
		_ = os.Unsetenv("TMPDIR")
		_ = os.Unsetenv("GOTMPDIR") // t.TempDir prefers it to TMPDIR.
	}
}

// canRunProgramsIn reports whether a folder is writable and not mounted with noexec.
func canRunProgramsIn(dir string) bool {
	file, err := os.CreateTemp(dir, "orthanc-oauth-")
	if err != nil {
		return false
	}
	defer func() {
		_ = file.Close()
		_ = os.Remove(file.Name())
	}()
	if file.Chmod(0o700) != nil {
		return false
	}
	_, err = exec.LookPath(file.Name())
	return err == nil
}
