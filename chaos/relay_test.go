package chaos

import (
	"context"
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"testing"
)

// recordingRelay passes TCP connections and UDP packets of one loopback port on to
// another, and keeps every byte of both directions: what somebody on the wire
// between two nodes sees.
type recordingRelay struct {
	target string
	socket net.PacketConn
	work   sync.WaitGroup

	mu        sync.Mutex
	streams   []byte
	packets   []byte
	upstreams map[string]net.Conn // by source of packets
	open      []io.Closer
	closed    bool
}

func newRecordingRelay(t *testing.T, port, target int) *recordingRelay {
	t.Helper()
	r := &recordingRelay{target: loopbackAddr(target), upstreams: make(map[string]net.Conn)}
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", loopbackAddr(port))
	must(t, err)
	r.trackCloser(l)
	r.socket, err = new(net.ListenConfig).ListenPacket(t.Context(), "udp", loopbackAddr(port))
	must(t, err)
	r.trackCloser(r.socket)
	r.work.Go(func() { r.acceptStreams(l) })
	r.work.Go(r.forwardPackets)
	t.Cleanup(r.close)
	return r
}

func loopbackAddr(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// trackCloser remembers what close has to close, and reports whether it still may.
func (r *recordingRelay) trackCloser(c io.Closer) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		_ = c.Close()
		return false
	}
	r.open = append(r.open, c)
	return true
}

func (r *recordingRelay) close() {
	r.mu.Lock()
	r.closed = true
	for _, c := range r.open {
		_ = c.Close()
	}
	r.mu.Unlock()
	r.work.Wait()
}

// recordedBytes returns what went through so far.
func (r *recordingRelay) recordedBytes() (streams, packets []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]byte(nil), r.streams...), append([]byte(nil), r.packets...)
}

func (r *recordingRelay) dial(network string) (net.Conn, error) {
	return new(net.Dialer).DialContext(context.Background(), network, r.target) // loopback: refused at once, or there
}

func (r *recordingRelay) acceptStreams(l net.Listener) {
	for {
		in, err := l.Accept()
		if err != nil {
			return
		}
		out, err := r.dial("tcp")
		if err != nil {
			_ = in.Close()
			continue
		}
		if !r.trackCloser(in) || !r.trackCloser(out) {
			return
		}
		r.work.Go(func() { r.copyStream(in, out) })
		r.work.Go(func() { r.copyStream(out, in) })
	}
}

// copyStream copies one direction of a connection, and ends both with it.
func (r *recordingRelay) copyStream(from, to net.Conn) {
	defer func() { _ = from.Close(); _ = to.Close() }()
	_, _ = io.Copy(to, io.TeeReader(from, relayRecorder{r, &r.streams})) // its end is the connection's
}

func (r *recordingRelay) forwardPackets() {
	buf := make([]byte, 64<<10)
	for {
		n, from, err := r.socket.ReadFrom(buf)
		if err != nil {
			return
		}
		_, _ = relayRecorder{r, &r.packets}.Write(buf[:n])
		if out := r.upstreamFor(from); out != nil {
			_, _ = out.Write(buf[:n]) // packets may be lost
		}
	}
}

// upstreamFor returns the socket that packets of one source are sent from, so that
// their answers find back.
func (r *recordingRelay) upstreamFor(from net.Addr) net.Conn {
	if out := r.upstreams[from.String()]; out != nil { // used by receive alone
		return out
	}
	out, err := r.dial("udp")
	if err != nil || !r.trackCloser(out) {
		return nil
	}
	r.upstreams[from.String()] = out
	r.work.Go(func() { r.forwardReplies(out, from) })
	return out
}

func (r *recordingRelay) forwardReplies(out net.Conn, to net.Addr) {
	buf := make([]byte, 64<<10)
	for {
		n, err := out.Read(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue // the target is not there yet, or no more: ICMP said so
		}
		_, _ = relayRecorder{r, &r.packets}.Write(buf[:n])
		_, _ = r.socket.WriteTo(buf[:n], to)
	}
}

// relayRecorder appends to one of a relay's records.
type relayRecorder struct {
	relay *recordingRelay
	into  *[]byte
}

// Write implements io.Writer.
func (w relayRecorder) Write(p []byte) (int, error) {
	w.relay.mu.Lock()
	defer w.relay.mu.Unlock()
	*w.into = append(*w.into, p...)
	return len(p), nil
}
