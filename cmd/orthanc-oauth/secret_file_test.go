package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/hung"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

// Each secret file is replaced with something unusable while the process runs. Requests must
// continue with the old secret, and SIGTERM must still stop the process.
func TestServe_StopsEvenIfASecretFileIsUnusable(t *testing.T) {
	t.Parallel()
	become := map[string]func(t *testing.T, path string){
		"a folder":      func(t *testing.T, path string) { must(t, os.Mkdir(path, 0o700)) },
		"64 KiB and 1":  func(t *testing.T, path string) { must(t, os.WriteFile(path, make([]byte, 64<<10+1), 0o600)) },
		"2 MiB and 1":   func(t *testing.T, path string) { must(t, os.WriteFile(path, make([]byte, 2<<20+1), 0o600)) },
		"nothing":       func(*testing.T, string) {},
		"not permitted": func(t *testing.T, path string) { must(t, os.WriteFile(path, nil, 0)) },
	}
	maps.Copy(become, specialFiles)
	for what, replace := range become {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			p := startProcess(t, nil)
			must(t, p.get(t.Context()))
			for _, name := range []string{"users", "admin.token", "client.secret"} {
				path := filepath.Join(p.dir, name)
				must(t, os.Remove(path))
				replace(t, path)
			}
			if what == "a hung mount" {
				eventually(t, p.checkBlockedOnMount)
			} else {
				eventually(t, p.hasLogged("cannot be used; the old secret stays in use"))
			}
			must(t, p.get(t.Context()))
			must(t, p.getAdmin(t.Context(), "/dicomweb-oauth/status"))
			peak := peakMemoryMiB(t, p.cmd.Process.Pid)
			p.stop()
			if state := p.cmd.ProcessState; !state.Success() {
				t.Errorf("ended with %v", state)
			}
			if peak > 512 {
				t.Errorf("took up to %.0f MiB", peak)
			}
		})
	}
}

// linkToHungMount creates a symlink at path to a file on a hung mount.
func linkToHungMount(t *testing.T, path string) {
	t.Helper()
	testenv.RequireFullRun(t, testenv.Privileges)
	testenv.SkipOnWindows(t, "needs a FUSE file system of Linux that hangs")
	dir := t.TempDir()
	end, err := hung.Mount(dir)
	if err != nil {
		testenv.SkipOrFail(t, "no file system that hangs can be made here: %v", err)
	}
	t.Cleanup(end)
	must(t, os.Symlink(filepath.Join(dir, "secret"), path))
}

// hasLogged returns a check for eventually that passes once the process has logged text.
func (p *sidecarProcess) hasLogged(text string) func() error {
	return func() error {
		if !strings.Contains(p.logs.String(), text) {
			return fmt.Errorf("has not logged %q", text)
		}
		return nil
	}
}

// checkBlockedOnMount returns nil if a thread of the process is blocked on a FUSE file system.
func (p *sidecarProcess) checkBlockedOnMount() error {
	waits, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/wchan", p.cmd.Process.Pid))
	if err != nil {
		return err
	}
	for _, file := range waits {
		if at, _ := os.ReadFile(file); strings.Contains(string(at), "fuse") { // the thread may have exited
			return nil
		}
	}
	return errors.New("no thread is blocked on the mount")
}

// SIGTERM stops the process even while its startup is blocked on reading a secret.
func TestServe_StopsDuringAHangingStart(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	path := filepath.Join(p.dir, "users")
	must(t, os.Remove(path))
	linkToHungMount(t, path)
	must(t, p.cmd.Start())
	eventually(t, p.checkBlockedOnMount)
	p.stop()
	hasWaitedForTheRead := strings.Contains(p.logs.String(), "does not respond")
	if hasWaitedForTheRead || !p.cmd.ProcessState.Success() {
		t.Errorf("ended with %v:\n%s", p.cmd.ProcessState, p.logs)
	}
}

// If the secrets are on a hung mount, the start fails within a bounded time and reports why.
func TestServe_RefusesToStartFromAHungMount(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	for _, name := range []string{"users", "admin.token", "client.secret"} {
		path := filepath.Join(p.dir, name)
		must(t, os.Remove(path))
		linkToHungMount(t, path)
	}
	began := time.Now()
	must(t, p.cmd.Start())
	timer := time.AfterFunc(time.Minute+waitfor.HangTimeout, func() { _ = p.cmd.Process.Kill() })
	defer timer.Stop()
	err := p.cmd.Wait()
	t.Logf("%v after %v", err, time.Since(began).Round(time.Millisecond))
	if !strings.Contains(p.logs.String(), "does not respond") || p.cmd.ProcessState.ExitCode() != exitFailed {
		t.Errorf("%v:\n%s", err, p.logs)
	}
}
