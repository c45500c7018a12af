//go:build chaos

package containers

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"orthanc-oauth/internal/testkit/proctest"
)

// This file has every use of a container's PID. The suite runs as root, and the PID that an engine
// reports can belong to any process here: the engine may run elsewhere, or the number may have been
// reused since the container stopped.

var (
	errNoProcess      = errors.New("no such process runs on this machine")
	errForeignProcess = errors.New("that process does not belong to the container, so it was not touched")
)

// containerIDLength is the length of a full ID. A shorter text could match a cgroup by chance.
const containerIDLength = 64

// containerUID is the user that all images run as.
const containerUID = 10001

// withProcess calls use only if the container's PID provably belongs to the container. The path dir
// leads to /proc/PID through an open descriptor, so it never leads to a later process with that PID.
func (c *serviceContainer) withProcess(use func(pid int, dir string) error) error {
	c.mu.Lock()
	id := c.id
	pid := c.pid
	c.mu.Unlock()
	handle, err := os.Open(fmt.Sprintf("/proc/%d", pid))
	if err == nil {
		defer handle.Close()
		dir := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), handle.Fd())
		if err = checkMembership(dir, id); err == nil {
			return use(pid, dir)
		}
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
		err = errNoProcess
	}
	return fmt.Errorf("the engine has reported PID %d for %s, but %w", pid, c.name(), err)
}

// checkMembership returns an error unless the process at dir is in the cgroup of the container id. It
// must also have its own network and files, because some runtimes put their helpers into that cgroup.
func checkMembership(dir, id string) error {
	cgroups, err := os.ReadFile(dir + "/cgroup")
	if err != nil {
		return err
	}
	for _, namespace := range []string{"/ns/net", "/ns/mnt"} {
		theirs, theirErr := os.Readlink(dir + namespace)
		ours, ourErr := os.Readlink("/proc/self" + namespace)
		if err := errors.Join(theirErr, ourErr); err != nil {
			return err
		}
		if theirs == ours {
			return errForeignProcess
		}
	}
	if len(id) != containerIDLength || !strings.Contains(string(cgroups), id) {
		return errForeignProcess
	}
	return nil
}

// checkRunsHere returns an error unless the container runs on this machine.
func (c *serviceContainer) checkRunsHere() error {
	return c.withProcess(func(int, string) error { return nil })
}

// setFilter replaces the container's packet filter.
func (c *serviceContainer) setFilter(ctx context.Context, rules []string) error {
	const acceptAll = "*filter\n:INPUT ACCEPT [0:0]\n:FORWARD ACCEPT [0:0]\n:OUTPUT ACCEPT [0:0]\n"
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return c.withProcess(func(_ int, dir string) error {
		cmd := exec.CommandContext(ctx, "nsenter", "--net="+dir+"/ns/net", "--", "iptables-restore", "-w")
		cmd.Stdin = strings.NewReader(acceptAll + strings.Join(rules, "\n") + "\nCOMMIT\n")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("set the packet filter of %s: %w: %s", c.name(), err, strings.TrimSpace(string(out)))
		}
		return nil
	})
}

// checkHandlesSIGTERM returns an error until the process has installed its handler for SIGTERM.
func (c *serviceContainer) checkHandlesSIGTERM() error {
	return c.withProcess(func(pid int, _ string) error { return proctest.CheckSignalHandler(pid, syscall.SIGTERM) })
}

// terminateMainThread sends SIGTERM to the process's main thread, unless the process has ended.
func (c *serviceContainer) terminateMainThread() error {
	err := c.withProcess(func(pid int, _ string) error { return syscall.Tgkill(pid, pid, syscall.SIGTERM) })
	if errors.Is(err, errNoProcess) || errors.Is(err, syscall.ESRCH) {
		return nil
	}
	return err
}

// withFiles calls use with the container's file system, which no symbolic link can leave.
func (c *serviceContainer) withFiles(use func(root *os.Root) error) error {
	return c.withProcess(func(_ int, dir string) error {
		root, err := os.OpenRoot(dir + "/root")
		if err != nil {
			return err
		}
		defer root.Close()
		return use(root)
	})
}

// writeFile atomically replaces a file in a container that has no shell. The file belongs to
// containerUID.
func (c *serviceContainer) writeFile(path, text string) error {
	name := strings.TrimPrefix(path, "/")
	return c.withFiles(func(root *os.Root) error {
		err := root.WriteFile(name+".next", []byte(text+"\n"), 0o600)
		if err == nil {
			err = root.Chown(name+".next", containerUID, containerUID)
		}
		if err == nil {
			err = root.Rename(name+".next", name)
		}
		return err
	})
}

// readAndRemove reads and removes a file in a container that has no shell.
func (c *serviceContainer) readAndRemove(path string) (text string, err error) {
	name := strings.TrimPrefix(path, "/")
	err = c.withFiles(func(root *os.Root) error {
		raw, err := root.ReadFile(name)
		text = strings.TrimSpace(string(raw))
		return errors.Join(err, root.Remove(name))
	})
	return text, err
}
