package chaos

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
)

// redisMonitor records every command that a Redis server executes.
type redisMonitor struct {
	redis    *proctest.Redis
	password string

	mu  sync.Mutex
	log []byte
}

// newRedisMonitor records commands until the test ends. Redis itself hides the password in AUTH.
func newRedisMonitor(t *testing.T, redis *proctest.Redis, password string) *redisMonitor {
	t.Helper()
	m := &redisMonitor{redis: redis, password: password}
	conn, in := m.dial(t)
	sendRedisCommand(t, conn, in, "MONITOR")
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			line, err := in.ReadBytes('\n')
			m.mu.Lock()
			m.log = append(m.log, line...)
			m.mu.Unlock()
			if err != nil {
				return // the cleanup function has closed the connection
			}
		}
	}()
	t.Cleanup(func() { _ = conn.Close(); <-done })
	return m
}

func (m *redisMonitor) dial(t *testing.T) (net.Conn, *bufio.Reader) {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", m.redis.Addr())
	must(t, err)
	in := bufio.NewReader(conn)
	sendRedisCommand(t, conn, in, "AUTH "+m.password)
	return conn, in
}

// sendRedisCommand sends an inline command and expects the reply OK.
func sendRedisCommand(t *testing.T, conn net.Conn, in *bufio.Reader, command string) {
	t.Helper()
	_, err := fmt.Fprintf(conn, "%s\r\n", command)
	must(t, err)
	line, err := in.ReadString('\n')
	must(t, err)
	if !strings.HasPrefix(line, "+OK") {
		t.Fatalf("redis answers %q to %.7s", line, command)
	}
}

// commandLog returns the commands recorded so far.
func (m *redisMonitor) commandLog() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append([]byte(nil), m.log...)
}

// saveDump makes Redis save its data and returns the content of the file, which must contain an
// entry of the product. Compression is turned off, because it would hide a secret.
func (m *redisMonitor) saveDump(t *testing.T, file string) (raw []byte) {
	t.Helper()
	conn, in := m.dial(t)
	defer func() { _ = conn.Close() }()
	sendRedisCommand(t, conn, in, "CONFIG SET rdbcompression no")
	sendRedisCommand(t, conn, in, "SAVE")
	eventually(t, func(context.Context) (err error) {
		if raw, err = os.ReadFile(file); err == nil && !strings.Contains(string(raw), "orthanc:oauth:") {
			err = fmt.Errorf("no token entry in %d bytes", len(raw))
		}
		return err
	})
	return raw
}
