package redistest

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// Proxy is a TCP proxy that injects network faults. Such faults cannot be simulated by sending
// signals to the server's process. Proxy provides the few features of toxiproxy that the tests
// need.
type Proxy struct {
	Addr string // host:port

	target   string
	listener net.Listener
	wg       sync.WaitGroup

	mu            sync.Mutex
	delay         time.Duration
	dropResponses bool
	cut           bool
	conns         map[net.Conn]bool
}

// StartProxy starts a proxy in front of the server at target, which is host:port. The proxy stops
// when the test ends.
func StartProxy(t testing.TB, target string) *Proxy {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{Addr: l.Addr().String(), target: target, listener: l, conns: make(map[net.Conn]bool)}
	p.wg.Go(p.acceptLoop)
	t.Cleanup(func() {
		_ = l.Close()
		p.Cut()
		p.wg.Wait()
	})
	return p
}

// Delay delays every response from the server by d.
func (p *Proxy) Delay(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = d
}

// DropResponses discards all responses from the server while on is true. Connections stay open, as
// they do behind a firewall that drops packets.
func (p *Proxy) DropResponses(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropResponses = on
}

// Cut closes all connections, and from then on closes every new connection immediately.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut = true
	p.closeAllConnsLocked()
}

// Break closes the current connections. New connections work normally.
func (p *Proxy) Break() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeAllConnsLocked()
}

func (p *Proxy) closeAllConnsLocked() {
	for c := range p.conns {
		_ = c.Close()
	}
}

// trackConn registers a connection and returns true. After Cut, it closes the connection and
// returns false.
func (p *Proxy) trackConn(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cut {
		_ = c.Close()
		return false
	}
	p.conns[c] = true
	return true
}

func (p *Proxy) closeConn(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
	_ = c.Close()
}

func (p *Proxy) acceptLoop() {
	for {
		c, err := p.listener.Accept()
		if err != nil {
			return
		}
		if p.trackConn(c) {
			p.wg.Go(func() { p.relay(c) })
		}
	}
}

func (p *Proxy) relay(client net.Conn) {
	defer p.closeConn(client)
	server, err := new(net.Dialer).DialContext(context.Background(), "tcp", p.target)
	if err != nil || !p.trackConn(server) {
		return
	}
	var up sync.WaitGroup
	up.Go(func() {
		_, _ = io.Copy(server, client)
		_ = server.Close()
	})
	p.forwardResponses(client, server)
	_ = client.Close()
	p.closeConn(server)
	up.Wait()
}

// forwardResponses copies from the server to the client, and applies the configured faults.
func (p *Proxy) forwardResponses(client io.Writer, server io.Reader) {
	chunk := make([]byte, 64<<10)
	for {
		n, err := server.Read(chunk)
		if err != nil {
			return
		}
		p.mu.Lock()
		delay, mute := p.delay, p.dropResponses
		p.mu.Unlock()
		if mute {
			continue
		}
		<-time.After(delay)
		if _, err := client.Write(chunk[:n]); err != nil {
			return
		}
	}
}
