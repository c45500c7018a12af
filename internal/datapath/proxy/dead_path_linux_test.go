package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"orthanc-oauth/internal/netx/tcpwatch"
	"orthanc-oauth/internal/testkit/testenv"
)

// cuttablePath is the network path to an archive, over real TCP connections. The existing
// connections can be cut, so that no packet arrives at either end, as if a router had forgotten
// them. New connections still work.
type cuttablePath struct {
	t       *testing.T
	archive *httptest.Server
	timeout time.Duration

	mu              sync.Mutex
	from            net.Addr // the proxy's local address; nil for any
	proxyConns      []*net.TCPConn
	archiveConns    []*net.TCPConn
	closedAtArchive atomic.Int64 // how many of archiveConns have been closed
}

// deadPathTimeout replaces the much longer timeout of package tcpwatch.
const deadPathTimeout = time.Second

// newCuttablePath puts an archive behind r. The proxy gives up a silent connection after
// deadPathTimeout.
func newCuttablePath(r *proxyFixture, secure bool, archive http.HandlerFunc) *cuttablePath {
	r.t.Helper()
	w := &cuttablePath{t: r.t, timeout: deadPathTimeout, archive: httptest.NewUnstartedServer(archive)}
	w.archive.Config.ConnState = w.trackConn
	if secure {
		w.archive.StartTLS()
	} else {
		w.archive.Start()
	}
	r.setUpstream(w.archive.URL, TransportConfig{SkipVerify: true, dial: w.dial})
	r.t.Cleanup(func() {
		w.archive.CloseClientConnections()
		w.archive.Close()
	})
	return w
}

func (p *cuttablePath) trackConn(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		if secure, ok := conn.(*tls.Conn); ok {
			conn = secure.NetConn()
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.archiveConns = append(p.archiveConns, conn.(*net.TCPConn))
	case http.StateClosed:
		p.closedAtArchive.Add(1)
	}
}

func (p *cuttablePath) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{LocalAddr: p.from}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.proxyConns = append(p.proxyConns, conn.(*net.TCPConn))
	return tcpwatch.Watch(conn.(*net.TCPConn), p.timeout), nil
}

// cut makes both ends of all connections drop incoming packets before TCP sees them.
func (p *cuttablePath) cut() {
	p.t.Helper()
	drop := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0}
	p.forEachSocket(p.proxyConns, func(fd int) error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &drop})
	})
	p.forEachSocket(p.archiveConns, func(fd int) error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &drop})
	})
}

// restore lets packets arrive at the archive again.
func (p *cuttablePath) restore() {
	p.t.Helper()
	p.forEachSocket(p.archiveConns, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) })
}

// waitForAcks waits until all data from the archive has been acknowledged. Otherwise the archive's
// kernel would retransmit with a growing backoff, and send no keep-alive probes meanwhile.
func (p *cuttablePath) waitForAcks() {
	p.t.Helper()
	eventually(p.t, func() error {
		unacknowledged := 0
		p.forEachSocket(p.archiveConns, func(fd int) error {
			n, err := unix.IoctlGetInt(fd, unix.TIOCOUTQ)
			unacknowledged += n
			return err
		})
		if unacknowledged > 0 {
			return fmt.Errorf("%d bytes are not acknowledged", unacknowledged)
		}
		return nil
	})
}

func (p *cuttablePath) forEachSocket(conns []*net.TCPConn, do func(fd int) error) {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range conns {
		raw, err := c.SyscallConn()
		must(p.t, err)
		var failed error
		must(p.t, raw.Control(func(fd uintptr) { failed = do(int(fd)) }))
		must(p.t, failed)
	}
}

func (p *cuttablePath) dialCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.proxyConns)
}

func TestDeadPath_QueryIsRetriedOnANewConnection(t *testing.T) {
	testenv.RequireSocketFilter(t)
	for _, secure := range []bool{false, true} {
		r := newFixture(t, respondWith(http.StatusTeapot))
		w := newCuttablePath(r, secure, respondWith(200))
		r.get("/pacs/studies")
		w.cut()
		resp, _ := r.get("/pacs/studies")
		wantEqual(t, "status", resp.StatusCode, 200)
		wantEqual(t, "connections", w.dialCount(), 2)
	}
}

// The upload is not retried, because the proxy cannot know whether the archive has received it.
func TestDeadPath_UploadIsNET001AndNeverArrives(t *testing.T) {
	testenv.RequireSocketFilter(t)
	r := newFixture(t, respondWith(http.StatusTeapot))
	var stored atomic.Int64
	w := newCuttablePath(r, false, func(_ http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodPost {
			stored.Add(1)
		}
	})
	r.do(r.newRequest(http.MethodDelete, "/pacs/studies/1", nil)) // This opens the connection that the upload reuses.
	w.waitForAcks()
	w.cut()
	resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1000))))
	wantEqual(t, "status", resp.StatusCode, http.StatusGatewayTimeout)
	wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "NET-001")
	r.waitForMetric(1, "transfers_total", "pacs", "timeout")
	wantEqual(t, "connections", w.dialCount(), 1)

	// The archive now sends keep-alive probes, which must find the connection closed. If the
	// proxy's kernel were still retransmitting, the study would arrive instead.
	must(t, w.archiveConns[0].SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 100}))
	w.restore()
	eventually(t, func() error {
		if w.closedAtArchive.Load() == 0 && stored.Load() == 0 {
			return errors.New("the archive knows nothing")
		}
		return nil
	})
	wantEqual(t, "stored", stored.Load(), 0)
}

// The write and the read fail at the same time, and net/http may report either error. The upload is
// large, so it gets ten times as long as other requests.
func TestDeadPath_InterruptedUploadIsNET001(t *testing.T) {
	testenv.RequireSocketFilter(t)
	for _, secure := range []bool{false, true} {
		r := newFixture(t, respondWith(http.StatusTeapot))
		begun := make(chan struct{})
		w := newCuttablePath(r, secure, func(_ http.ResponseWriter, req *http.Request) {
			io.CopyN(io.Discard, req.Body, 1<<20)
			close(begun)
			io.Copy(io.Discard, req.Body)
		})
		w.timeout = deadPathTimeout / 4
		startedAt := time.Now()
		go func() {
			<-begun
			w.cut()
		}()
		resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1<<40))))
		wantEqual(t, "status", resp.StatusCode, http.StatusGatewayTimeout)
		wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "NET-001")
		if took := time.Since(startedAt); took < 9*w.timeout {
			t.Errorf("a large upload was given up after %v", took)
		}
	}
}

// timedOutConn is a connection that was given up as dead.
type timedOutConn struct{ net.Conn }

func (timedOutConn) Close() error                { return nil }
func (timedOutConn) Read([]byte) (int, error)    { return 0, syscall.ETIMEDOUT }
func (timedOutConn) Write(p []byte) (int, error) { return len(p), nil }

func TestDeadPath_TimeoutIsReportedInsteadOfTheFailedWrite(t *testing.T) {
	conn := tls.Client(timedOutConn{}, &tls.Config{InsecureSkipVerify: true})
	if err := underlyingTLSError(conn, net.ErrClosed); !errors.Is(err, syscall.ETIMEDOUT) {
		t.Errorf("got %v, want the timeout", err)
	}
}

// An archive that has stopped reading responds to each of the kernel's window probes with a zero
// window, and the probes become ever rarer. The silence between them is no dead path.
func TestDeadPath_ArchiveThatStopsReadingIsNotDead(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusTeapot))
	busy := make(chan struct{})
	release := sync.OnceFunc(func() { close(busy) })
	w := newCuttablePath(r, false, func(rw http.ResponseWriter, req *http.Request) {
		<-busy
		echoSizeAndChecksum(rw, req)
	})
	var upload sync.WaitGroup
	defer upload.Wait()
	defer release() // This runs before upload.Wait.
	upload.Go(func() {
		const n = 32 << 20
		body := newPatternReader(n)
		resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
		wantEqual(t, "status", resp.StatusCode, 200)
		wantEqual(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
	})
	eventually(t, func() error { return w.checkSilentFor(2 * deadPathTimeout) })
	release()
	upload.Wait()
	wantEqual(t, "connections", w.dialCount(), 1)
}

// checkSilentFor returns an error unless the archive has acknowledged nothing for d.
func (p *cuttablePath) checkSilentFor(d time.Duration) error {
	if p.dialCount() == 0 {
		return errors.New("nothing is dialled yet")
	}
	var since time.Duration
	p.forEachSocket(p.proxyConns[:1], func(fd int) error {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil {
			since = time.Duration(info.Last_ack_recv) * time.Millisecond
		}
		return err
	})
	if since < d {
		return fmt.Errorf("the archive was heard %v ago", since)
	}
	return nil
}

// removableAddr is an address that a test removes inside its own network namespace.
var removableAddr = &net.TCPAddr{IP: net.IPv4(198, 18, 0, 2)}

// Nothing is written to such a connection, so even an upload can switch to a new connection at
// once.
func TestDeadPath_IdleConnectionWithARemovedAddressIsNotUsed(t *testing.T) {
	if !testenv.InNetworkNamespace(t) {
		return
	}
	r := newFixture(t, respondWith(http.StatusTeapot))
	w := newCuttablePath(r, false, func(_ http.ResponseWriter, req *http.Request) { io.Copy(io.Discard, req.Body) })
	w.from = removableAddr
	sendBoth := func() {
		r.t.Helper()
		for method, body := range map[string]io.Reader{http.MethodGet: nil, http.MethodPost: io.NopCloser(newPatternReader(1000))} {
			resp, _ := r.do(r.newRequest(method, "/pacs/studies", body))
			wantEqual(t, method, resp.StatusCode, 200)
		}
	}
	sendBoth()
	testenv.RunIP(t, "address delete 198.18.0.2/32 dev lo")
	time.Sleep(10 * time.Millisecond) // For this long, the last response counts as proof that the address exists.
	w.from = nil
	sendBoth()
	wantEqual(t, "connections", w.dialCount(), 2)
}
