// Package freeport hands out ports to servers that are processes of their own, which
// can only be told a port and not be given a listener.
package freeport

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
)

// Ports below the range that the kernel takes for outgoing connections
// (net.ipv4.ip_local_port_range starts at 32768).
const (
	firstPort = 10_000
	lastPort  = 32_000
	// blockSize is how many ports a process takes at a time.
	blockSize = 100
)

// ErrExhausted says that every block is taken.
var ErrExhausted = errors.New("no free ports: too many tests run on this machine, or something else listens on most ports from 10000 to 32000")

// reservation is what this process has. Between the look at a port and the start of its
// server, which takes Orthanc a second, the tests of another package look as well:
// so a process takes a block at a time, and shows that by listening on its first
// port for as long as it lives.
var reservation struct {
	sync.Mutex
	next, end int
	guards    []net.Listener
}

// Take returns a port that is free for TCP and UDP on every address. Nobody who
// asks this package gets the same one while this process lives.
func Take() (int, error) {
	reservation.Lock()
	defer reservation.Unlock()
	for {
		if reservation.next == reservation.end {
			if err := reserveBlock(); err != nil {
				return 0, err
			}
		}
		port := reservation.next
		reservation.next++
		if isFree(port) {
			return port, nil
		}
	}
}

// Gone returns a server that has been closed, at a port that no other test is given. Like
// httptest.NewServer it panics if there is none.
func Gone() *httptest.Server {
	port, err := Take()
	if err != nil {
		panic(err)
	}
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", hostPort("127.0.0.1", port))
	if err != nil {
		panic(err)
	}
	srv := &httptest.Server{Listener: l, Config: new(http.Server)}
	srv.Start()
	srv.Close()
	return srv
}

// reserveBlock is called with the lock.
func reserveBlock() error {
	const blocks = (lastPort - firstPort) / blockSize
	from := rand.IntN(blocks) //nolint:gosec // no secret
	for i := range blocks {
		start := firstPort + (from+i)%blocks*blockSize
		guard, err := new(net.ListenConfig).Listen(context.Background(), "tcp", hostPort("127.0.0.1", start)) // cannot block
		if err != nil {
			continue
		}
		reservation.guards = append(reservation.guards, guard)
		reservation.next, reservation.end = start+1, start+blockSize
		return nil
	}
	return fmt.Errorf("take a port: %w", ErrExhausted)
}

// isFree looks at every address: Orthanc binds to all of them.
func isFree(port int) bool {
	ctx := context.Background() // neither call can block
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", hostPort("", port))
	if err != nil {
		return false
	}
	defer func() { _ = l.Close() }()
	p, err := new(net.ListenConfig).ListenPacket(ctx, "udp", hostPort("", port))
	if err != nil {
		return false
	}
	return p.Close() == nil
}

func hostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }
