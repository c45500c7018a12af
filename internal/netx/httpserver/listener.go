package httpserver

import (
	"crypto/tls"
	"net"
	"sync"
	"time"
)

// limitListener accepts connections only as fast as its tracker has slots for them.
type limitListener struct {
	net.Listener
	tls     *tls.Config // nil for plain HTTP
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
			raw.Close() //nolint:errcheck // a failed close cannot be handled
			return nil, net.ErrClosed
		}
	}
}

// waitForSlot waits until a slot may be free, for at most wait. It returns false if the listener is
// closed.
func (l *limitListener) waitForSlot(wait time.Duration) bool {
	select {
	case <-l.tracker.slotFreed:
	case <-time.After(wait):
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
