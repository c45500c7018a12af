//go:build chaos

package processes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// netLocation is where sockets and processes live: a network namespace, or the machine itself with
// a dedicated loopback address.
type netLocation struct {
	name string // name of the namespace; empty for the machine itself
	addr string // the address at which others reach it
	port string // the bridge port of its cable
}

// subnet is the prefix of the addresses inside the namespaces. None of them exists outside.
const subnet = "10.231.0."

// netnsPrefix starts the name of every namespace. The creator's pid follows, so that a later run
// can identify the leftovers of a crashed one.
const netnsPrefix = "oauth-chaos-"

const netnsDir = "/run/netns"

// testNetwork has a hub for the external services and a location for every node.
type testNetwork struct {
	namespaces bool // it uses namespaces, so cables can be pulled and packets dropped
	hub        netLocation
	nodes      []netLocation
}

// newNetwork creates a network of namespaces for n nodes. If that fails, it returns a network of
// loopback addresses together with the error.
func newNetwork(n int) (*testNetwork, error) {
	removeStaleNamespaces()
	w, err := newNamespaces(n)
	if err == nil {
		return w, nil
	}
	w.close()
	loop := &testNetwork{hub: netLocation{addr: "127.0.0.1"}}
	for i := range n {
		loop.nodes = append(loop.nodes, netLocation{addr: "127.0.0." + strconv.Itoa(10+i)})
	}
	return loop, err
}

func newNamespaces(n int) (*testNetwork, error) {
	prefix := netnsPrefix + strconv.Itoa(os.Getpid()) + "-"
	w := &testNetwork{namespaces: true, hub: netLocation{name: prefix + "hub", addr: subnet + "1"}}
	if os.Geteuid() != 0 {
		return w, errors.New("network namespaces need root")
	}
	for _, tool := range []string{"ip", "iptables-restore", "nsenter"} {
		if _, err := exec.LookPath(tool); err != nil {
			return w, fmt.Errorf("network namespaces need iproute2, iptables and util-linux: %w", err)
		}
	}
	if err := runCommand("ip", "netns", "add", w.hub.name); err != nil {
		return w, err
	}
	err := w.hub.runIP("link set lo up", "link add br0 type bridge", "addr add "+w.hub.addr+"/24 dev br0", "link set br0 up")
	for i := range n {
		if err == nil {
			err = w.addNode(prefix, i)
		}
	}
	return w, err
}

// addNode creates a node's namespace and its cable to the bridge.
func (n *testNetwork) addNode(prefix string, i int) error {
	number := strconv.Itoa(i)
	p := netLocation{name: prefix + number, addr: subnet + strconv.Itoa(10+i), port: "port" + number}
	if err := runCommand("ip", "netns", "add", p.name); err != nil {
		return err
	}
	n.nodes = append(n.nodes, p)
	err := n.hub.runIP("link add "+p.port+" type veth peer name eth0 netns "+p.name, "link set "+p.port+" master br0 up")
	if err != nil {
		return err
	}
	if err := p.runIP("link set lo up", "addr add "+p.addr+"/24 dev eth0", "link set eth0 up"); err != nil {
		return err
	}
	return p.setFilter(nil) // the first use loads kernel modules, which must not happen during a fault
}

// close removes the namespaces, and with them their cables and filter rules.
func (n *testNetwork) close() {
	for _, p := range append(n.nodes, n.hub) {
		if p.name != "" {
			_ = runCommand("ip", "netns", "del", p.name) // the next run removes any leftovers
		}
	}
}

// leftoverNamespaces returns the namespaces of this process that still exist.
func leftoverNamespaces() []string {
	found, _ := filepath.Glob(filepath.Join(netnsDir, netnsPrefix+strconv.Itoa(os.Getpid())+"-*"))
	return found
}

// removeStaleNamespaces removes the namespaces of runs whose process has exited.
func removeStaleNamespaces() {
	found, _ := filepath.Glob(filepath.Join(netnsDir, netnsPrefix+"*"))
	for _, path := range found {
		owner, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(path), netnsPrefix), "-")
		pid, err := strconv.Atoi(owner)
		if err == nil && pid > 1 && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			_ = runCommand("ip", "netns", "del", filepath.Base(path))
		}
	}
}

// wrapCommand returns a command line that runs args in this location.
func (n netLocation) wrapCommand(args ...string) []string {
	if n.name == "" {
		return args
	}
	return append([]string{"nsenter", "--net=" + filepath.Join(netnsDir, n.name), "--"}, args...)
}

// runIP runs a batch of ip commands in this location.
func (n netLocation) runIP(lines ...string) error {
	return runWithInput(strings.Join(lines, "\n")+"\n", "ip", "-n", n.name, "-batch", "-")
}

// setFilter atomically replaces the packet filter rules of this location.
func (n netLocation) setFilter(rules []string) error {
	text := "*filter\n:INPUT ACCEPT [0:0]\n:FORWARD ACCEPT [0:0]\n:OUTPUT ACCEPT [0:0]\n"
	for _, r := range rules {
		text += r + "\n"
	}
	args := n.wrapCommand("iptables-restore", "-w")
	return runWithInput(text+"COMMIT\n", args[0], args[1:]...)
}

func runCommand(name string, args ...string) error { return runWithInput("", name, args...) }

// commandTimeout limits one call of ip or iptables on a busy machine.
const commandTimeout = 20 * time.Second

func runWithInput(stdin, name string, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// runInside calls f on a thread inside this location. A socket stays in the namespace in which it
// was created, regardless of which thread uses it later.
func (n netLocation) runInside(f func() error) error {
	if n.name == "" {
		return f()
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with this goroutine
		done <- n.enterNamespace(f)
	}()
	return <-done
}

func (n netLocation) enterNamespace(f func() error) error {
	fd, err := unix.Open(filepath.Join(netnsDir, n.name), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open namespace: %w", err)
	}
	defer func() { _ = unix.Close(fd) }()
	if err := unix.Setns(fd, unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter namespace: %w", err)
	}
	return f()
}

func (n netLocation) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = n.runInside(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

func (n netLocation) listen(ctx context.Context, addr string) (l net.Listener, err error) {
	err = n.runInside(func() error {
		l, err = new(net.ListenConfig).Listen(ctx, "tcp", addr)
		return err
	})
	return l, err
}
