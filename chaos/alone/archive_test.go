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

// archiveBehaviour is what an archive does with a request whose header has been read. It writes
// its answer byte by byte as it is to be.
type archiveBehaviour func(*rawExchange)

type rawExchange struct {
	*http.Request
	conn net.Conn
	nth  int           // among the requests to this archive, from 1
	idle time.Duration // how long the connection was unused before
}

// drainBody reads the request's body to its end.
func (x *rawExchange) drainBody() {
	if x.Header.Get("Expect") != "" {
		x.Header.Del("Expect")
		x.write("HTTP/1.1 100 Continue\r\n\r\n")
	}
	_, _ = io.Copy(io.Discard, x.Body) // serve sees the error as well
}

func (x *rawExchange) write(text string) { _, _ = io.WriteString(x.conn, text) }

func (x *rawExchange) close() { _ = x.conn.Close() }

// respondWith is an archive that reads each request and then says this.
func respondWith(text string) archiveBehaviour {
	return func(x *rawExchange) {
		x.drainBody()
		x.write(text)
	}
}

// respondAndClose is answers, and the connection ends with the answer.
func respondAndClose(text string) archiveBehaviour {
	return func(x *rawExchange) {
		respondWith(text)(x)
		x.close()
	}
}

// respondIf is a good archive that says something else to some requests, without a wait for the
// bodies of those that ask first.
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

// connectProxy is a proxy that wants this user and password. It answers CONNECT with this header
// and leads to an address whatever it was asked for.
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
		_, _ = in.Peek(1) // ReadRequest has the same error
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

// serveDNS starts the name servers. The good one says that every name is remote's.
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
				raw, _ := m.Pack() // what was unpacked
				_, _ = conn.WriteTo(raw, from)
			}
		}()
	}
}
