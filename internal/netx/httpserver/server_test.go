package httpserver

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/memnet"
)

// testServer is a Server on an in-memory network, inside a synctest bubble.
type testServer struct {
	t      *testing.T
	addr   netip.AddrPort
	hosts  map[string]*memnet.Host
	server *Server
	log    *logtest.Buffer
	hang   chan struct{} // a receive from it ends a request for /hang
}

var testLimits = Limits{Total: 32, Unauthenticated: 16, SlowUnauthenticated: 4, Idle: 4}

// withTestServer runs f with a new testServer. Requests with "Authorization: right" are
// authenticated.
func withTestServer(t *testing.T, cfg Config, f func(t *testing.T, w *testServer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		w := &testServer{t: t, log: &logtest.Buffer{}, hang: make(chan struct{})}
		w.hosts = map[string]*memnet.Host{hostA: net.Host(hostA), hostB: net.Host(hostB)}
		host := net.Host("10.0.0.1")
		ln, err := host.Listen(t.Context(), netip.AddrPortFrom(host.Addr(), 0))
		must(t, err)
		w.addr = netip.MustParseAddrPort(ln.Addr().String())
		cfg.Limits, cfg.Handler = testLimits, w.handler()
		cfg.Log = slog.New(slog.NewTextHandler(w.log, nil))
		w.server = New(cfg)
		done := make(chan error)
		go func() { done <- w.server.Serve(ln) }()
		t.Cleanup(func() {
			close(w.hang)
			w.server.Close()
			if err := <-done; !errors.Is(err, http.ErrServerClosed) {
				t.Errorf("Serve returned %v", err)
			}
			synctest.Wait()
			if n := w.openConns(); n != 0 {
				t.Errorf("a closed server still tracks %d connections", n)
			}
			time.Sleep(time.Second) // net/http may sleep for half a second before it drops a connection with an unread body.
		})
		f(t, w)
	})
}

func (s *testServer) handler() http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		ok := r.Header.Get("Authorization") == "right"
		if ok {
			Trust(r)
		}
		switch r.URL.Path {
		case "/read":
			n, err := io.Copy(io.Discard, r.Body)
			fmt.Fprint(rw, n, err)
		case "/large": // more than net/http buffers until the handler returns
			_, _ = io.WriteString(rw, strings.Repeat("x", 8<<10))
		case "/silent":
		case "/panic":
			panic(http.ErrAbortHandler)
		case "/aborted": // a transfer that the archive breaks off
			_ = http.NewResponseController(rw).EnableFullDuplex()
			_ = http.NewResponseController(rw).Flush()
			panic(http.ErrAbortHandler)
		case "/early": // a response that starts while the upload is still being read
			_ = http.NewResponseController(rw).EnableFullDuplex()
			_ = http.NewResponseController(rw).Flush()
			go func() { _, _ = io.Copy(io.Discard, r.Body) }()
			time.Sleep(time.Second)
		case "/hang":
			<-s.hang
		default:
			if !ok {
				rw.WriteHeader(http.StatusUnauthorized)
			}
			_, _ = io.WriteString(rw, "small")
		}
	})
}

// openConns returns how many connections the server tracks.
func (s *testServer) openConns() int {
	b := s.server.tracker
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.unauthenticated.Len() + b.idle.Len() + b.busy
}

// dial connects from an address and sends text.
func (s *testServer) dial(from, text string) net.Conn {
	s.t.Helper()
	c, err := s.hosts[from].Dial(s.t.Context(), s.addr)
	for errors.Is(err, syscall.ECONNREFUSED) { // the accept queue is full; a real kernel would make the client wait
		time.Sleep(time.Millisecond)
		c, err = s.hosts[from].Dial(s.t.Context(), s.addr)
	}
	must(s.t, err)
	s.t.Cleanup(func() { c.Close() })
	_, err = io.WriteString(c, text)
	must(s.t, err)
	return c
}

func rawRequest(method, path, header string) string {
	return method + " " + path + " HTTP/1.1\r\nHost: a\r\n" + header + "\r\n"
}

const authHeader = "Authorization: right\r\n"

// readResponse reads one response, and returns its status and whether the connection is kept alive.
func readResponse(t *testing.T, c net.Conn) (status int, kept bool) {
	t.Helper()
	must(t, c.SetReadDeadline(time.Now().Add(10*time.Minute)))
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatalf("no answer: %v", err)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	must(t, err)
	return resp.StatusCode, !resp.Close
}

// closedAfter returns how long it takes until the server closes the connection.
func closedAfter(t *testing.T, c net.Conn) time.Duration {
	t.Helper()
	began := time.Now()
	must(t, c.SetReadDeadline(began.Add(10*time.Minute)))
	if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("held for ten minutes")
	}
	return time.Since(began)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const (
	hostA = "10.0.0.2"
	hostB = "10.0.0.3"
)

func TestServer_StalledBodyDoesNotHoldTheConnection(t *testing.T) {
	bodies := map[string]string{
		"small":   "Content-Length: 100000\r\n",
		"huge":    "Content-Length: 10000000000\r\n",
		"chunked": "Transfer-Encoding: chunked\r\n",
		"asking":  "Content-Length: 100000\r\nExpect: 100-continue\r\n",
	}
	for _, path := range []string{"/", "/large", "/silent", "/panic", "/aborted", "/early"} {
		for name, body := range bodies {
			for who, header := range map[string]string{"authenticated": authHeader, "unauthenticated": ""} {
				t.Run(path[1:]+" "+name+" "+who, func(t *testing.T) {
					withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
						c := w.dial(hostA, rawRequest("POST", path, header+body)+"1")
						if took := closedAfter(t, c); took > 5*time.Second {
							t.Errorf("held for %v", took)
						}
						synctest.Wait()
						if n := w.openConns(); n != 0 {
							t.Errorf("%d connections are still open", n)
						}
					})
				})
			}
		}
	}
}

func TestServer_SmallRequestsHaveATotalTimeout(t *testing.T) {
	withTestServer(t, Config{Small: true}, func(t *testing.T, w *testServer) {
		c := w.dial(hostA, rawRequest("POST", "/read", authHeader+"Content-Length: 10\r\n")+"1")
		if took := closedAfter(t, c); took > requestTimeout+5*time.Second {
			t.Errorf("held for %v", took)
		}
	})
}

func TestServer_FullyReadBodyKeepsTheConnectionAlive(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		c := w.dial(hostA, rawRequest("POST", "/read", authHeader+"Content-Length: 3\r\n")+"123")
		for range 3 {
			if status, kept := readResponse(t, c); status != 200 || !kept {
				t.Fatalf("status %d, kept %v", status, kept)
			}
			time.Sleep(10 * time.Second) // longer than lingerTimeout
			_, err := io.WriteString(c, rawRequest("POST", "/read", authHeader+"Content-Length: 2\r\n")+"45")
			must(t, err)
		}
	})
}

func TestServer_OnlyAuthenticatedConnectionsAreKeptAlive(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		c := w.dial(hostA, rawRequest("GET", "/", ""))
		if status, kept := readResponse(t, c); status != 401 || kept {
			t.Errorf("unauthenticated: status %d, kept %v", status, kept)
		}
		c = w.dial(hostA, rawRequest("GET", "/", authHeader))
		if status, kept := readResponse(t, c); status != 200 || !kept {
			t.Errorf("authenticated: status %d, kept %v", status, kept)
		}
	})
}

func TestServer_HalfHeadersAndIdleConnectionsAreBounded(t *testing.T) {
	for name, text := range map[string]string{"half headers": "POST / HTTP/1.1\r\nHost: a\r\nX: ", "idle": ""} {
		t.Run(name, func(t *testing.T) {
			withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
				for range 500 {
					w.dial(hostA, text)
				}
				status, _ := readResponse(t, w.dial(hostA, rawRequest("GET", "/", authHeader)))
				if status != 200 {
					t.Errorf("an authenticated request from the flooding address: status %d", status)
				}
				if n := w.openConns(); n > testLimits.Unauthenticated+1 {
					t.Errorf("%d connections", n)
				}
				time.Sleep(excessTimeout + 2*evictionGrace)
				synctest.Wait()
				if n := w.openConns(); n > testLimits.SlowUnauthenticated+1 {
					t.Errorf("%d connections after %v", n, excessTimeout)
				}
				timeout := headerTimeout
				if text == "" {
					timeout = firstByteTimeout
				}
				time.Sleep(timeout)
				synctest.Wait()
				if n := w.openConns(); n > 1 {
					t.Errorf("%d connections after %v", n, timeout)
				}
			})
		})
	}
}

func TestServer_FloodEvictsItsOwnConnections(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		slow := w.dial(hostB, "GET / HTTP/1.1\r\n")
		for range 100 {
			w.dial(hostA, "GET / HTTP/1.1\r\n")
			time.Sleep(50 * time.Millisecond)
		}
		_, err := io.WriteString(slow, "Host: a\r\n"+authHeader+"\r\n")
		must(t, err)
		if status, _ := readResponse(t, slow); status != 200 {
			t.Errorf("status %d", status)
		}
	})
}

func TestServer_BurstOfAuthenticatedRequestsIsServed(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		var all []net.Conn
		for i := range 3 * testLimits.Unauthenticated {
			all = append(all, w.dial(hostA, rawRequest("GET", "/", authHeader+"Connection: close\r\n")))
			if i%7 == 0 {
				time.Sleep(time.Millisecond)
			}
		}
		for i, c := range all {
			if status, _ := readResponse(t, c); status != 200 {
				t.Errorf("%d: status %d", i, status)
			}
		}
		if text := w.log.String(); text != "" {
			t.Errorf("logged: %s", text)
		}
	})
}

func TestServer_OldestExcessIdleConnectionsAreClosed(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		var all []net.Conn
		for range 2 * testLimits.Idle {
			c := w.dial(hostA, rawRequest("GET", "/", authHeader))
			readResponse(t, c)
			all = append(all, c)
			time.Sleep(10 * time.Millisecond)
		}
		if n := w.openConns(); n != len(all) {
			t.Errorf("%d connections are open, want %d: none has been idle for long", n, len(all))
		}
		time.Sleep(excessTimeout)
		synctest.Wait()
		if n := w.openConns(); n != testLimits.Idle {
			t.Errorf("%d connections are open, want %d", n, testLimits.Idle)
		}
		c := all[len(all)-1]
		_, err := io.WriteString(c, rawRequest("GET", "/", authHeader))
		must(t, err)
		if status, _ := readResponse(t, c); status != 200 {
			t.Errorf("the last one that was used: status %d", status)
		}
		if took := closedAfter(t, all[0]); took > 0 {
			t.Errorf("the first one that was used is open, for %v more", took)
		}
	})
}

func TestServer_NewConnectionsWaitIfAllSlotsAreBusy(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		for range testLimits.Total {
			w.dial(hostA, rawRequest("GET", "/hang", authHeader))
			time.Sleep(time.Millisecond)
		}
		late := w.dial(hostB, rawRequest("GET", "/", authHeader))
		must(t, late.SetReadDeadline(time.Now().Add(time.Hour)))
		if n := w.openConns(); n != testLimits.Total {
			t.Errorf("%d connections, want %d", n, testLimits.Total)
		}
		time.Sleep(5 * time.Minute)
		if n := strings.Count(w.log.String(), "connection limit reached"); n < 1 || n > 6 {
			t.Errorf("%d log lines in five minutes:\n%s", n, w.log.String())
		}
		for _, want := range []string{" address=", " client=" + hostB, fmt.Sprintf(" limit=%d ", testLimits.Total), hintBusy} {
			if !strings.Contains(w.log.String(), want) {
				t.Errorf("the log lacks %q:\n%s", want, w.log.String())
			}
		}
		w.hang <- struct{}{}
		if status, _ := readResponse(t, late); status != 200 {
			t.Errorf("status %d", status)
		}
	})
}

func TestServer_CloseInterruptsTheWaitForASlot(t *testing.T) {
	withTestServer(t, Config{Context: context.Background()}, func(t *testing.T, w *testServer) {
		for range testLimits.Total + 1 {
			w.dial(hostA, rawRequest("GET", "/hang", authHeader))
			time.Sleep(time.Millisecond)
		}
	}) // the cleanup closes the server and waits for Serve
}

// drain starts draining the server. The channel receives how long draining took.
func (s *testServer) drain(ctx context.Context) <-chan time.Duration {
	took, began := make(chan time.Duration, 1), time.Now()
	go func() {
		s.server.Drain(ctx)
		took <- time.Since(began)
	}()
	synctest.Wait()
	return took
}

func TestServer_DrainFinishesRunningRequests(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		transfer, kept := w.dial(hostA, rawRequest("GET", "/hang", authHeader)), w.dial(hostA, rawRequest("GET", "/", authHeader))
		readResponse(t, kept)
		w.dial(hostB, "GET / HT")
		took := w.drain(t.Context())
		time.Sleep(20 * time.Second)
		_, err := io.WriteString(kept, rawRequest("GET", "/", authHeader))
		must(t, err)
		if status, again := readResponse(t, kept); status != 200 || again {
			t.Errorf("a request that comes while it drains: status %d, kept %t", status, again)
		}
		time.Sleep(20 * time.Second)
		w.hang <- struct{}{}
		if status, _ := readResponse(t, transfer); status != 200 {
			t.Errorf("the transfer: status %d", status)
		}
		if d := <-took; d < 40*time.Second || d > 41*time.Second {
			t.Errorf("drained after %v, want 40 s", d)
		}
	})
}

func TestServer_DrainDoesNotWaitForIdleConnections(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		readResponse(t, w.dial(hostA, rawRequest("GET", "/", authHeader)))
		w.dial(hostB, "GET / HT")
		time.Sleep(drainSettleTime)
		if d := <-w.drain(t.Context()); d != 0 {
			t.Errorf("an idle server drained for %v", d)
		}
	})
}

// A client that sends requests back to back must never hit a closed connection.
func TestServer_DrainClosesAnActiveConnectionAfterAResponse(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		c := w.dial(hostA, rawRequest("GET", "/", authHeader))
		readResponse(t, c)
		took := w.drain(t.Context())
		time.Sleep(drainSettleTime / 2)
		if len(took) != 0 {
			t.Error("drained at once")
		}
		_, err := io.WriteString(c, rawRequest("GET", "/", authHeader))
		must(t, err)
		if status, kept := readResponse(t, c); status != 200 || kept {
			t.Errorf("status %d, kept %t", status, kept)
		}
		if d := <-took; d > drainSettleTime {
			t.Errorf("drained for %v", d)
		}
	})
}

func TestServer_DrainEndsWithItsContext(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		w.dial(hostA, rawRequest("GET", "/hang", authHeader))
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if d := <-w.drain(ctx); d != time.Minute {
			t.Errorf("drained for %v", d)
		}
	})
}

func TestLimits_LeaveRoomWhereFewDescriptorsAreAllowed(t *testing.T) {
	for _, l := range []Limits{DataLimits(), AdminLimits()} {
		if l.Unauthenticated > l.Total/2 || l.SlowUnauthenticated >= l.Unauthenticated || l.SlowUnauthenticated < 1 || l.Idle > l.Total {
			t.Errorf("%+v: no slots are reserved for authenticated clients", l)
		}
	}
}

func TestServer_RefusesAHeaderWithTooManyLines(t *testing.T) {
	withTestServer(t, Config{}, func(t *testing.T, w *testServer) {
		c := w.dial(hostA, "POST / HTTP/1.1\r\nHost: a\r\n"+strings.Repeat("A:\r\n", maxHeaderLines))
		if took := closedAfter(t, c); took > 0 {
			t.Errorf("read for %v", took)
		}
		lines := strings.Repeat("A: b\r\n", maxHeaderLines-10)
		body := strings.Repeat("\n", 3000) // these empty lines must not count as header lines
		c = w.dial(hostA, rawRequest("POST", "/read", authHeader+lines+"Content-Length: 3000\r\n")+body)
		for range 2 {
			if status, kept := readResponse(t, c); status != 200 || !kept {
				t.Fatalf("a long header: status %d, kept %v", status, kept)
			}
			_, err := io.WriteString(c, rawRequest("POST", "/read", authHeader+lines+"Content-Length: 3000\r\n")+body)
			must(t, err)
		}
	})
}

// The count must not depend on how the input is split into reads.
func TestHeaderScanner_SeesOnlyTheHeader(t *testing.T) {
	for _, c := range []struct {
		text  string
		lines int
		done  bool
	}{
		{"GET / HTTP/1.1\r\nA: b\r\n\r\n\n\n\n\n", 2, true},
		{"GET / HTTP/1.1\nA: b\n\n\n\n\n", 2, true},
		{"GET / HTTP/1.1\r\nA: b\r\n", 2, false},
		{"GET / HTTP/1.1\r\nA: b", 1, false},
	} {
		for cut := range len(c.text) {
			var l headerScanner
			l.scan([]byte(c.text[:cut]))
			l.scan([]byte(c.text[cut:]))
			if l.lines != c.lines || l.done != c.done {
				t.Errorf("%q cut at %d: %+v", c.text, cut, l)
			}
		}
	}
}

func TestServer_LimitsAlsoApplyToTLS(t *testing.T) {
	ca, err := idptest.NewCA()
	must(t, err)
	secure, err := ca.Server("localhost")
	must(t, err)
	valid := time.Now() // the synctest bubble's clock is in another year
	withTestServer(t, Config{TLS: secure}, func(t *testing.T, w *testServer) {
		for range 100 {
			w.dial(hostB, "\x16\x03\x01\x02\x00\x01\x00") // half of a handshake
		}
		if n := w.openConns(); n > testLimits.Unauthenticated {
			t.Errorf("%d connections", n)
		}
		c := tls.Client(w.dial(hostA, ""), &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost", Time: func() time.Time { return valid }, MinVersion: tls.VersionTLS12})
		_, err := io.WriteString(c, rawRequest("GET", "/", authHeader))
		must(t, err)
		if status, kept := readResponse(t, c); status != 200 || !kept {
			t.Errorf("status %d, kept %v", status, kept)
		}
		time.Sleep(headerTimeout)
		synctest.Wait()
		if n := w.openConns(); n != 1 {
			t.Errorf("%d connections, want the caller's", n)
		}
		plain := w.dial(hostA, rawRequest("GET", "/", authHeader))
		text, err := io.ReadAll(plain)
		must(t, err)
		if !strings.Contains(string(text), "HTTPS server") {
			t.Errorf("plain HTTP got %q", text)
		}
	})
}

// Orthanc connects, and completes the TLS handshake, before it reads the first file of an upload.
func TestServer_FirstRequestOnADataPathMayBeginLate(t *testing.T) {
	ca, err := idptest.NewCA()
	must(t, err)
	secure, err := ca.Server("localhost")
	must(t, err)
	valid := time.Now() // the synctest bubble's clock is in another year
	for _, serverTLS := range []*tls.Config{nil, secure} {
		withTestServer(t, Config{TLS: serverTLS}, func(t *testing.T, w *testServer) {
			sendLate := func(text string) net.Conn {
				c := w.dial(hostA, "")
				if serverTLS != nil {
					client := tls.Client(c, &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost", Time: func() time.Time { return valid }, MinVersion: tls.VersionTLS12})
					must(t, client.HandshakeContext(t.Context()))
					c = client
				}
				time.Sleep(4 * time.Minute)
				_, err := io.WriteString(c, text)
				must(t, err)
				return c
			}
			upload := sendLate(rawRequest("POST", "/read", authHeader+"Content-Length: 2\r\n") + "1")
			time.Sleep(4 * time.Minute) // The next file is as slow.
			_, err := io.WriteString(upload, "2")
			must(t, err)
			if status, kept := readResponse(t, upload); status != 200 || !kept {
				t.Errorf("status %d, kept %v", status, kept)
			}
			if took := closedAfter(t, sendLate("POST / HTTP/1.1\r\n")); took.Round(time.Second) != headerTimeout {
				t.Errorf("half a header was held for %v", took)
			}
		})
	}
}

func TestServer_SilentConnectionsAreClosed(t *testing.T) {
	for isSmall, want := range map[bool]time.Duration{true: headerTimeout, false: firstByteTimeout} {
		withTestServer(t, Config{Small: isSmall}, func(t *testing.T, w *testServer) {
			if took := closedAfter(t, w.dial(hostA, "")); took.Round(time.Second) != want {
				t.Errorf("held for %v, want %v", took, want)
			}
		})
	}
}
