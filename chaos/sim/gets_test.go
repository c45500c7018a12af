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

// maxInFlight bounds the requests of one instance under way.
const maxInFlight = 16

// requestTimeout of a caller: longer than a get may take, so that a slow one is seen.
const requestTimeout = 25 * time.Second

// clientRequest is one request of a user.
type clientRequest struct {
	in            *nodeInstance
	key           int
	to            int  // which server
	nonReplayable bool // an upload whose body cannot be had again
	startedAt     time.Duration
	attempts      []sendAttempt // guarded by the world's mutex
}

// sendAttempt is one sending of a get, as its server saw it.
type sendAttempt struct {
	at        time.Duration
	g         *tokenGrant
	gen       uint64 // the newest in which the token had come to the instance
	rejected  bool   // refused
	denied    bool   // by the server itself
	ambiguous bool   // in other words than a 401
}

// succeededOnRetry reports whether the server took another token after it had refused one.
func (g *clientRequest) succeededOnRetry() bool {
	n := len(g.attempts)
	return n > 1 && g.attempts[0].rejected && !g.attempts[n-1].rejected
}

type requestKey struct{}

// generateLoad is the instance's own users of one key: of both servers, some uploads
// among them.
func (in *nodeInstance) generateLoad(k int) {
	w := in.node.w
	if w.o.requestInterval <= 0 {
		return
	}
	rng := rand.New(rand.NewPCG(w.o.seed, uint64(in.node.i*1000+in.n*100+k))) //nolint:gosec // replayable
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

// get asks the first server of a key for something.
func (in *nodeInstance) get(k int) error { return in.sendRequest(k, 0, false) }

// sendRequest is one request of a user to a server of a key.
func (in *nodeInstance) sendRequest(k, to int, nonReplayable bool) error {
	in.inFlight.Add(1)
	defer in.inFlight.Add(-1)
	g := &clientRequest{in: in, key: k, to: to, nonReplayable: nonReplayable, startedAt: in.node.w.now()}
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), requestKey{}, g), requestTimeout)
	defer cancel()
	req, err := g.newHTTPRequest(ctx)
	if err != nil {
		return err
	}
	resp, err := in.clients[k][to].transport.RoundTrip(req)
	status := 0
	if err == nil {
		status = resp.StatusCode
		if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
			status = http.StatusProxyAuthRequired // a login page is no answer
		}
		resp.Body.Close()
	}
	return in.node.w.recordResult(g, status, err)
}

func (g *clientRequest) newHTTPRequest(ctx context.Context) (*http.Request, error) {
	url, method, body := g.in.node.w.servers[g.key][g.to].url(), http.MethodGet, io.Reader(nil)
	if g.nonReplayable {
		// Not a strings.Reader itself: net/http would keep a way to have it again.
		method, body = http.MethodPost, io.NopCloser(strings.NewReader("a study"))
	}
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	req.Header.Set("Accept", "application/dicom+json")
	return req, nil
}
