// Package redistest runs real redis-server processes for tests. Each listens on loopback and on a
// Unix socket, and has its own folder. [StartPlain] substitutes an embedded server in make test.
package redistest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
)

// startTimeout limits each wait for a server to start or change its state. It allows for a busy
// machine.
const startTimeout = time.Minute

// Server is one redis-server process. It is killed when its test ends.
type Server struct {
	Addr   string // host:port
	Socket string // path of its Unix socket; empty under Wine, which has none

	t        testing.TB
	password string // the password with which Do authenticates
	isPlain  bool   // See StartPlain.
	occupied []net.Conn
	dir      string
	args     []string
	mu       sync.Mutex
	process  *process
}

// Start runs a redis-server with the given configuration directives, such as "requirepass secret",
// and returns once the server responds.
func Start(t testing.TB, directives ...string) *Server {
	t.Helper()
	s := Prepare(t, directives...)
	s.Run()
	return s
}

// Prepare is like Start, but does not start the process. Addr and Socket are set, and nothing
// listens on them until Run is called.
func Prepare(t testing.TB, directives ...string) *Server {
	t.Helper()
	requireRedisServer(t)
	dir, err := os.MkdirTemp("", "redis") //nolint:usetesting // t.TempDir's path can exceed the 108 bytes allowed for a socket
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{t: t, dir: dir, Addr: freeAddr(t), Socket: socketIn(dir)}
	_, port, _ := net.SplitHostPort(s.Addr)
	s.args = []string{"--port", port, "--bind", "127.0.0.1", "--dir", dir, "--save", "", "--daemonize", "no"}
	s.args = append(s.args, directivesToArgs(directives)...)
	if s.Directive("cluster-enabled") == "yes" && s.Directive("cluster-port") == "" {
		// By default the cluster bus listens on port+10000, which another test or an outgoing
		// connection may be using.
		s.args = append(s.args, "--cluster-port", FreePort(t))
	}
	s.password = s.Directive("requirepass")
	t.Cleanup(func() {
		// A server that has crashed only closes its connections. The reason is in its output.
		if output := s.kill(); t.Failed() {
			t.Logf("output of the Redis at %s:\n%.8000s", s.Addr, output)
		}
		_ = os.RemoveAll(dir)
	})
	return s
}

// directivesToArgs turns directives into a command line.
func directivesToArgs(directives []string) (args []string) {
	for _, d := range directives {
		name, value, _ := strings.Cut(d, " ")
		args = append(args, "--"+name)
		args = append(args, strings.Fields(value)...)
	}
	return args
}

// StartSentinel is like Start for a Redis Sentinel. lines are written to its configuration file,
// which the Sentinel rewrites.
func StartSentinel(t testing.TB, lines ...string) *Server {
	t.Helper()
	s := Prepare(t)
	file := filepath.Join(s.dir, "sentinel.conf")
	var config bytes.Buffer
	for _, line := range lines {
		args := strings.Split(line, " ")
		for i, arg := range args {
			args[i] = translatePath(arg)
		}
		config.WriteString(strings.Join(args, " ") + "\n")
	}
	if err := os.WriteFile(file, config.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(s.Addr)
	s.args = []string{file, "--sentinel", "--port", port, "--bind", "127.0.0.1", "--dir", s.dir}
	s.Run()
	return s
}

// FreePort returns an unused loopback port.
func FreePort(t testing.TB) string {
	t.Helper()
	_, port, _ := net.SplitHostPort(freeAddr(t))
	return port
}

// Directive returns the value that a directive had at Start, or "".
func (s *Server) Directive(name string) string {
	if i := slices.Index(s.args, "--"+name); i >= 0 {
		return s.args[i+1]
	}
	return ""
}

// freeAddr returns an unused loopback address.
func freeAddr(t testing.TB) string {
	t.Helper()
	port, err := freeport.Take()
	if err != nil {
		t.Fatal(err)
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
}

// Run starts or restarts the process on the same address, and waits until it responds. Earlier data
// is lost, unless directives or SAVE have persisted it.
func (s *Server) Run() {
	s.t.Helper()
	s.startProcess()
	deadline := time.Now().Add(startTimeout)
	for reply := ""; !strings.HasPrefix(reply, "+") && !strings.HasPrefix(reply, "-NOAUTH"); reply = s.ping() {
		if time.Now().After(deadline) {
			s.t.Fatalf("redis-server does not answer (%q): %s", reply, s.kill())
		}
		<-time.After(10 * time.Millisecond)
	}
}

// RunLoading is like Run for a server that has a lot of data to load. It returns as soon as the
// server replies with LOADING.
func (s *Server) RunLoading(directives ...string) {
	s.t.Helper()
	s.args = append(s.args, directivesToArgs(directives)...)
	s.startProcess()
	for deadline := time.Now().Add(startTimeout); !strings.HasPrefix(s.ping(), "-LOADING"); {
		if time.Now().After(deadline) {
			s.t.Fatalf("redis-server does not load: %s", s.kill())
		}
	}
}

// startProcess starts the process without waiting for it to respond.
func (s *Server) startProcess() {
	s.t.Helper()
	args := s.args
	if s.Socket != "" {
		args = append(slices.Clone(args), "--unixsocket", s.Socket)
	}
	p, err := startProcess(args)
	if err != nil {
		s.t.Fatal(err)
	}
	s.mu.Lock()
	s.process = p
	s.mu.Unlock()
}

// dial connects to the server, through its Unix socket if it has one.
func (s *Server) dial(ctx context.Context) (net.Conn, error) {
	if s.Socket == "" {
		return new(net.Dialer).DialContext(ctx, "tcp", s.Addr)
	}
	return new(net.Dialer).DialContext(ctx, "unix", s.Socket)
}

// ping returns the server's raw reply to PING, or "" if there is none.
func (s *Server) ping() string {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
	defer cancel()
	conn, err := s.dial(ctx)
	if err != nil {
		return ""
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	if _, err := conn.Write([]byte("PING\r\n")); err != nil {
		return ""
	}
	b := make([]byte, 64)
	n, _ := conn.Read(b)
	return string(b[:n])
}

// Kill ends the process at once, as kill -9 does.
func (s *Server) Kill() { s.kill() }

// kill is like Kill, and returns what the process has printed.
func (s *Server) kill() (output string) {
	s.mu.Lock()
	p := s.process
	s.process = nil
	s.mu.Unlock()
	if p == nil {
		return ""
	}
	return p.kill()
}

// Hang suspends the process until Resume is called.
func (s *Server) Hang() { s.signal((*process).suspend) }

// Resume continues a process that Hang has suspended.
func (s *Server) Resume() { s.signal((*process).resume) }

func (s *Server) signal(send func(*process) error) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process == nil {
		s.t.Fatal("redis-server does not run")
	}
	if err := send(s.process); err != nil {
		s.t.Fatal(err)
	}
}

// Stored returns the contents of all files that the server has written to its folder, such as RDB
// and AOF files.
func (s *Server) Stored() []byte {
	s.t.Helper()
	var all []byte
	err := filepath.WalkDir(s.dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		all = append(all, content...)
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return all
}

// Monitor records every command that the server executes until stop is called. stop returns the
// commands.
func (s *Server) Monitor() (stop func() string) {
	s.t.Helper()
	conn, err := s.dial(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	for _, args := range s.withAuth([]string{"MONITOR"}) {
		if _, err := roundTrip(conn, args); err != nil {
			s.t.Fatal(err)
		}
	}
	var recorded bytes.Buffer
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(&recorded, conn) // ends with the connection
	}()
	return func() string {
		_ = conn.Close()
		<-done
		return recorded.String()
	}
}

// FailSnapshots makes the server unable to write its snapshot, so that it
// refuses writes (MISCONF).
func (s *Server) FailSnapshots() {
	s.t.Helper()
	s.Do("CONFIG", "SET", "save", "3600 1")
	if err := os.Mkdir(filepath.Join(s.dir, "dump.rdb"), 0o700); err != nil { // a snapshot file cannot replace a directory
		s.t.Fatal(err)
	}
	s.Do("BGSAVE")
	s.awaitReply("rdb_last_bgsave_status:err", "INFO", "persistence")
}

// Occupy limits the server to n connections, and holds all of them until Vacate is called.
func (s *Server) Occupy(n int) {
	s.t.Helper()
	s.Do("CONFIG", "SET", "maxclients", strconv.Itoa(n))
	// The connection of the CONFIG SET command counts toward the limit until the server notices
	// that it has closed. The server may therefore refuse one of the new connections. Retry until
	// all n are open, or a slot would stay free.
	for deadline := time.Now().Add(startTimeout); len(s.occupied) < n; {
		conn, err := s.dial(s.t.Context())
		if err != nil {
			s.t.Fatal(err)
		}
		if reply, err := roundTrip(conn, []string{"PING"}); err == nil && reply == "PONG" {
			s.occupied = append(s.occupied, conn)
			continue
		}
		_ = conn.Close()
		if time.Now().After(deadline) {
			s.t.Fatalf("only %d of %d places can be taken", len(s.occupied), n)
		}
	}
}

// Vacate undoes Occupy.
func (s *Server) Vacate() {
	s.t.Helper()
	for _, c := range s.occupied {
		_ = c.Close()
	}
	for deadline := time.Now().Add(startTimeout); s.ping() != "+PONG\r\n"; {
		if time.Now().After(deadline) {
			s.t.Fatal("connections do not end")
		}
		<-time.After(10 * time.Millisecond)
	}
	s.Do("CONFIG", "SET", "maxclients", "1000")
}

// Do sends one command over a new connection, and returns the first line of the reply or, for a
// bulk string, its content. It uses no client library, so that the library's behaviour cannot hide
// a fault.
func (s *Server) Do(args ...string) string {
	s.t.Helper()
	if s.isPlain && slices.Contains(administrativeCommands, args[0]) {
		s.t.Fatalf("%s needs a real Redis: use Start instead of StartPlain", args[0])
	}
	out, err := s.sendCommands(s.t.Context(), s.withAuth(args)...)
	if err != nil {
		s.t.Fatalf("redis %s: %v", args[0], err)
	}
	return out
}

// withAuth returns the command, preceded by AUTH if the server has a password.
func (s *Server) withAuth(command []string) [][]string {
	if s.password == "" {
		return [][]string{command}
	}
	return [][]string{{"AUTH", s.password}, command}
}

// sendCommands sends commands over a new connection and returns the reply to the last command.
func (s *Server) sendCommands(ctx context.Context, commands ...[]string) (reply string, err error) {
	conn, err := s.dial(ctx)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(startTimeout)); err != nil {
		return "", err
	}
	for _, args := range commands {
		if reply, err = roundTrip(conn, args); err != nil {
			return "", err
		}
	}
	return reply, nil
}

func roundTrip(conn net.Conn, args []string) (string, error) {
	if _, err := conn.Write(encodeCommand(args)); err != nil {
		return "", err
	}
	return readReply(conn)
}

func encodeCommand(args []string) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(a), a)
	}
	return b.Bytes()
}

// readReply reads a simple reply: a status, an error, an integer or a bulk string.
func readReply(conn net.Conn) (string, error) {
	var b bytes.Buffer
	chunk := make([]byte, 64<<10)
	for {
		n, err := conn.Read(chunk)
		if err != nil {
			return "", err
		}
		b.Write(chunk[:n])
		line, rest, ok := strings.Cut(b.String(), "\r\n")
		if !ok {
			continue
		}
		size, isString := strings.CutPrefix(line, "$")
		if !isString {
			return line[1:], nil
		}
		want, err := strconv.Atoi(size)
		if err != nil || want < 0 {
			return "", err
		}
		if len(rest) >= want+2 {
			return rest[:want], nil
		}
	}
}
