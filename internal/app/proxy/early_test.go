package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/memnet"
)

// starved is a connection whose reader gets its turn late, as on a busy machine.
type starved struct{ net.Conn }

func (s starved) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if n > 0 {
		time.Sleep(time.Second) // of the bubble's time
	}
	return n, err
}

// hasty answers at the header and closes the connection with most of the upload unread,
// so that writing fails. It takes uploads with the second token.
func hasty(t *testing.T, answer string) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Authorization") == "Bearer token-2" {
			size(w, req)
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack()
		must(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, answer)
		must(t, err)
	}
}

// inHastyBubble runs f with a proxy that is starved, and a hasty archive.
func inHastyBubble(t *testing.T, secure bool, answer string, f func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		on := place{host: memnet.New(1).Host("10.0.0.1")}
		r := newRigOn(t, on, status(http.StatusTeapot), nil)
		t.Cleanup(func() { time.Sleep(time.Minute) }) // readers end late as well
		archive := httptest.NewUnstartedServer(hasty(t, answer))
		must(t, archive.Listener.Close())
		var err error
		archive.Listener, err = on.host.Listen(t.Context(), netip.AddrPortFrom(on.host.Addr(), 0))
		must(t, err)
		if secure {
			archive.StartTLS()
		} else {
			archive.Start()
		}
		t.Cleanup(archive.Close)
		transport, err := NewTransport(TransportConfig{SkipVerify: true, dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := on.host.Dial(ctx, netip.MustParseAddrPort(addr))
			return starved{conn}, err
		}})
		must(t, err)
		base, err := url.Parse(archive.URL)
		must(t, err)
		must(t, r.proxy.SetUpstreams([]Upstream{{Name: "pacs", URL: base, Source: r.source, Transport: transport}}))
		f(t, r)
	})
}

// testing.md, 33c.
func TestEarly_RefusalIsReadHoweverLateAndTheUploadSentAgain(t *testing.T) {
	for _, secure := range []bool{false, true} {
		inHastyBubble(t, secure, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n", func(t *testing.T, r *rig) {
			const n = 1 << 20
			body := newPattern(n)
			resp, got := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
			want(t, "status", resp.StatusCode, http.StatusOK)
			want(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
		})
	}
}

func TestEarly_AnswerArrivesWhole(t *testing.T) {
	text := strings.Repeat("too much. ", 2000)
	for _, secure := range []bool{false, true} {
		for _, code := range []int{http.StatusRequestEntityTooLarge, http.StatusServiceUnavailable} {
			answer := fmt.Sprintf("HTTP/1.1 %d Not Now\r\nRetry-After: 7\r\nContent-Length: %d\r\n\r\n%s", code, len(text), text)
			inHastyBubble(t, secure, answer, func(t *testing.T, r *rig) {
				resp, got := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(4<<20))))
				want(t, "status", resp.StatusCode, code)
				want(t, "Retry-After", resp.Header.Get("Retry-After"), "7")
				want(t, "text", got, text)
			})
		}
	}
}

// A first 413 may be about a question that was not asked; see exchange.otherwise. Too much
// of this upload has gone by to ask it.
func TestEarly_AnswerThatGoesOnWithTheUploadArrivesWhole(t *testing.T) {
	r := newRig(t, func(w http.ResponseWriter, req *http.Request) {
		io.CopyN(io.Discard, req.Body, 12<<20) // the answer tells
		control := http.NewResponseController(w)
		must(t, control.EnableFullDuplex())
		w.WriteHeader(http.StatusRequestEntityTooLarge)
		io.WriteString(w, "too ")
		must(t, control.Flush())
		io.Copy(io.Discard, req.Body)
		io.WriteString(w, "much")
	})
	resp, text := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(large))))
	want(t, "status", resp.StatusCode, http.StatusRequestEntityTooLarge)
	want(t, "text", text, "too much")
}

// Nobody reads any more when TLS says farewell, and net/http holds locks.
func TestEarly_FarewellThatFailsTakesNoTime(t *testing.T) {
	archive, _ := tlsRemote(t)
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		l := newLingerer(near)
		l.upload.Store(true)
		conn := tls.Client(l, &tls.Config{InsecureSkipVerify: true})
		go func() {
			defer far.Close()
			remote := tls.Server(far, &tls.Config{Certificates: archive.TLS.Certificates, SessionTicketsDisabled: true})
			if err := remote.HandshakeContext(t.Context()); err != nil {
				t.Error(err)
			}
		}()
		must(t, conn.HandshakeContext(t.Context()))
		synctest.Wait()
		start := time.Now()
		if err := conn.Close(); err == nil {
			t.Error("the farewell did not fail")
		}
		want(t, "took", time.Since(start), 0)
	})
}
