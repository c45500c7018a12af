package tcpwatch

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"orthanc-oauth/internal/testkit/testenv"
)

// A socket filter at the far end drops packets before TCP sees them, as if a router had lost the
// connection's state.
func TestWatch_ClosesAConnectionWithoutAcknowledgements(t *testing.T) {
	testenv.RequireSocketFilter(t)
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	raw, err := far.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	drop := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0}
	var failed error
	err = raw.Control(func(fd uintptr) {
		failed = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &drop})
	})
	if err != nil || failed != nil {
		t.Fatal(err, failed)
	}
	conn := Watch(near.(*net.TCPConn), time.Second)
	defer conn.Close()
	if _, err := conn.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, errAckTimeout) {
		t.Errorf("got %v, want that the connection was given up", err)
	}
}

// Without the local address, the kernel cannot send written data, and reports no error.
func TestWatch_ClosesAnActiveConnectionWhoseLocalAddressIsGone(t *testing.T) {
	if !testenv.InNetworkNamespace(t) {
		return
	}
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "198.18.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(198, 18, 0, 2)}}).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	conn := Watch(near.(*net.TCPConn), time.Second)
	defer conn.Close()
	testenv.RunIP(t, "address delete 198.18.0.2/32 dev lo")
	_, err = near.Write([]byte("hello"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, errAckTimeout) {
		t.Errorf("got %v, want that the connection was given up", err)
	}
}

// This is a regression test: in chaos/containers, transfers hung on idle connections whose local
// address the host no longer had.
func TestDialer_ProbesIdleConnections(t *testing.T) {
	remote := httptest.NewServer(http.NotFoundHandler())
	defer remote.Close()
	conn, err := Dialer(time.Second)(t.Context(), "tcp", remote.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	watched, ok := conn.(*Conn)
	if !ok {
		t.Fatalf("%T is not watched", conn)
	}
	raw, err := watched.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	options := map[string]int{}
	err = raw.Control(func(fd uintptr) {
		for name, option := range map[string]int{"idle": unix.TCP_KEEPIDLE, "interval": unix.TCP_KEEPINTVL, "count": unix.TCP_KEEPCNT} {
			options[name], _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, option) // after an error the value is 0, which fails the check below
		}
		options["on"], _ = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE)
	})
	if err != nil {
		t.Fatal(err)
	}
	seconds := options["idle"] + options["interval"]*options["count"]
	if options["on"] == 0 || options["idle"] == 0 || seconds > 15 {
		t.Errorf("a dead connection is found out after %d s: %v", seconds, options)
	}
	// A retried request must not pick another connection on the same dead path.
	if watched.limit <= time.Duration(seconds)*time.Second {
		t.Errorf("a connection in use is given up after %v, idle ones later: %d s", watched.limit, seconds)
	}
}

func TestConn_OnlyALargeUploadOutlastsABlackout(t *testing.T) {
	remote := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	defer remote.Close()
	conn, err := Dialer(time.Minute)(t.Context(), "tcp", remote.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	watched := conn.(*Conn)
	_, _ = io.WriteString(conn, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 100000000\r\n\r\n")
	for _, request := range []struct {
		isUpload    bool
		bytes       int
		least, most time.Duration
	}{
		{true, 500_000, 125 * time.Second, 150 * time.Second},
		{false, 500_000, 10 * time.Second, 15 * time.Second},
		{true, 200_000, 10 * time.Second, 15 * time.Second},
		{true, 200_000, 10 * time.Second, 15 * time.Second},
	} {
		watched.BeginRequest(request.isUpload)
		if _, err := conn.Write(make([]byte, request.bytes)); err != nil {
			t.Fatal(err)
		}
		raw, err := watched.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		var probes int // After an error it is 0, which fails the check below.
		_ = raw.Control(func(fd uintptr) { probes, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPCNT) })
		for state, limit := range map[string]time.Duration{"sending": watched.currentLimit(), "idle": keepAlive.Idle + time.Duration(probes)*keepAlive.Interval} {
			if limit < request.least || limit > request.most {
				t.Errorf("%+v is given up after %v while %s", request, limit, state)
			}
		}
	}
}
