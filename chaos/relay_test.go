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

// recordingRelay forwards TCP connections and UDP packets from one loopback port to another. It
// records every byte in both directions, as an eavesdropper between two nodes would.
type recordingRelay struct {
	target string
	socket net.PacketConn
	work   sync.WaitGroup

	mu        sync.Mutex
	streams   []byte
	packets   []byte
	upstreams map[string]net.Conn // socket to the target, by source address of the packets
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

// trackCloser registers c to be closed with the relay. If the relay is already closed, it closes c
// and returns false.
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

// recordedBytes returns the traffic that has passed so far.
func (r *recordingRelay) recordedBytes() (streams, packets []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]byte(nil), r.streams...), append([]byte(nil), r.packets...)
}

func (r *recordingRelay) dial(network string) (net.Conn, error) {
	return new(net.Dialer).DialContext(context.Background(), network, r.target) // no timeout is needed on loopback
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

// copyStream copies one direction of a connection and then closes both sides.
func (r *recordingRelay) copyStream(from, to net.Conn) {
	defer func() { _ = from.Close(); _ = to.Close() }()
	_, _ = io.Copy(to, io.TeeReader(from, relayRecorder{r, &r.streams})) // an error only means that the connection has ended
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

// upstreamFor returns the socket that forwards the packets of one source, so that replies can be
// routed back to it.
func (r *recordingRelay) upstreamFor(from net.Addr) net.Conn {
	if out := r.upstreams[from.String()]; out != nil { // only forwardPackets uses the map, so it needs no lock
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
			continue // ICMP reported that the target is not listening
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
func (r relayRecorder) Write(p []byte) (int, error) {
	r.relay.mu.Lock()
	defer r.relay.mu.Unlock()
	*r.into = append(*r.into, p...)
	return len(p), nil
}
