//go:build chaos

package processes

import (
	"context"
	"crypto/tls"
	"net/http"
	"sync"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/storm"
)

// stallProbe repeatedly sends requests directly to an archive, bypassing the product. If they are
// slow, the machine is busy with something else, and the product has broken no promise.
type stallProbe struct {
	timeline *history.Timeline
	request  func(ctx context.Context) error

	mu   sync.Mutex
	slow []history.Op
}

// probeInterval is the pause between two probe requests.
const probeInterval = 100 * time.Millisecond

func newStallProbe(w *testWorld) *stallProbe {
	client := &http.Client{Transport: &http.Transport{DialContext: w.net.hub.dial, TLSClientConfig: &tls.Config{RootCAs: w.ca.Pool(), MinVersion: tls.VersionTLS12}}}
	url := w.services.archive[0].url("/pulse")
	return &stallProbe{timeline: w.timeline, request: func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		resp, err := client.Do(req)
		if err == nil {
			err = resp.Body.Close()
		}
		client.CloseIdleConnections() // the next probe includes a handshake, as a node's request may
		return err
	}}
}

func (p *stallProbe) probeUntilCanceled(ctx context.Context) {
	for ctx.Err() == nil {
		o := history.Op{Begun: p.timeline.Now()}
		_ = p.request(ctx) // errors occur only at shutdown and do not matter
		if o.Over = p.timeline.Now(); o.Took() > notableLatency/2 {
			p.mu.Lock()
			p.slow = append(p.slow, o)
			p.mu.Unlock()
		}
		storm.Pause(ctx, probeInterval)
	}
}

// stallDuring returns for how much of a request's duration the direct probes were slow too.
func (p *stallProbe) stallDuring(o history.Op) (all time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.slow {
		all += max(0, min(s.Over, o.Over)-max(s.Begun, o.Begun))
	}
	return all
}
