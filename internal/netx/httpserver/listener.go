package httpserver

import (
	"crypto/tls"
	"net"
	"sync"
	"time"
)

// limitListener accepts whoever its book has a place for.
type limitListener struct {
	net.Listener
	tls     *tls.Config // nil: plain
	tracker *connTracker
	once    sync.Once
	done    chan struct{}
}

// Accept implements net.Listener.
func (l *limitListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := newConn(raw, l.tls, l.tracker)
	for {
		wait := l.tracker.tryAdmit(c)
		if wait <= 0 {
			return c, nil
		}
		if !l.waitForSlot(wait) {
			raw.Close() //nolint:errcheck // nobody could do more
			return nil, net.ErrClosed
		}
	}
}

// waitForSlot waits until a place may be free, or reports that the listener is closed.
func (l *limitListener) waitForSlot(wait time.Duration) bool {
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-l.tracker.slotFreed:
	case <-t.C:
	case <-l.done:
		return false
	}
	return true
}

// Close implements net.Listener.
func (l *limitListener) Close() error {
	l.once.Do(func() { close(l.done) })
	return l.Listener.Close()
}
