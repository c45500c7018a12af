//go:build chaos

package containers

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/testenv"
)

var someContainerID = strings.Repeat("c", containerIDLength)

// The unrelated process has its own network, so this test harms nothing if the guard is broken.
func TestProcessGuard_LeavesAnUnrelatedProcessAlone(t *testing.T) {
	testenv.RequireRoot(t, "to create namespaces")
	testenv.RequireCommand(t, "iptables")
	unrelated := exec.CommandContext(t.Context(), "sleep", "infinity")
	unrelated.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
	file := filepath.Join(t.TempDir(), "file")
	if err := errors.Join(unrelated.Start(), os.WriteFile(file, []byte("original"), 0o600)); err != nil {
		t.Fatal(err)
	}
	network := fmt.Sprintf("--net=/proc/%d/ns/net", unrelated.Process.Pid)
	if _, err := runCommand(t.Context(), nil, "nsenter", network, "iptables", "-w", "-P", "INPUT", "DROP"); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{someContainerID, ""} {
		c := &serviceContainer{service: "idp", id: id, pid: unrelated.Process.Pid}
		_, removeErr := c.readAndRemove(file)
		for use, err := range map[string]error{
			"remove": removeErr,
			"write":  c.writeFile(file, "changed"),
			"filter": c.setFilter(t.Context(), nil),
			"signal": c.terminateMainThread(),
		} {
			if !errors.Is(err, errForeignProcess) {
				t.Errorf("%s with the ID %q: got %v, want a refusal", use, id, err)
			}
		}
	}
	if rules, err := runCommand(t.Context(), nil, "nsenter", network, "iptables", "-w", "-S", "INPUT"); rules != "-P INPUT DROP" {
		t.Errorf("the packet filter is now %q: %v", rules, err)
	}
	if text, err := os.ReadFile(file); string(text) != "original" {
		t.Errorf("the file now has %q: %v", text, err)
	}
	unrelated.Process.Kill()
	if err := unrelated.Wait(); fmt.Sprint(err) != "signal: killed" {
		t.Errorf("the process had already ended: %v", err)
	}
}

func TestProcessGuard_RejectsAHelperInTheMachinesNamespaces(t *testing.T) {
	dir := t.TempDir()
	cgroup := "0::/system.slice/docker-" + someContainerID + ".scope\n"
	if err := errors.Join(os.WriteFile(dir+"/cgroup", []byte(cgroup), 0o600), os.Symlink("/proc/self/ns", dir+"/ns")); err != nil {
		t.Fatal(err)
	}
	if err := checkMembership(dir, someContainerID); !errors.Is(err, errForeignProcess) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestProcessGuard_AContainerThatAFaultHasStoppedIsNoError(t *testing.T) {
	w := newWorldWithoutContainers()
	if err := errors.Join(w.applyFilters(t.Context(), storm.Wanted{}), w.nodes[0].terminateMainThread()); err != nil {
		t.Error(err)
	}
	w.timeline.Change(func(m *history.Moment) { m.Life[0] = 1 })
	if err := w.applyFilters(t.Context(), storm.Wanted{}); !errors.Is(err, errNoProcess) {
		t.Errorf("got %v for an Orthanc that should be running", err)
	}
}

// newWorldWithoutContainers returns a fleet whose nodes have PID 0, as stopped containers do.
func newWorldWithoutContainers() *testWorld {
	w := &testWorld{backend: "gossip"}
	w.startTimeline()
	w.addNodes()
	return w
}
