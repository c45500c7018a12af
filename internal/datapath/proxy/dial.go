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
	"sync"
	"time"

	"golang.org/x/net/proxy"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/netx/tcpwatch"
)

const (
	// idleConnTimeout is how long an idle connection is kept for the next request of a burst. An upload
	// fails if the archive closes its connection just then, and the shortest common keep-alive timeout is
	// Orthanc's 1 s. This timeout is shorter than that by a round trip of 300 ms. It is also too short for
	// a dead network path or an outdated address to matter.
	// Keeping connections for minutes would save a TLS handshake per study, but the proxy would have to
	// know when each archive closes them and where its name points now.
	idleConnTimeout = 700 * time.Millisecond
	// connRecycleInterval is how often the idle connections to a heavily used archive are closed,
	// so that a change in DNS takes effect.
	connRecycleInterval = 15 * time.Second
)

// archiveDialer opens the connections to one archive. It handles proxy tunnels and TLS itself,
// because otherwise lenientConn could not sit between TLS and the response parser of net/http.
type archiveDialer struct {
	dialTCP          func(ctx context.Context, network, addr string) (net.Conn, error)
	selectProxy      func(*http.Request) (*url.URL, error)
	tls              *tls.Config
	handshakeTimeout time.Duration // the limit for opening a tunnel, and for each TLS handshake
	pool             *bufferPool
	recordBuffers    *sync.Pool // see recordBuffer
}

// forwardingProxy is the Proxy function of the transport. It returns a proxy only if that proxy
// forwards whole requests, as an HTTP proxy does for an http URL. In all other cases the dialer
// opens a tunnel.
func (d *archiveDialer) forwardingProxy(req *http.Request) (*url.URL, error) {
	p, err := d.selectProxy(req)
	if p == nil || err != nil || req.URL.Scheme == "http" && !isSOCKS(p) {
		return p, err
	}
	return nil, nil
}

func isSOCKS(p *url.URL) bool { return p.Scheme == "socks5" || p.Scheme == "socks5h" }

// dialPlain connects without TLS to an archive, or to a proxy that forwards requests to it.
func (d *archiveDialer) dialPlain(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := d.dialDirectOrTunnel(ctx, "http", network, addr)
	if err != nil {
		return nil, err
	}
	return newLenientConn(&batchingConn{Conn: conn}, d.pool), nil
}

// dialTLS is like dialPlain, but adds TLS.
func (d *archiveDialer) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := d.dialDirectOrTunnel(ctx, "https", network, addr)
	if err != nil {
		return nil, err
	}
	records := &recordBuffer{Conn: conn, pool: d.recordBuffers}
	if conn, err = d.handshakeTLS(ctx, records, addr); err != nil {
		return nil, err
	}
	if d.tls.Renegotiation == tls.RenegotiateNever { // See batchingConn.
		conn = &batchingConn{Conn: conn, records: records}
	}
	return newLenientConn(conn, d.pool), nil
}

// dialDirectOrTunnel connects to addr, through a tunnel if the selected proxy needs one.
func (d *archiveDialer) dialDirectOrTunnel(ctx context.Context, scheme, network, addr string) (net.Conn, error) {
	// The context carries the route that was chosen for the request.
	p, err := d.selectProxy((&http.Request{URL: &url.URL{Scheme: scheme, Host: addr}}).WithContext(ctx))
	switch {
	case err != nil:
		return nil, err
	case p == nil, p.Host == addr, scheme == "http" && !isSOCKS(p):
		return d.dialTCP(ctx, network, addr)
	}
	conn, err := d.dialTCP(ctx, network, p.Host)
	if err == nil && p.Scheme == "https" {
		conn, err = d.handshakeTLS(ctx, conn, p.Host)
	}
	if err == nil {
		err = d.openTunnel(ctx, conn, p, addr)
	}
	if err != nil {
		return nil, &net.OpError{Op: "proxyconnect", Net: network, Err: err}
	}
	return conn, nil
}

// openTunnel asks the proxy on conn to connect to addr. It closes conn if that fails.
func (d *archiveDialer) openTunnel(ctx context.Context, conn net.Conn, p *url.URL, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, d.handshakeTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })() //nolint:errcheck // only interrupts the handshake
	open := d.openHTTPTunnel
	if isSOCKS(p) {
		open = d.openSOCKSTunnel
	}
	err := open(ctx, conn, p, addr)
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	if err != nil {
		conn.Close() //nolint:errcheck // the connection has already failed
	}
	return err
}

// openSOCKSTunnel performs the SOCKS5 handshake (RFC 1928). The proxy resolves the host name.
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

// openHTTPTunnel sends CONNECT to an HTTP proxy (RFC 9110, 9.3.6).
func (d *archiveDialer) openHTTPTunnel(ctx context.Context, conn net.Conn, p *url.URL, addr string) error {
	req := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: addr}, Host: addr, Header: http.Header{}}
	if p.User != nil {
		password, _ := p.User.Password()
		req.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(p.User.Username()+":"+password)))
	}
	if err := req.Write(conn); err != nil {
		return err
	}
	// The archive sends nothing before the client does, so this buffer cannot swallow any of its
	// bytes.
	reader := bufio.NewReader(io.LimitReader(newLenientConn(conn, d.pool), maxHeaderBytes))
	resp, err := http.ReadResponse(reader, req) //nolint:bodyclose // the response to CONNECT has no body
	if err != nil || resp.StatusCode/100 == 2 {
		return err
	}
	return checkConnectResponse(ctx, p, req, resp)
}

// checkConnectResponse returns a problem unless the proxy has responded to CONNECT with 200. The
// error of net/http would quote the proxy's reason phrase, which may repeat the proxy password.
func checkConnectResponse(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	f := &problem.Problem{Code: problem.CodeConnection, Side: problem.SideArchive, Result: problem.ResultUnreachable, Message: fmt.Sprintf("the HTTP proxy responded to CONNECT with status %d", resp.StatusCode)}
	f.SetCause(netutil.ProxyRefusalHint(resp.StatusCode, netutil.ParseProxyAuth(resp.Header), "archive", "Url"))
	return f
}

// handshakeTLS starts TLS on conn with the host of addr as server name. It closes conn if that
// fails.
func (d *archiveDialer) handshakeTLS(ctx context.Context, conn net.Conn, addr string) (net.Conn, error) {
	settings := d.tls.Clone()
	settings.ServerName, _, _ = net.SplitHostPort(addr)
	secure := tls.Client(conn, settings)
	ctx, cancel := context.WithTimeout(ctx, d.handshakeTimeout)
	defer cancel()
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close() //nolint:errcheck // the connection has already failed
		if ctx.Err() != nil {
			err = fmt.Errorf("%w: %w", errHandshake, ctx.Err())
		}
		return nil, err
	}
	return secure, nil
}

// recycleConnections closes the archive's idle connections, at most once in connRecycleInterval.
func (u *upstream) recycleConnections() {
	last, now := u.connsRecycledAt.Load(), time.Now().UnixNano()
	if now-last >= int64(connRecycleInterval) && u.connsRecycledAt.CompareAndSwap(last, now) {
		closeIdleConns(u.Transport)
	}
}

// gotConn records the connection of an attempt, and prepares the connection's wrappers for the new
// request.
func (u *upstreamRequest) gotConn(info httptrace.GotConnInfo) {
	u.conn = info.Conn
	u.transfer.connectedAt = time.Now()
	for conn := info.Conn; conn != nil; {
		switch c := conn.(type) {
		case *lenientConn:
			c.expectsHeader.Store(true)
		case *lingeringConn:
			c.isUpload.Store(u.body != nil)
		case *tcpwatch.Conn:
			c.BeginRequest(u.body != nil)
		}
		wrapper, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		conn = wrapper.NetConn()
	}
}
