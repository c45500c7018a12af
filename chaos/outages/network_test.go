//go:build chaos

package outages

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// insideVar is set in the process that runs in its own network namespace.
const insideVar = "ORTHANC_OAUTH_OUTAGES"

// TestMain runs this program again in a network namespace from which no packet gets out.
func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv(insideVar) != "" {
		_ = flag.Set("test.parallel", "3") // the tests mostly wait
		os.Exit(m.Run())
	}
	args := append([]string{"--net", "sh", "-c", `ip link set lo up && exec "$0" "$@"`}, os.Args...)
	if os.Geteuid() != 0 {
		args = append([]string{"--map-root-user"}, args...)
	}
	cmd := exec.CommandContext(context.Background(), "unshare", args...)
	cmd.Env = append(os.Environ(), insideVar+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	runtime.LockOSThread() // Pdeathsig is sent when the thread that started the process exits
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "in a network of its own:", err)
		os.Exit(1)
	}
}

// These are the addresses at the two ends of the virtual cable.
const (
	nearAddr = "198.18.0.1"
	farAddr  = "198.18.0.2"
	farMAC   = "02:00:00:00:00:02"
)

// remoteNetwork is a network namespace at the other end of a virtual cable.
type remoteNetwork struct{ tasks chan func() }

func newRemoteNetwork(t *testing.T) *remoteNetwork {
	t.Helper()
	f := &remoteNetwork{tasks: make(chan func())}
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with this goroutine
		for task := range f.tasks {
			task()
		}
	}()
	t.Cleanup(func() { close(f.tasks) })
	var place string
	err := f.runInside(func() error {
		place = fmt.Sprintf("/proc/%d/task/%d/ns/net", os.Getpid(), unix.Gettid())
		return unix.Unshare(unix.CLONE_NEWNET)
	})
	if err == nil {
		err = runIP("link add near type veth peer name far address "+farMAC+" netns "+place,
			"addr add "+nearAddr+"/30 dev near", "link set near up",
			// Without a permanent entry, the kernel would report the host as unreachable after
			// three seconds.
			"neigh replace "+farAddr+" lladdr "+farMAC+" dev near nud permanent")
	}
	if err == nil {
		err = f.runInside(func() error { return runIP("addr add "+farAddr+"/30 dev far", "link set far up") })
	}
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// runInside runs a task in the remote network. A socket stays in the namespace in which it was
// created.
func (n *remoteNetwork) runInside(task func() error) error {
	done := make(chan error, 1)
	n.tasks <- func() { done <- task() }
	return <-done
}

// unplugCable takes the remote end of the cable down and verifies that packets are dropped
// silently.
func (n *remoteNetwork) unplugCable() error {
	if err := n.runInside(func() error { return runIP("link set far down") }); err != nil {
		return err
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(context.Background(), "tcp", farAddr+":1")
	if err == nil {
		_ = conn.Close()
	}
	if timeout, ok := errors.AsType[net.Error](err); !ok || !timeout.Timeout() {
		return fmt.Errorf("packets do not vanish: %w", err)
	}
	return nil
}

func (n *remoteNetwork) plugCable() error {
	return n.runInside(func() error { return runIP("link set far up") })
}

func runIP(lines ...string) error {
	cmd := exec.CommandContext(context.Background(), "ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", strings.Join(lines, "; "), err, out)
	}
	return nil
}
