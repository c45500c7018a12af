package proxy

import (
	"errors"
	"io"
	"net/http"
	"testing"
	"time"
)

// The bytes of a slow archive must reach a caller that gives up after a minute of silence.
func TestCopyResponse_SlowResponseIsNotBuffered(t *testing.T) {
	const size, piece = 200_000, 1000
	trickles := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "200000")
		for range size / piece {
			w.Write(make([]byte, piece))
			http.NewResponseController(w).Flush()
			time.Sleep(10 * time.Second)
		}
	}
	inVirtualTime(t, trickles, 0, func(t *testing.T, r *proxyFixture) {
		resp, err := r.front.Client().Do(r.newRequest(http.MethodGet, "/pacs/studies/1", nil))
		must(t, err)
		defer resp.Body.Close()
		last, longest := time.Now(), time.Duration(0)
		for buf := make([]byte, size); err == nil; last = time.Now() {
			_, err = resp.Body.Read(buf)
			longest = max(longest, time.Since(last))
		}
		if !errors.Is(err, io.EOF) || longest > time.Minute {
			t.Errorf("%v; the caller waited for %v", err, longest)
		}
	})
}
