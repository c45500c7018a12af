package provider

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"orthanc-oauth/internal/testkit/memnet"
)

// This file has the helpers with which tests break the connection to a provider. All but
// simulatedEndpoint use real sockets on loopback.

// startListener serves each connection with f, which may close it, and returns the address.
func startListener(t *testing.T, f func(net.Conn)) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	conns, done := make(chan net.Conn, 16), make(chan struct{})
	go func() {
		defer close(done)
		defer close(conns)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			conns <- conn
			go f(conn)
		}
	}()
	t.Cleanup(func() {
		l.Close()
		<-done
		for conn := range conns {
			conn.Close()
		}
	})
	return l.Addr().String()
}

// resetAfterRead reads the first bytes and then resets the connection.
func resetAfterRead(conn net.Conn) {
	conn.Read(make([]byte, 4096))
	conn.(*net.TCPConn).SetLinger(0)
	conn.Close()
}

// closeAfterRead reads the first bytes and then closes the connection.
func closeAfterRead(conn net.Conn) {
	conn.Read(make([]byte, 4096))
	conn.Close()
}

// readForever reads everything and never responds.
func readForever(conn net.Conn) { io.Copy(io.Discard, conn) }

// closedPort returns an address on which nothing listens.
func closedPort(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// connectProxy starts an HTTP proxy that lets f handle each CONNECT, and returns the function that
// selects it.
func connectProxy(t *testing.T, f func(conn net.Conn, target string)) func(*http.Request) (*url.URL, error) {
	t.Helper()
	addr := startListener(t, func(conn net.Conn) {
		req, err := http.ReadRequest(bufio.NewReader(conn))
		if err == nil {
			f(conn, req.Host)
		}
	})
	return http.ProxyURL(&url.URL{Scheme: "http", Host: addr, User: url.UserPassword("svc", "proxy-canary-password")})
}

// replyWithStatus responds with the given status line and a short HTML body.
func replyWithStatus(status string) func(net.Conn, string) {
	return func(conn net.Conn, _ string) {
		io.WriteString(conn, "HTTP/1.1 "+status+"\r\nContent-Type: text/html\r\nContent-Length: 6\r\n\r\n<html>")
		conn.Close()
	}
}

// tunnelToTarget accepts a CONNECT and relays the connection to its target.
func tunnelToTarget(conn net.Conn, target string) {
	defer conn.Close()
	out, err := new(net.Dialer).Dial("tcp", target)
	if err != nil {
		return
	}
	defer out.Close()
	io.WriteString(conn, "HTTP/1.1 200 OK\r\n\r\n")
	go io.Copy(out, conn)
	io.Copy(conn, out)
}

// newFailingResolver returns a resolver whose server responds with NXDOMAIN or, if answer is false,
// not at all.
func newFailingResolver(t *testing.T, answer bool) *net.Resolver {
	t.Helper()
	server, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	go func() {
		buf := make([]byte, 1500)
		for {
			n, from, err := server.ReadFrom(buf)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(buf[:n]) != nil || !answer {
				continue
			}
			m.Response, m.RCode, m.Additionals = true, dnsmessage.RCodeNameError, nil
			if reply, err := m.Pack(); err == nil {
				server.WriteTo(reply, from)
			}
		}
	}()
	// An abandoned DNS query keeps running until its connection is closed.
	ended, end := context.WithCancel(context.Background())
	t.Cleanup(end)
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "udp", server.LocalAddr().String())
		if err == nil {
			context.AfterFunc(ended, func() { conn.Close() })
		}
		return conn, err
	}}
}

// testTarget is a token endpoint, working or not, with the transport that leads to it.
type testTarget struct {
	url       string
	transport *http.Transport
	timeout   time.Duration
	requests  func() int // number of token requests received; nil if none can arrive
}

// tlsTarget returns a function that starts a token endpoint with TLS.
func tlsTarget(h http.HandlerFunc) func(*testing.T) testTarget {
	return func(t *testing.T) testTarget { return tlsEndpoint(t, h, func(*tls.Config) {}) }
}

func tlsEndpoint(t *testing.T, h http.HandlerFunc, change func(*tls.Config)) testTarget {
	t.Helper()
	return serveTLS(t, httptest.NewUnstartedServer(nil), h, change)
}

// simulatedEndpoint is like tlsEndpoint, but works inside a synctest bubble.
func simulatedEndpoint(t *testing.T, h http.HandlerFunc) testTarget {
	t.Helper()
	host := memnet.New(1).Host("10.0.0.1")
	addr := netip.AddrPortFrom(host.Addr(), 443)
	listener, err := host.Listen(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	p := serveTLS(t, &httptest.Server{Listener: listener, Config: new(http.Server)}, h, func(*tls.Config) {})
	p.url = httpsTokenURL("example.com") // The certificate of package httptest has this name.
	p.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) { return host.Dial(ctx, addr) }
	return p
}

func serveTLS(t *testing.T, srv *httptest.Server, h http.HandlerFunc, change func(*tls.Config)) testTarget {
	t.Helper()
	var n atomic.Int32
	srv.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.Add(1)
		r.ParseForm()
		h(w, r)
	})
	srv.Config.ErrorLog = log.New(io.Discard, "", 0)
	srv.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	change(srv.TLS)
	srv.StartTLS()
	t.Cleanup(func() {
		srv.CloseClientConnections()
		srv.Close()
	})
	return testTarget{
		url:       srv.URL + "/token",
		transport: srv.Client().Transport.(*http.Transport).Clone(),
		requests:  func() int { return int(n.Load()) },
	}
}

// newClient returns a client for the target.
func (tt testTarget) newClient(t *testing.T, style AuthStyle) *ClientCredentials {
	t.Helper()
	if tt.transport == nil {
		tt.transport = &http.Transport{}
	}
	t.Cleanup(tt.transport.CloseIdleConnections)
	return newTestClient(t, Config{TokenEndpoint: tt.url, AuthStyle: style, Transport: tt.transport, Timeout: tt.timeout})
}

// respondWith returns a handler that sends a status, a content type and a body.
func respondWith(status int, contentType, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

func withRetryAfter(seconds string, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", seconds)
		h(w, r)
	}
}

// hijackWith returns a handler that passes the raw connection to f after the request has been read.
func hijackWith(f func(net.Conn)) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		f(conn)
		conn.Close()
	}
}

// drippingHandler sends a header and then one byte at a time until the client disconnects.
func drippingHandler(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(status)
		for r.Context().Err() == nil {
			io.WriteString(w, " ")
			http.NewResponseController(w).Flush()
			select {
			case <-r.Context().Done():
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
}

// silentHandler never responds, and does not return even when its client disconnects. Returning
// would send a 200. The client could still receive that, because a TLS client announces its close
// before the connection really ends.
func silentHandler(_ http.ResponseWriter, r *http.Request) {
	<-r.Context().Done()
	panic(http.ErrAbortHandler)
}

const (
	htmlPage = "<!doctype html><html><head><title>Blocked</title></head><body>page-canary</body></html>"
	htmlType = "text/html; charset=utf-8"
	jsonType = "application/json"
)

func httpsTokenURL(addr string) string { return "https://" + addr + "/token" }

func viaProxy(proxy func(*http.Request) (*url.URL, error), p testTarget) testTarget {
	p.transport.Proxy = proxy
	// Use a name, because the loopback address is not proxied by default.
	p.url = strings.Replace(p.url, "127.0.0.1", "localhost", 1)
	return p
}
