package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// nobodyUID is a user that owns no files.
const nobodyUID = 65534

// The sidecar's memory holds tokens and secrets, so it must not be dumped, and other processes of
// the same user must not be able to read it. The sidecar must still be able to count its own file
// descriptors.
func TestServe_LeavesNoCoreDump(t *testing.T) {
	t.Parallel()
	testenv.RequireRoot(t, "to be another user")
	p := newProcess(t, nil)
	p.runAs(t, nobodyUID)
	p.start()
	limits, err := os.ReadFile(fmt.Sprintf("/proc/%d/limits", p.cmd.Process.Pid))
	must(t, err)
	if !regexp.MustCompile(`Max core file size +0 +0 `).Match(limits) {
		t.Errorf("limits:\n%s", limits)
	}
	info, err := os.Stat(fmt.Sprintf("/proc/%d/mem", p.cmd.Process.Pid))
	must(t, err)
	if owner := info.Sys().(*syscall.Stat_t).Uid; owner != 0 {
		t.Errorf("the memory belongs to user %d, who can dump it", owner)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+p.admin+"/dicomweb-oauth/metrics", nil)
	must(t, err)
	req.Header.Set("Authorization", "Bearer "+adminToken)
	resp, err := p.client.Do(req)
	must(t, err)
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	must(t, err)
	for _, name := range []string{"process_open_fds", "process_resident_memory_bytes", "process_max_fds"} {
		if !strings.Contains(string(metrics), "\n"+name+" ") {
			t.Errorf("metrics lack %s", name)
		}
	}
	must(t, p.cmd.Process.Signal(syscall.SIGABRT)) // Go prints its stacks and aborts
	_ = p.cmd.Wait()
	if status, ok := p.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.CoreDump() {
		t.Error("it dumped core")
	}
}

// runAs makes the process run as another user.
func (p *sidecarProcess) runAs(t *testing.T, uid int) {
	t.Helper()
	dir, err := os.MkdirTemp("", "orthanc-oauth-") //nolint:usetesting // other users cannot enter t.TempDir
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	must(t, os.Chmod(dir, 0o755)) //nolint:gosec // the other user needs access
	self, err := os.ReadFile(p.cmd.Path)
	must(t, err)
	p.cmd.Path = filepath.Join(dir, "program")
	must(t, os.WriteFile(p.cmd.Path, self, 0o755)) //nolint:gosec // as above
	must(t, os.Mkdir(filepath.Join(dir, "etc"), 0o700))
	files, err := os.ReadDir(p.dir)
	must(t, err)
	for _, f := range files {
		content, err := os.ReadFile(filepath.Join(p.dir, f.Name()))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(dir, "etc", f.Name()), content, 0o600))
		must(t, os.Chown(filepath.Join(dir, "etc", f.Name()), uid, uid))
	}
	must(t, os.Chown(filepath.Join(dir, "etc"), uid, uid))
	p.cmd.Dir = filepath.Join(dir, "etc")
	p.cmd.Env = append(p.cmd.Env, "GOTRACEBACK=crash")
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(uid)}} //nolint:gosec // the uid is small
}
