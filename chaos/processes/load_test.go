//go:build chaos

package processes

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/storm"
)

// notableLatency is the duration above which a successful request is kept for the judge.
const notableLatency = 500 * time.Millisecond

// loadGenerator runs the clients of all nodes. Each client sends one request at a time.
type loadGenerator struct {
	timeline *history.Timeline
	probe    *stallProbe
	cancel   context.CancelFunc
	clients  sync.WaitGroup

	mu         sync.Mutex
	total      int
	notableOps []history.Op // failed and slow requests
}

const (
	// requestTimeout is how long a client waits for a response.
	requestTimeout = 15 * time.Second
)

// newLoadGenerator starts three clients per node and key: one for each of the two archives, and one
// that only requests a token.
func newLoadGenerator(ctx context.Context, w *testWorld) *loadGenerator {
	ctx, end := context.WithCancel(ctx)
	l := &loadGenerator{timeline: w.timeline, probe: newStallProbe(w), cancel: end}
	l.clients.Go(func() { l.probe.probeUntilCanceled(ctx) })
	for _, n := range w.nodes {
		for _, key := range w.services.keys {
			for _, suffix := range archiveSuffixes {
				l.clients.Go(func() { l.runClient(ctx, n, history.Op{Node: n.number, Key: key, Server: key + suffix, Data: true}) })
			}
			l.clients.Go(func() { l.runClient(ctx, n, history.Op{Node: n.number, Key: key, Server: key}) })
		}
	}
	return l
}

func (l *loadGenerator) stop() {
	l.cancel()
	l.clients.Wait()
}

func (l *loadGenerator) runClient(ctx context.Context, n *nodeProcess, o history.Op) {
	method, url := http.MethodPost, n.admin+"/dicomweb-oauth/servers/"+o.Server+"/token"
	if o.Data {
		method, url = http.MethodGet, n.data+"/"+o.Server+"/studies?limit=1"
	}
	for ctx.Err() == nil {
		if l.timeline.Current().Life[o.Node] != 0 { // skip a node that is known to be down
			l.sendRequest(ctx, n, o, method, url)
		}
		storm.Pause(ctx, history.Pace)
		if o.Server != o.Key {
			storm.Pause(ctx, history.Pace) // the second archive serves only for comparison and gets half the load
		}
	}
}

func (l *loadGenerator) sendRequest(ctx context.Context, n *nodeProcess, o history.Op, method, url string) {
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if o.Begun = l.timeline.Now(); o.Data {
		url += "&begun=" + o.Begun.String()
	}
	a, err := n.doRequest(requestCtx, method, url)
	if ctx.Err() != nil {
		return
	}
	o.Over = l.timeline.Now()
	switch {
	case err != nil:
		o.Failed = err.Error()
	case a.status != http.StatusOK:
		o.Failed, o.Code = fmt.Sprintf("%d %.400s", a.status, a.body), errorCode(a.body)
	}
	l.recordOp(o)
}

func (l *loadGenerator) recordOp(o history.Op) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total++
	if o.Failed != "" || o.Took() > notableLatency {
		l.notableOps = append(l.notableOps, o)
	}
}

// errorCode returns the code of an error envelope.
func errorCode(body []byte) string {
	var v struct {
		Data struct {
			Code    string `json:"error_code"`
			Message string
		}
	}
	_ = json.Unmarshal(body, &v) // without an envelope the code is empty
	return v.Data.Code
}
