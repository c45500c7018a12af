// Package freeport allocates ports for test servers that run as separate processes. Such a server
// must be given a port number, because it cannot inherit a listener.
package freeport

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strconv"
	"sync"
	"syscall"
)

// The ports lie below the kernel's range for outgoing connections (net.ipv4.ip_local_port_range
// starts at 32768).
const (
	firstPort = 10_000
	lastPort  = 32_000
	// blockSize is how many ports a process reserves at a time.
	blockSize = 100
)

// ErrExhausted means that every block of ports is reserved.
var ErrExhausted = errors.New("no free ports: too many tests run on this machine, or something else listens on most ports from 10000 to 32000")

// reservation holds the ports of this process. Finding a free port is not enough: a server binds
// its port only later (Orthanc after a second), and meanwhile the tests of another package could
// pick the same port. Each process therefore reserves a whole block of ports. It marks the block as
// taken by listening on the block's first port until it exits.
var reservation struct {
	sync.Mutex
	next, end int
	guards    []net.Listener
}

// Take returns a port that is free for TCP and UDP on every address. No other user of this package,
// in any process, gets the same port while this process lives.
func Take() (int, error) {
	reservation.Lock()
	defer reservation.Unlock()
	// If no port can be opened at all, as with UDP under an unpatched Wine, an unlimited search would
	// reserve every block, and the tests of all other processes would fail too.
	var lastErr error
	for range blockSize {
		if reservation.next == reservation.end {
			if err := reserveBlock(); err != nil {
				return 0, err
			}
		}
		port := reservation.next
		reservation.next++
		if lastErr = tryPort(port); lastErr == nil {
			return port, nil
		}
	}
	return 0, fmt.Errorf("take a port: %d in a row cannot be opened: %w", blockSize, lastErr)
}

// ClosedServer returns a server that has already been closed, at a port that no other test gets.
// Like httptest.NewServer, it panics if no port is available.
func ClosedServer() *httptest.Server {
	port, err := Take()
	if err != nil {
		panic(err)
	}
	release := holdForks()
	defer release()
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", hostPort("127.0.0.1", port))
	if err != nil {
		panic(err)
	}
	srv := &httptest.Server{Listener: l, Config: new(http.Server)}
	srv.Start()
	srv.Close()
	return srv
}

// reserveBlock reserves a new block of ports. The caller must hold the lock.
func reserveBlock() error {
	const blocks = (lastPort - firstPort) / blockSize
	from := rand.IntN(blocks) //nolint:gosec // no secret
	var lastErr error
	for i := range blocks {
		start := firstPort + (from+i)%blocks*blockSize
		guard, err := new(net.ListenConfig).Listen(context.Background(), "tcp", hostPort("127.0.0.1", start)) // cannot block
		if err != nil {
			lastErr = err
			continue
		}
		reservation.guards = append(reservation.guards, guard)
		reservation.next, reservation.end = start+1, start+blockSize
		return nil
	}
	return fmt.Errorf("take a port: %w: %w", ErrExhausted, lastErr)
}

// tryPort opens and closes the port on all addresses, because Orthanc binds to all of them.
func tryPort(port int) error {
	release := holdForks()
	defer release()
	ctx := context.Background() // neither call can block
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", hostPort("", port))
	if err != nil {
		return err
	}
	defer func() { _ = l.Close() }()
	p, err := new(net.ListenConfig).ListenPacket(ctx, "udp", hostPort("", port))
	if err != nil {
		return err
	}
	return p.Close()
}

// holdForks keeps this process from starting others until release is called. A child has a copy of
// each socket until it executes its program, so a port that was open at that moment would stay in
// use after it has been closed here.
func holdForks() (release func()) {
	// On macOS, package net takes the same lock, and taking it twice can deadlock.
	if runtime.GOOS != "linux" {
		return func() {}
	}
	// Before its first use of a process, Go forks once without the lock, to find out whether the kernel
	// has pidfds. Looking up any process makes it do that now.
	if self, err := os.FindProcess(os.Getpid()); err == nil {
		_ = self.Release()
	}
	syscall.ForkLock.RLock()
	return syscall.ForkLock.RUnlock
}

func hostPort(host string, port int) string { return net.JoinHostPort(host, strconv.Itoa(port)) }
