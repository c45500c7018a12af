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
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/memnet"
)

// writeCountingConn counts the calls of Write, each of which is a system call on a real socket.
type writeCountingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c writeCountingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// startVirtualArchive starts an archive on a simulated network, and returns its URL and a transport
// for it. The counter counts the transport's writes to the network.
func startVirtualArchive(t *testing.T, scheme string, h http.HandlerFunc) (string, *http.Transport, *atomic.Int64) {
	t.Helper()
	env := fixtureEnv{host: memnet.New(1).Host("10.0.0.1")}
	archive := httptest.NewUnstartedServer(h)
	must(t, archive.Listener.Close())
	var err error
	archive.Listener, err = env.host.Listen(t.Context(), netip.AddrPortFrom(env.host.Addr(), 0))
	must(t, err)
	if scheme == "https" {
		archive.TLS = &tls.Config{DynamicRecordSizingDisabled: true} // Every record is full, as with nginx.
		archive.StartTLS()
	} else {
		archive.Start()
	}
	t.Cleanup(archive.Close)
	writes := new(atomic.Int64)
	transport, err := NewTransport(TransportConfig{SkipVerify: true, dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := env.dial(ctx, network, addr)
		return writeCountingConn{conn, writes}, err
	}})
	must(t, err)
	transport.Proxy = nil
	t.Cleanup(transport.CloseIdleConnections)
	return archive.URL, transport, writes
}

// roundTrip sends a request whose body, which may be nil, has the given size. It returns the response body.
func roundTrip(t *testing.T, transport *http.Transport, url string, body io.Reader, size int64) io.Reader {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, body)
	must(t, err)
	req.ContentLength = size
	resp, err := transport.RoundTrip(req)
	must(t, err)
	t.Cleanup(func() { resp.Body.Close() })
	return resp.Body
}

// forBothSchemes runs f in virtual time for http and for https.
func forBothSchemes(t *testing.T, f func(t *testing.T, scheme string)) {
	for _, scheme := range []string{"http", "https"} {
		t.Run(scheme, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { f(t, scheme) }) })
	}
}

// An archive that pauses after a full TLS record must not keep that record from the caller. The
// connection must also remain usable after the batch has timed out.
func TestBatchingConn_PausingArchiveDelaysNoBytes(t *testing.T) {
	const pieces, piece, pause = 8, 3 * maxTLSRecordSize, time.Minute
	forBothSchemes(t, func(t *testing.T, scheme string) {
		sent := newPatternReader(pieces * piece)
		url, transport, _ := startVirtualArchive(t, scheme, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(pieces*piece))
			http.NewResponseController(w).Flush()
			for range pieces {
				time.Sleep(pause)
				data, _ := io.ReadAll(io.LimitReader(sent, piece))
				w.Write(data)
			}
		})
		r := newFixtureOn(t, fixtureEnv{host: memnet.New(1).Host("10.0.0.2")}, respondWith(500), nil)
		up := (*r.proxy.upstreams.Load())["pacs"].Upstream
		var err error
		up.URL, err = up.URL.Parse(url)
		must(t, err)
		up.Transport = transport
		must(t, r.proxy.SetUpstreams([]Upstream{up}))

		began := time.Now()
		resp, err := r.front.Client().Do(r.newRequest(http.MethodGet, "/pacs/studies/1", nil))
		must(t, err)
		defer resp.Body.Close()
		want, err := io.ReadAll(newPatternReader(pieces * piece))
		must(t, err)
		for i := range pieces {
			got := make([]byte, piece)
			_, err := io.ReadFull(resp.Body, got)
			must(t, err)
			wantEqual(t, "the piece is intact", string(got) == string(want[i*piece:][:piece]), true)
			if late := time.Since(began) - time.Duration(i+1)*pause; late > time.Second {
				t.Errorf("piece %d reached the caller %v after the archive had sent it", i, late)
			}
		}
	})
}

func TestBatchingConn_FastDownloadIsReadInFullBuffers(t *testing.T) {
	const size = 32 * bufferSize
	synctest.Test(t, func(t *testing.T) {
		url, transport, _ := startVirtualArchive(t, "https", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(size))
			w.Write(make([]byte, size))
		})
		body, reads := roundTrip(t, transport, url, nil, 0), 0
		for buf, received := make([]byte, bufferSize), 0; received < size; reads++ {
			n, err := body.Read(buf)
			if received += n; received < size {
				must(t, err)
			}
		}
		if limit := 2 * size / bufferSize; reads > limit {
			t.Errorf("%d reads, want at most %d", reads, limit)
		}
	})
}

func TestBatchingConn_TruncationInsideABatchIsAnError(t *testing.T) {
	const sent = 5 * maxTLSRecordSize
	forBothSchemes(t, func(t *testing.T, scheme string) {
		url, transport, _ := startVirtualArchive(t, scheme, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(sent+1))
			http.NewResponseController(w).Flush()
			time.Sleep(time.Second)
			w.Write(make([]byte, sent))
		})
		n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, roundTrip(t, transport, url, nil, 0), make([]byte, bufferSize))
		wantEqual(t, "bytes", n, sent)
		wantEqual(t, "error", err, io.ErrUnexpectedEOF)
	})
}

func TestBatchingConn_UploadWritesSeveralRecordsAtOnce(t *testing.T) {
	const size = 32*bufferSize + 1
	synctest.Test(t, func(t *testing.T) {
		url, transport, writes := startVirtualArchive(t, "https", echoSizeAndChecksum)
		sent := newPatternReader(size)
		got, err := io.ReadAll(roundTrip(t, transport, url, sent, size))
		must(t, err)
		wantEqual(t, "size and checksum", string(got), fmt.Sprintf("%d %x", size, sent.sum.Sum32()))
		if limit := int64(size / maxTLSRecordSize / 3); writes.Load() > limit {
			t.Errorf("%d writes, want at most %d", writes.Load(), limit)
		}
	})
}

// Whatever a caller has sent must reach the archive, even if the caller then pauses.
func TestBatchingConn_PausingCallerDelaysNoBytes(t *testing.T) {
	pieces := []int{bufferSize, maxTLSRecordSize + 1, 2 * maxTLSRecordSize, 100_000, bufferSize}
	synctest.Test(t, func(t *testing.T) {
		var received atomic.Int64
		url, transport, _ := startVirtualArchive(t, "https", func(_ http.ResponseWriter, r *http.Request) {
			for buf := make([]byte, bufferSize); ; {
				n, err := r.Body.Read(buf)
				if received.Add(int64(n)); err != nil {
					return
				}
			}
		})
		var size int64
		for _, piece := range pieces {
			size += int64(piece)
		}
		body, caller := io.Pipe()
		go func() {
			defer caller.Close()
			var sent int64
			for _, piece := range pieces {
				caller.Write(make([]byte, piece))
				sent += int64(piece)
				time.Sleep(time.Second)
				if got := received.Load(); got != sent {
					t.Errorf("the archive has received %d of %d bytes", got, sent)
				}
			}
		}()
		roundTrip(t, transport, url, body, size)
		time.Sleep(time.Minute)
	})
}
