package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"time"

	"golang.org/x/net/proxy"

	"orthanc-oauth/internal/app/problem"
)

const (
	// idleConnTimeout is how long a connection waits for the next request of a burst. That is less
	// than any server's patience, and a dead path, or an old address, has no time to matter.
	idleConnTimeout = time.Second
	// connRecycleInterval is how often the connections of a busy server are made anew: its name may
	// lead elsewhere.
	connRecycleInterval = 15 * time.Second
)

// archiveDialer makes the connections to one archive. net/http would speak with proxies and TLS
// itself, but then nothing can stand between TLS and its parser of answers: see tolerant.
type archiveDialer struct {
	dialTCP          func(ctx context.Context, network, addr string) (net.Conn, error) // by TCP
	selectProxy      func(*http.Request) (*url.URL, error)
	tls              *tls.Config
	handshakeTimeout time.Duration // of a tunnel through a proxy, and of TLS
	pool             *bufferPool
}

// forwardingProxy returns the proxy that is sent whole requests: an HTTP proxy, for what goes to
// the archive in the clear. To all others there are tunnels.
func (w *archiveDialer) forwardingProxy(req *http.Request) (*url.URL, error) {
	p, err := w.selectProxy(req)
	if p == nil || err != nil || req.URL.Scheme == "http" && !isSOCKS(p) {
		return p, err
	}
	return nil, nil
}

func isSOCKS(p *url.URL) bool { return p.Scheme == "socks5" || p.Scheme == "socks5h" }

// dialPlain connects to an archive, or to a proxy that forwards requests to it.
func (w *archiveDialer) dialPlain(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := w.dialDirectOrTunnel(ctx, "http", network, addr)
	if err != nil {
		return nil, err
	}
	return newLenientConn(conn, w.pool), nil
}

// dialTLS does so with TLS.
func (w *archiveDialer) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := w.dialDirectOrTunnel(ctx, "https", network, addr)
	if err != nil {
		return nil, err
	}
	if conn, err = w.handshakeTLS(ctx, conn, addr); err != nil {
		return nil, err
	}
	return newLenientConn(conn, w.pool), nil
}

// dialDirectOrTunnel connects to addr, through a proxy if one is to be used that does not forward.
func (w *archiveDialer) dialDirectOrTunnel(ctx context.Context, scheme, network, addr string) (net.Conn, error) {
	// The context carries the route that was chosen for the request.
	p, err := w.selectProxy((&http.Request{URL: &url.URL{Scheme: scheme, Host: addr}}).WithContext(ctx))
	switch {
	case err != nil:
		return nil, err
	case p == nil, p.Host == addr, scheme == "http" && !isSOCKS(p):
		return w.dialTCP(ctx, network, addr)
	}
	conn, err := w.dialTCP(ctx, network, p.Host)
	if err == nil && p.Scheme == "https" {
		conn, err = w.handshakeTLS(ctx, conn, p.Host)
	}
	if err == nil {
		err = w.openTunnel(ctx, conn, p, addr)
	}
	if err != nil {
		return nil, &net.OpError{Op: "proxyconnect", Net: network, Err: err}
	}
	return conn, nil
}

// openTunnel has a proxy connect to addr. It closes a connection on which that fails.
func (w *archiveDialer) openTunnel(ctx context.Context, conn net.Conn, p *url.URL, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, w.handshakeTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })() //nolint:errcheck // nobody could do more
	open := w.openHTTPTunnel
	if isSOCKS(p) {
		open = w.openSOCKSTunnel
	}
	err := open(ctx, conn, p, addr)
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	if err != nil {
		conn.Close() //nolint:errcheck // it is of no use
	}
	return err
}

// openSOCKSTunnel asks a SOCKS proxy (RFC 1928), which looks the name up.
func (*archiveDialer) openSOCKSTunnel(ctx context.Context, conn net.Conn, p *url.URL, addr string) error {
	var auth *proxy.Auth
	if p.User != nil {
		password, _ := p.User.Password()
		auth = &proxy.Auth{User: p.User.Username(), Password: password}
	}
	d, err := proxy.SOCKS5("tcp", p.Host, auth, nil)
	if dialer, ok := d.(interface {
		DialWithConn(ctx context.Context, c net.Conn, network, addr string) (net.Addr, error)
	}); ok {
		_, err = dialer.DialWithConn(ctx, conn, "tcp", addr)
	}
	return err
}

// openHTTPTunnel asks an HTTP proxy (RFC 9110, 9.3.6).
func (w *archiveDialer) openHTTPTunnel(ctx context.Context, conn net.Conn, p *url.URL, addr string) error {
	req := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: addr}, Host: addr, Header: http.Header{}}
	if p.User != nil {
		password, _ := p.User.Password()
		req.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(p.User.Username()+":"+password)))
	}
	if err := req.Write(conn); err != nil {
		return err
	}
	// The archive says nothing before it is spoken to, so nothing of it is in the buffer.
	reader := bufio.NewReader(io.LimitReader(newLenientConn(conn, w.pool), maxHeaderBytes))
	resp, err := http.ReadResponse(reader, req) //nolint:bodyclose // a tunnel's answer has none
	if err != nil || resp.StatusCode/100 == 2 {
		return err
	}
	return checkConnectResponse(ctx, p, req, resp)
}

// checkConnectResponse refuses what a proxy refuses, in words of ours: net/http shows the
// proxy's, which may repeat its password.
func checkConnectResponse(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
	f := &problem.Trouble{Code: problem.CodeConnection, Half: problem.Archive, Result: "unreachable", Message: fmt.Sprintf("the HTTP proxy answered CONNECT with status %d", resp.StatusCode)}
	switch resp.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusProxyAuthRequired:
		f.Do = []string{"check the user and the password in Orthanc's HttpProxy"}
	default:
		f.Do = []string{"allow this host to reach the server through the proxy, or add the server to no_proxy"}
	}
	return f
}

// handshakeTLS begins TLS with the host of addr.
func (w *archiveDialer) handshakeTLS(ctx context.Context, conn net.Conn, addr string) (net.Conn, error) {
	settings := w.tls.Clone()
	settings.ServerName, _, _ = net.SplitHostPort(addr)
	secure := tls.Client(conn, settings)
	ctx, cancel := context.WithTimeout(ctx, w.handshakeTimeout)
	defer cancel()
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close() //nolint:errcheck // it is of no use
		if ctx.Err() != nil {
			err = fmt.Errorf("TLS handshake: %w", ctx.Err())
		}
		return nil, err
	}
	return secure, nil
}

// recycleConnections ends the kept connections of a busy server now and then.
func (u *upstream) recycleConnections() {
	last, now := u.connsRecycledAt.Load(), time.Now().UnixNano()
	if now-last >= int64(connRecycleInterval) && u.connsRecycledAt.CompareAndSwap(last, now) {
		closeIdleConns(u.Transport)
	}
}

// gotConn notes which connection an attempt gets.
func (x *upstreamRequest) gotConn(info httptrace.GotConnInfo) {
	x.conn = info.Conn
	for conn := info.Conn; conn != nil; {
		switch c := conn.(type) {
		case *lenientConn:
			c.expectsHeader.Store(true)
		case *lingeringConn:
			c.isUpload.Store(x.body != nil)
		}
		wrapper, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		conn = wrapper.NetConn()
	}
}
