package safefile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/hung"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestRead_AcceptsOnlyRegularFilesWithinTheLimit(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	must(t, os.WriteFile(at("full"), bytes.Repeat([]byte{'x'}, 64<<10), 0o600))
	must(t, os.WriteFile(at("over"), bytes.Repeat([]byte{'x'}, 64<<10+1), 0o600))
	checkReads(t, dir, map[string]string{"full": "", "over": "larger than 64 KiB", ".": "not a regular file", "none": "no such file"})
	checkReads(t, "", map[string]string{os.DevNull: "not a regular file"})
}

// checkReads reads files in dir. Each must fail with the wanted text or, if that is empty,
// have 64 KiB.
func checkReads(t *testing.T, dir string, wanted map[string]string) {
	t.Helper()
	for name, want := range wanted {
		var r Reader
		content, err := r.Read(filepath.Join(dir, name), 64<<10)
		switch {
		case want == "" && (err != nil || len(content) != 64<<10):
			t.Errorf("%s: %d bytes, %v", name, len(content), err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
}

// A user who starts the program in the wrong folder must learn where the file was expected.
func TestRead_NamesTheWorkingDirectoryForARelativePath(t *testing.T) {
	t.Chdir(t.TempDir())
	here, err := os.Getwd()
	must(t, err)
	if _, err := new(Reader).Read("users", 1); err == nil || err.Error() != `file "users": no such file or directory in `+here {
		t.Error(err)
	}
}

// hungMount mounts a file system that never responds, and unmounts it at the end of the test.
func hungMount(t *testing.T) string {
	t.Helper()
	testenv.RequireFullRun(t, testenv.Privileges)
	testenv.SkipOnWindows(t, "needs FUSE for a file system that hangs")
	dir := t.TempDir()
	end, err := hung.Mount(dir)
	if err != nil {
		testenv.SkipOrFail(t, "no file system that hangs can be made here: %v", err)
	}
	t.Cleanup(end)
	return dir
}

func TestRead_TimesOutOnAHungMountAndDoesNotRetry(t *testing.T) {
	dir := hungMount(t)
	r := Reader{Timeout: time.Second}
	for _, name := range []string{"secret", "secret", "another"} {
		if _, err := r.Read(filepath.Join(dir, name), 10); !errors.Is(err, ErrTimeout) {
			t.Fatalf("got %v", err)
		}
	}
	if n := countCalls("safefile.readRegularFile("); n != 1 {
		t.Errorf("%d reads hang, want only the first", n)
	}
	r.Timeout = waitfor.HangTimeout
	file := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(file, []byte("x"), 0o600))
	if _, err := r.Read(file, 10); err != nil {
		t.Errorf("another folder: %v", err)
	}
}

// Parsing a configuration examines each path several times. Only the first time may wait.
func TestIsMissing_WaitsOnceForAHungMount(t *testing.T) {
	path := filepath.Join(hungMount(t), "secret")
	for range 5 {
		if IsMissing(path) || IsInaccessible(path) {
			t.Fatal("a path on a hung mount counts as missing or inaccessible")
		}
	}
	if n := countCalls("safefile.statError.func1("); n != 1 {
		t.Errorf("%d calls hang, want only the first", n)
	}
}

// countCalls returns how many goroutines are inside a function.
func countCalls(function string) int {
	stacks := make([]byte, 1<<20)
	return strings.Count(string(stacks[:runtime.Stack(stacks, true)]), function)
}
