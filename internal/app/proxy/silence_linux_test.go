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

// wire is the path to an archive over real TCP connections. Those that exist can
// be cut, so that no packet arrives at either end any more, as if a router had
// forgotten them; new ones work.
type wire struct {
	t       *testing.T
	archive *httptest.Server

	mu    sync.Mutex
	from  net.Addr       // that the proxy dials from; nil: any
	near  []*net.TCPConn // of the proxy
	far   []*net.TCPConn // of the archive
	ended atomic.Int64   // of far
}

// testLimit stands in for the patience of package deadpath.
const testLimit = time.Second

// newWire puts an archive behind r. Its connections are given up after testLimit.
func newWire(r *rig, secure bool, archive http.HandlerFunc) *wire {
	r.t.Helper()
	w := &wire{t: r.t, archive: httptest.NewUnstartedServer(archive)}
	w.archive.Config.ConnState = w.note
	if secure {
		w.archive.StartTLS()
	} else {
		w.archive.Start()
	}
	r.aim(w.archive.URL, TransportConfig{SkipVerify: true, dial: w.dial})
	r.t.Cleanup(func() {
		w.archive.CloseClientConnections()
		w.archive.Close()
	})
	return w
}

func (w *wire) note(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		if secure, ok := conn.(*tls.Conn); ok {
			conn = secure.NetConn()
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.far = append(w.far, conn.(*net.TCPConn))
	case http.StateClosed:
		w.ended.Add(1)
	}
}

func (w *wire) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{LocalAddr: w.from}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.near = append(w.near, conn.(*net.TCPConn))
	return tcpwatch.Watch(conn.(*net.TCPConn), testLimit), nil
}

// cut lets both ends of all connections drop what arrives, before TCP sees it.
func (w *wire) cut() {
	w.t.Helper()
	drop := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0}
	w.each(w.near, func(fd int) error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &drop})
	})
	w.each(w.far, func(fd int) error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &drop})
	})
}

// mend lets packets arrive at the archive again.
func (w *wire) mend() {
	w.t.Helper()
	w.each(w.far, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) })
}

// settle waits until all that the archive has sent is acknowledged. What is not, it would
// send again, ever more seldom, and ask nobody meanwhile whether he is left.
func (w *wire) settle() {
	w.t.Helper()
	eventually(w.t, func() error {
		unsaid := 0
		w.each(w.far, func(fd int) error {
			n, err := unix.IoctlGetInt(fd, unix.TIOCOUTQ)
			unsaid += n
			return err
		})
		if unsaid > 0 {
			return fmt.Errorf("%d bytes are not acknowledged", unsaid)
		}
		return nil
	})
}

func (w *wire) each(conns []*net.TCPConn, do func(fd int) error) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range conns {
		raw, err := c.SyscallConn()
		must(w.t, err)
		var failed error
		must(w.t, raw.Control(func(fd uintptr) { failed = do(int(fd)) }))
		must(w.t, failed)
	}
}

func (w *wire) dialled() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.near)
}

func TestSilence_QueryIntoADeadConnectionGoesOverANewOne(t *testing.T) {
	testenv.SocketFilter(t)
	for _, secure := range []bool{false, true} {
		r := newRig(t, status(http.StatusTeapot))
		w := newWire(r, secure, status(200))
		r.get("/pacs/studies")
		w.cut()
		resp, _ := r.get("/pacs/studies")
		want(t, "status", resp.StatusCode, 200)
		want(t, "connections", w.dialled(), 2)
	}
}

// Whether the archive has received it nobody knows.
func TestSilence_UploadIntoADeadConnectionIsNET001AndNeverArrives(t *testing.T) {
	testenv.SocketFilter(t)
	r := newRig(t, status(http.StatusTeapot))
	var stored atomic.Int64
	w := newWire(r, false, func(_ http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodPost {
			stored.Add(1)
		}
	})
	r.do(r.request(http.MethodDelete, "/pacs/studies/1", nil)) // a GET has connections of its own
	w.settle()
	w.cut()
	resp, body := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(1000))))
	want(t, "status", resp.StatusCode, http.StatusGatewayTimeout)
	want(t, "code", failureIn(t, body).ErrorCode, "NET-001")
	r.counts(1, "transfers_total", "pacs", "timeout")
	want(t, "connections", w.dialled(), 1)

	// The archive asks whether anybody is left. A kernel that went on sending
	// would deliver the study instead.
	must(t, w.far[0].SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 100}))
	w.mend()
	eventually(t, func() error {
		if w.ended.Load() == 0 && stored.Load() == 0 {
			return errors.New("the archive knows nothing")
		}
		return nil
	})
	want(t, "stored", stored.Load(), 0)
}

// Writing and reading fail at once here, and either may be reported.
func TestSilence_UploadWhosePathDiesIsNET001(t *testing.T) {
	testenv.SocketFilter(t)
	for _, secure := range []bool{false, true} {
		r := newRig(t, status(http.StatusTeapot))
		begun := make(chan struct{})
		w := newWire(r, secure, func(_ http.ResponseWriter, req *http.Request) {
			io.CopyN(io.Discard, req.Body, 1<<20)
			close(begun)
			io.Copy(io.Discard, req.Body)
		})
		go func() {
			<-begun
			w.cut()
		}()
		resp, body := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(newPattern(1<<40))))
		want(t, "status", resp.StatusCode, http.StatusGatewayTimeout)
		want(t, "code", failureIn(t, body).ErrorCode, "NET-001")
	}
}

// deadEnd is a connection that was given up.
type deadEnd struct{ net.Conn }

func (deadEnd) Close() error                { return nil }
func (deadEnd) Read([]byte) (int, error)    { return 0, syscall.ETIMEDOUT }
func (deadEnd) Write(p []byte) (int, error) { return len(p), nil }

func TestSilence_WriteAfterTheEndIsNotTheReason(t *testing.T) {
	conn := tls.Client(deadEnd{}, &tls.Config{InsecureSkipVerify: true})
	if err := alertOf(conn, net.ErrClosed); !errors.Is(err, syscall.ETIMEDOUT) {
		t.Errorf("got %v, want the timeout", err)
	}
}

// A throttled archive says "not now" to every probe of the kernel's, and the
// kernel asks ever more rarely.
func TestSilence_ArchiveThatStopsReadingIsWaitedFor(t *testing.T) {
	r := newRig(t, status(http.StatusTeapot))
	busy := make(chan struct{})
	release := sync.OnceFunc(func() { close(busy) })
	w := newWire(r, false, func(rw http.ResponseWriter, req *http.Request) {
		<-busy
		size(rw, req)
	})
	var upload sync.WaitGroup
	defer upload.Wait()
	defer release() // before that
	upload.Go(func() {
		const n = 32 << 20
		body := newPattern(n)
		resp, got := r.do(r.request(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
		want(t, "status", resp.StatusCode, 200)
		want(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))
	})
	eventually(t, func() error { return w.silentFor(2 * testLimit) })
	release()
	upload.Wait()
	want(t, "connections", w.dialled(), 1)
}

// silentFor returns an error unless the archive has acknowledged nothing for d.
func (w *wire) silentFor(d time.Duration) error {
	if w.dialled() == 0 {
		return errors.New("nothing is dialled yet")
	}
	var since time.Duration
	w.each(w.near[:1], func(fd int) error {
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

// losable is an address that a test in a namespace takes away.
var losable = &net.TCPAddr{IP: net.IPv4(198, 18, 0, 2)}

// A kept connection is not even written to, so that the request goes over
// another one at once, and an upload too.
func TestSilence_KeptConnectionWhoseAddressIsGoneIsNotUsed(t *testing.T) {
	if !testenv.OwnNetwork(t) {
		return
	}
	r := newRig(t, status(http.StatusTeapot))
	w := newWire(r, false, func(_ http.ResponseWriter, req *http.Request) { io.Copy(io.Discard, req.Body) })
	w.from = losable
	ask := func() {
		r.t.Helper()
		for method, body := range map[string]io.Reader{http.MethodGet: nil, http.MethodPost: io.NopCloser(newPattern(1000))} {
			resp, _ := r.do(r.request(method, "/pacs/studies", body))
			want(t, method, resp.StatusCode, 200)
		}
	}
	ask()
	testenv.IP(t, "address delete 198.18.0.2/32 dev lo")
	time.Sleep(10 * time.Millisecond) // for so long the answer proves that the address is there
	w.from = nil
	ask()
	want(t, "connections", w.dialled(), 2)
}
