//go:build chaos

package sim

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"
)

// maxInFlight limits the concurrent requests of one instance.
const maxInFlight = 16

// requestTimeout is well above the promised limit for a request, so that a slow request is reported
// as slow rather than as failed.
const requestTimeout = 25 * time.Second

// clientRequest is one request of a user to an archive.
type clientRequest struct {
	in            *nodeInstance
	key           int
	to            int  // index of the target server
	nonReplayable bool // an upload whose body cannot be replayed
	startedAt     time.Duration
	attempts      []sendAttempt // guarded by the world's mutex
}

// sendAttempt is one attempt to send a request, as its server saw it.
type sendAttempt struct {
	at        time.Duration
	g         *tokenGrant
	gen       uint64 // the newest generation in which the token had reached the instance
	rejected  bool   // the server rejected the attempt
	denied    bool   // the server rejected it although the token was valid
	ambiguous bool   // the rejection was not a 401
}

// succeededOnRetry reports whether the server accepted the last attempt after it had rejected the
// first.
func (r *clientRequest) succeededOnRetry() bool {
	n := len(r.attempts)
	return n > 1 && r.attempts[0].rejected && !r.attempts[n-1].rejected
}

type requestKey struct{}

// generateLoad simulates the instance's users of key k. They send requests to both servers, and
// some of the requests are uploads.
func (in *nodeInstance) generateLoad(k int) {
	w := in.node.w
	if w.o.requestInterval <= 0 {
		return
	}
	rng := rand.New(rand.NewPCG(w.o.seed, uint64(in.node.i*1000+in.n*100+k))) //nolint:gosec // runs must be reproducible
	for {
		if sleep(in.ctx, time.Duration(rng.ExpFloat64()*float64(w.o.requestInterval))) != nil {
			return
		}
		to, nonReplayable := rng.IntN(serversPerKey), rng.Float64() < w.o.uploadShare
		w.mu.Lock()
		idle := in.node.loadSuspended || in.node.pauses > 0
		w.mu.Unlock()
		if idle || in.inFlight.Load() >= maxInFlight {
			continue
		}
		w.tasks.Go(func() { in.sendRequest(k, to, nonReplayable) })
	}
}

// queryFirstServer sends a replayable request to the first server of key k.
func (in *nodeInstance) queryFirstServer(k int) error { return in.sendRequest(k, 0, false) }

// sendRequest sends one request to a server of key k and records its result.
func (in *nodeInstance) sendRequest(k, to int, nonReplayable bool) error {
	in.inFlight.Add(1)
	defer in.inFlight.Add(-1)
	request := &clientRequest{in: in, key: k, to: to, nonReplayable: nonReplayable, startedAt: in.node.w.now()}
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), requestKey{}, request), requestTimeout)
	defer cancel()
	req, err := request.newHTTPRequest(ctx)
	if err != nil {
		return err
	}
	resp, err := in.clients[k][to].transport.RoundTrip(req)
	status := 0
	if err == nil {
		status = resp.StatusCode
		if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
			status = http.StatusProxyAuthRequired // a login page counts as a rejection
		}
		resp.Body.Close()
	}
	if status == http.StatusOK {
		in.node.w.checkStatusAfterSuccess(request)
	}
	return in.node.w.recordResult(request, status, err)
}

func (r *clientRequest) newHTTPRequest(ctx context.Context) (*http.Request, error) {
	url, method, body := r.in.node.w.servers[r.key][r.to].url(), http.MethodGet, io.Reader(nil)
	if r.nonReplayable {
		// Hide the strings.Reader, or net/http would make the body replayable.
		method, body = http.MethodPost, io.NopCloser(strings.NewReader("a study"))
	}
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	req.Header.Set("Accept", "application/dicom+json")
	return req, nil
}
