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
	// keepFor is how long a connection waits for the next request of a burst. That is less
	// than any server's patience, and a dead path, or an old address, has no time to matter.
	keepFor = time.Second
	// renewEvery is how often the connections of a busy server are made anew: its name may
	// lead elsewhere.
	renewEvery = 15 * time.Second
)

// way makes the connections to one archive. net/http would speak with proxies and TLS
// itself, but then nothing can stand between TLS and its parser of answers: see tolerant.
type way struct {
	reach  func(ctx context.Context, network, addr string) (net.Conn, error) // by TCP
	choose func(*http.Request) (*url.URL, error)
	tls    *tls.Config
	limit  time.Duration // of a tunnel through a proxy, and of TLS
	pool   *bufferPool
}

// forwarder returns the proxy that is sent whole requests: an HTTP proxy, for what goes to
// the archive in the clear. To all others there are tunnels.
func (w *way) forwarder(req *http.Request) (*url.URL, error) {
	p, err := w.choose(req)
	if p == nil || err != nil || req.URL.Scheme == "http" && !isSOCKS(p) {
		return p, err
	}
	return nil, nil
}

func isSOCKS(p *url.URL) bool { return p.Scheme == "socks5" || p.Scheme == "socks5h" }

// plain connects to an archive, or to a proxy that forwards requests to it.
func (w *way) plain(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := w.tunnel(ctx, "http", network, addr)
	if err != nil {
		return nil, err
	}
	return newTolerant(conn, w.pool), nil
}

// secure does so with TLS.
func (w *way) secure(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := w.tunnel(ctx, "https", network, addr)
	if err != nil {
		return nil, err
	}
	if conn, err = w.shake(ctx, conn, addr); err != nil {
		return nil, err
	}
	return newTolerant(conn, w.pool), nil
}

// tunnel connects to addr, through a proxy if one is to be used that does not forward.
func (w *way) tunnel(ctx context.Context, scheme, network, addr string) (net.Conn, error) {
	// The context carries the route that was chosen for the request.
	p, err := w.choose((&http.Request{URL: &url.URL{Scheme: scheme, Host: addr}}).WithContext(ctx))
	switch {
	case err != nil:
		return nil, err
	case p == nil, p.Host == addr, scheme == "http" && !isSOCKS(p):
		return w.reach(ctx, network, addr)
	}
	conn, err := w.reach(ctx, network, p.Host)
	if err == nil && p.Scheme == "https" {
		conn, err = w.shake(ctx, conn, p.Host)
	}
	if err == nil {
		err = w.ask(ctx, conn, p, addr)
	}
	if err != nil {
		return nil, &net.OpError{Op: "proxyconnect", Net: network, Err: err}
	}
	return conn, nil
}

// ask has a proxy connect to addr. It closes a connection on which that fails.
func (w *way) ask(ctx context.Context, conn net.Conn, p *url.URL, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, w.limit)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })() //nolint:errcheck // nobody could do more
	by := w.connect
	if isSOCKS(p) {
		by = w.socks
	}
	err := by(ctx, conn, p, addr)
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	if err != nil {
		conn.Close() //nolint:errcheck // it is of no use
	}
	return err
}

// socks asks a SOCKS proxy (RFC 1928), which looks the name up.
func (*way) socks(ctx context.Context, conn net.Conn, p *url.URL, addr string) error {
	var auth *proxy.Auth
	if p.User != nil {
		password, _ := p.User.Password()
		auth = &proxy.Auth{User: p.User.Username(), Password: password}
	}
	d, err := proxy.SOCKS5("tcp", p.Host, auth, nil)
	if by, ok := d.(interface {
		DialWithConn(ctx context.Context, c net.Conn, network, addr string) (net.Addr, error)
	}); ok {
		_, err = by.DialWithConn(ctx, conn, "tcp", addr)
	}
	return err
}

// connect asks an HTTP proxy (RFC 9110, 9.3.6).
func (w *way) connect(ctx context.Context, conn net.Conn, p *url.URL, addr string) error {
	req := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: addr}, Host: addr, Header: http.Header{}}
	if p.User != nil {
		password, _ := p.User.Password()
		req.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(p.User.Username()+":"+password)))
	}
	if err := req.Write(conn); err != nil {
		return err
	}
	// The archive says nothing before it is spoken to, so nothing of it is in the buffer.
	answer := bufio.NewReader(io.LimitReader(newTolerant(conn, w.pool), maxHeader))
	resp, err := http.ReadResponse(answer, req) //nolint:bodyclose // a tunnel's answer has none
	if err != nil || resp.StatusCode/100 == 2 {
		return err
	}
	return connected(ctx, p, req, resp)
}

// connected refuses what a proxy refuses, in words of ours: net/http shows the
// proxy's, which may repeat its password.
func connected(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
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

// shake begins TLS with the host of addr.
func (w *way) shake(ctx context.Context, conn net.Conn, addr string) (net.Conn, error) {
	settings := w.tls.Clone()
	settings.ServerName, _, _ = net.SplitHostPort(addr)
	secure := tls.Client(conn, settings)
	ctx, cancel := context.WithTimeout(ctx, w.limit)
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

// renew ends the kept connections of a busy server now and then.
func (u *upstream) renew() {
	last, now := u.renewed.Load(), time.Now().UnixNano()
	if now-last >= int64(renewEvery) && u.renewed.CompareAndSwap(last, now) {
		closeIdle(u.Transport)
	}
}

// gotConn notes which connection an attempt gets.
func (x *exchange) gotConn(info httptrace.GotConnInfo) {
	x.conn = info.Conn
	for conn := info.Conn; conn != nil; {
		switch c := conn.(type) {
		case *tolerant:
			c.due.Store(true)
		case *lingerer:
			c.upload.Store(x.body != nil)
		}
		below, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		conn = below.NetConn()
	}
}
