package redistest

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"

	"orthanc-oauth/internal/testkit/testenv"
)

// administrativeCommands are those that miniredis lacks or only imitates. A test that counted
// commands with INFO would always count 0, and could not fail.
var administrativeCommands = []string{"ACL", "CLIENT", "CLUSTER", "CONFIG", "DEBUG", "INFO", "REPLICAOF"}

// StartPlain is like [Start] for a test that needs only keys, scripts and channels. With -short, it
// starts miniredis in the test's process, so that make test runs the test without an installed
// Redis. The test may therefore use only the server's Addr and Do, and no administrative commands.
func StartPlain(t testing.TB) *Server {
	t.Helper()
	if !testenv.IsShortened(t) {
		s := Start(t)
		s.isPlain = true
		return s
	}
	embedded := &embeddedServer{redis: miniredis.RunT(t), advancedAt: time.Now()}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	embedded.serveUntilCleanup(t, listener)
	return &Server{t: t, Addr: listener.Addr().String(), isPlain: true}
}

// embeddedServer is a miniredis whose keys expire in real time. By itself, miniredis expires them
// only when it is told that time has passed.
type embeddedServer struct {
	redis *miniredis.Miniredis

	mu         sync.Mutex
	advancedAt time.Time
}

func (s *embeddedServer) serveUntilCleanup(t testing.TB, listener net.Listener) {
	t.Helper()
	var serving sync.WaitGroup
	serving.Go(func() { s.serve(listener) })
	t.Cleanup(func() {
		_ = listener.Close()
		serving.Wait()
	})
}

func (s *embeddedServer) serve(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		s.redis.Server().ServeConn(&clockedConn{Conn: conn, server: s})
	}
}

func (s *embeddedServer) advanceClock() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.redis.FastForward(now.Sub(s.advancedAt))
	s.advancedAt = now
}

// clockedConn advances the server's clock whenever a command arrives. A ticker would lag on a busy
// machine, and a command could then read a key that has expired.
type clockedConn struct {
	net.Conn
	server *embeddedServer
}

// Read implements net.Conn.
func (c *clockedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.server.advanceClock()
	return n, err
}
