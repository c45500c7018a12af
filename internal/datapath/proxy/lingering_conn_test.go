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

// slowReadConn is a connection whose reader is scheduled late, as on a busy machine.
type slowReadConn struct{ net.Conn }

func (s slowReadConn) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if n > 0 {
		time.Sleep(time.Second) // virtual time
	}
	return n, err
}

// respondEarlyAndClose responds after the request header and closes the connection with most of the
// upload unread, so that the proxy's writes fail. It accepts uploads with the second token.
func respondEarlyAndClose(t *testing.T, answer string) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Authorization") == "Bearer token-2" {
			echoSizeAndChecksum(w, req)
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack()
		must(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, answer)
		must(t, err)
	}
}

// withEarlyClosingArchive runs f in virtual time, with a proxy that reads through slowReadConn and
// an archive that uses respondEarlyAndClose.
func withEarlyClosingArchive(t *testing.T, secure bool, answer string, f func(t *testing.T, r *proxyFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		env := fixtureEnv{host: memnet.New(1).Host("10.0.0.1")}
		r := newFixtureOn(t, env, respondWith(http.StatusTeapot), nil)
		t.Cleanup(func() { time.Sleep(time.Minute) }) // The slow readers also finish late.
		archive := httptest.NewUnstartedServer(respondEarlyAndClose(t, answer))
		must(t, archive.Listener.Close())
		var err error
		archive.Listener, err = env.host.Listen(t.Context(), netip.AddrPortFrom(env.host.Addr(), 0))
		must(t, err)
		if secure {
			archive.StartTLS()
		} else {
			archive.Start()
		}
		t.Cleanup(archive.Close)
		transport, err := NewTransport(TransportConfig{SkipVerify: true, dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := env.host.Dial(ctx, netip.MustParseAddrPort(addr))
			return slowReadConn{conn}, err
		}})
		must(t, err)
		base, err := url.Parse(archive.URL)
		must(t, err)
		must(t, r.proxy.SetUpstreams([]Upstream{{Name: "pacs", URL: base, Source: r.source, Transport: transport}}))
		f(t, r)
	})
}

// The 401 must win over the write error, however late it is read (chaos/faults.md, 33c).
func TestEarlyResponse_RejectionIsReadLateAndTheUploadIsReplayed(t *testing.T) {
	for _, secure := range []bool{false, true} {
		withEarlyClosingArchive(t, secure, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n", func(t *testing.T, r *proxyFixture) {
			const n = 1 << 20
			body := newPatternReader(n)
			resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
			wantEqual(t, "status", resp.StatusCode, http.StatusOK)
			wantEqual(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
		})
	}
}

func TestEarlyResponse_ArrivesComplete(t *testing.T) {
	text := strings.Repeat("too much. ", 2000)
	for _, secure := range []bool{false, true} {
		for _, code := range []int{http.StatusRequestEntityTooLarge, http.StatusServiceUnavailable} {
			answer := fmt.Sprintf("HTTP/1.1 %d Not Now\r\nRetry-After: 7\r\nContent-Length: %d\r\n\r\n%s", code, len(text), text)
			withEarlyClosingArchive(t, secure, answer, func(t *testing.T, r *proxyFixture) {
				resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(4<<20))))
				wantEqual(t, "status", resp.StatusCode, code)
				wantEqual(t, "Retry-After", resp.Header.Get("Retry-After"), "7")
				wantEqual(t, "text", got, text)
			})
		}
	}
}

// A first 413 can cause a retry with Expect; see shouldRetryWithOtherExpect. This upload is too far
// along for a retry, so the 413 is forwarded.
func TestEarlyResponse_ArrivesCompleteWhileTheUploadContinues(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		io.CopyN(io.Discard, req.Body, 12<<20) // The response reveals a failed read.
		control := http.NewResponseController(w)
		must(t, control.EnableFullDuplex())
		w.WriteHeader(http.StatusRequestEntityTooLarge)
		io.WriteString(w, "too ")
		must(t, control.Flush())
		io.Copy(io.Discard, req.Body)
		io.WriteString(w, "much")
	})
	resp, text := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(largeUploadSize))))
	wantEqual(t, "status", resp.StatusCode, http.StatusRequestEntityTooLarge)
	wantEqual(t, "text", text, "too much")
}

// When TLS sends close_notify, no response is read any more and net/http holds locks, so a failed
// write must return at once.
func TestEarlyResponse_FailedTLSCloseNotifyDoesNotLinger(t *testing.T) {
	archive, _ := newTLSArchive(t)
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		l := newLingeringConn(near)
		l.isUpload.Store(true)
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
		wantEqual(t, "took", time.Since(start), 0)
	})
}
