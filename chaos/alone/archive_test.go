//go:build chaos

package alone

import (
	"bufio"
	"crypto/tls"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// archiveBehaviour handles a request whose header has been read. It writes raw bytes, so it
// controls every detail of the response.
type archiveBehaviour func(*rawExchange)

type rawExchange struct {
	*http.Request
	conn net.Conn
	nth  int           // number of the request at this archive, starting at 1
	idle time.Duration // how long the connection was idle before the request
}

// drainBody reads the whole request body, first sending 100 Continue if the client expects it.
func (e *rawExchange) drainBody() {
	if e.Header.Get("Expect") != "" {
		e.Header.Del("Expect")
		e.write("HTTP/1.1 100 Continue\r\n\r\n")
	}
	_, _ = io.Copy(io.Discard, e.Body) // An error needs no handling here: serveConn gets it too and closes the connection.
}

func (e *rawExchange) write(text string) { _, _ = io.WriteString(e.conn, text) }

func (e *rawExchange) close() { _ = e.conn.Close() }

// respondWith returns an archive that reads each request and responds with text.
func respondWith(text string) archiveBehaviour {
	return func(x *rawExchange) {
		x.drainBody()
		x.write(text)
	}
}

// respondAndClose is like respondWith but closes the connection after the response.
func respondAndClose(text string) archiveBehaviour {
	return func(x *rawExchange) {
		respondWith(text)(x)
		x.close()
	}
}

// respondIf returns an archive that responds with text to the requests that match, and normally to
// all others. It does not wait for the body of a matching request that has an Expect header.
func respondIf(matches func(*rawExchange) bool, text string) archiveBehaviour {
	return func(x *rawExchange) {
		if !matches(x) {
			goodArchive(x)
			return
		}
		if x.Header.Get("Expect") == "" {
			x.drainBody()
		}
		x.write(text)
	}
}

// connectProxy returns an HTTP proxy that requires login ("user:password"). It adds header to its
// response to CONNECT. It ignores the requested target, and always connects to the address given as
// to.
func connectProxy(login, header, to string) archiveBehaviour {
	return func(x *rawExchange) {
		raw, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(x.Header.Get("Proxy-Authorization"), "Basic "))
		far, err := new(net.Dialer).DialContext(x.Context(), "tcp", to)
		if string(raw) != login || err != nil {
			x.write("HTTP/1.1 407 Proxy Authentication Required\r\nProxy-Authenticate: Basic realm=\"proxy\"\r\n" + emptyBody)
			return
		}
		x.write("HTTP/1.1 200 Connection established\r\n" + header + "\r\n")
		go func() {
			_, _ = io.Copy(far, x.conn)
			_ = far.Close()
		}()
		_, _ = io.Copy(x.conn, far)
		x.close()
	}
}

// startArchive starts an archive and returns its address, such as 127.0.0.1:1234.
func startArchive(t *testing.T, host string, b archiveBehaviour, conf *tls.Config) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", net.JoinHostPort(host, "0"))
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	address := l.Addr().String()
	if conf != nil {
		l = tls.NewListener(l, conf)
	}
	var requestCount atomic.Int64
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go serveConn(conn, &requestCount, b)
		}
	}()
	return address
}

func serveConn(conn net.Conn, requestCount *atomic.Int64, b archiveBehaviour) {
	defer func() { _ = conn.Close() }()
	in := bufio.NewReader(conn)
	for {
		since := time.Now()
		_, _ = in.Peek(1) // ReadRequest gets the same error
		idle := time.Since(since)
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		b(&rawExchange{Request: r, conn: conn, nth: int(requestCount.Add(1)), idle: idle})
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			return
		}
	}
}

// serveDNS starts two name servers. One never responds, and the other resolves every name to
// remoteAddr.
func serveDNS(t *testing.T) {
	t.Helper()
	for _, host := range []string{silentDNS, goodDNS} {
		conn, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", host+":53")
		must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		go func() {
			buf := make([]byte, 1500)
			for n, from, err := conn.ReadFrom(buf); err == nil; n, from, err = conn.ReadFrom(buf) {
				var m dnsmessage.Message
				if host == silentDNS || m.Unpack(buf[:n]) != nil {
					continue
				}
				m.Response, m.RecursionAvailable, m.Additionals = true, true, nil
				if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
					a := dnsmessage.AResource{A: [4]byte(net.ParseIP(remoteAddr).To4())}
					m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &a}}
				}
				raw, _ := m.Pack() // the message has just been unpacked, so it is valid
				_, _ = conn.WriteTo(raw, from)
			}
		}()
	}
}
