package audit

import (
	"path/filepath"
	"syscall"
	"testing"
)

func TestLog_ReportsAFullDiskAndAPipeOnce(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	checkWriteFailures(t, map[string]string{"/dev/full": "no space left", pipe: "is not a regular file"})
}
