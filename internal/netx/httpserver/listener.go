package httpserver

import (
	"crypto/tls"
	"net"
	"sync"
	"time"
)

// listener accepts whoever its book has a place for.
type listener struct {
	net.Listener
	tls  *tls.Config // nil: plain
	book *book
	once sync.Once
	done chan struct{}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := newConn(raw, l.tls, l.book)
	for {
		wait := l.book.admit(c)
		if wait <= 0 {
			return c, nil
		}
		if !l.pause(wait) {
			raw.Close() //nolint:errcheck // nobody could do more
			return nil, net.ErrClosed
		}
	}
}

// pause waits until a place may be free, or reports that the listener is closed.
func (l *listener) pause(wait time.Duration) bool {
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-l.book.freed:
	case <-t.C:
	case <-l.done:
		return false
	}
	return true
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.once.Do(func() { close(l.done) })
	return l.Listener.Close()
}
