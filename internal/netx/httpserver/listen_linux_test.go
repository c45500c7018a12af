package httpserver

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
)

// A silent connection is not accepted, but it is served once it sends a request.
func TestListen_SilentConnectionsStayInTheKernel(t *testing.T) {
	ln, err := Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	s := New(Config{Limits: testLimits, Log: slog.New(slog.DiscardHandler), Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})})
	done := make(chan error)
	go func() { done <- s.Serve(ln) }()
	defer func() { s.Close(); <-done }()
	w := &testServer{server: s}
	var silent []net.Conn
	for range 3 * testLimits.Unauthenticated {
		c, err := new(net.Dialer).DialContext(t.Context(), "tcp", ln.Addr().String())
		must(t, err)
		defer c.Close()
		silent = append(silent, c)
	}
	// The kernel hands over connections in order. Once a later connection has been served, the
	// silent ones would have been accepted too.
	last, err := new(net.Dialer).DialContext(t.Context(), "tcp", ln.Addr().String())
	must(t, err)
	defer last.Close()
	_, err = io.WriteString(last, rawRequest("GET", "/", ""))
	must(t, err)
	if status, _ := readResponse(t, last); status != 200 {
		t.Errorf("status %d", status)
	}
	if n := w.openConns(); n > 1 { // the last connection may still be open
		t.Errorf("%d silent connections are open here", n)
	}
	for _, c := range silent {
		_, err := io.WriteString(c, rawRequest("GET", "/", ""))
		must(t, err)
		if status, _ := readResponse(t, c); status != 200 {
			t.Errorf("status %d", status)
		}
	}
}
