//go:build chaos

package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// clientOp is a transfer through the load balancer, or a request for a token sent directly to a
// node.
type clientOp struct {
	history.Op
	kind       string
	server     string        // the target: archive or control
	mark       string        // identifies its requests at the archive
	answeredAt time.Duration // when the archive answered its last request, or 0 if unknown
	tried      int           // number of nodes that the balancer tried, including the one that responded
}

// isTransfer reports whether the operation sent, retrieved or searched studies using a token.
func (o clientOp) isTransfer() bool { return o.kind != tokenOnly && o.server == archive }

// waitTime returns how long the client waited for the archive's response. It prefers the archive's
// record, because Orthanc reports the end of a job up to half a second late, with or without OAuth.
func (o clientOp) waitTime() time.Duration {
	if o.answeredAt > 0 {
		return o.answeredAt - o.Begun
	}
	return o.Took()
}

// These are the kinds of requests.
const (
	stow      = "stow"
	qido      = "qido"
	retrieve  = "retrieve"
	tokenOnly = "token" // not a transfer: a request for a token at each node
)

// requestTimeout is how long a client waits for a result.
const requestTimeout = 15 * time.Second

// loadGenerator runs the clients. Each client sends one request at a time.
type loadGenerator struct {
	w          *testWorld
	sent, kept []proctest.Study
	ids        map[string]string // Orthanc's ids, by study UID
	marks      atomic.Int64      // the last mark that was assigned
	http       *http.Client
	cancel     context.CancelFunc
	clients    sync.WaitGroup

	mu  sync.Mutex
	ops []clientOp
}

// newLoadGenerator starts clients for each kind of transfer, and one client per node that only
// requests a token. After each transfer, a client repeats the transfer against the control server,
// which needs no token. If both transfers are delayed, the product is not the cause.
func newLoadGenerator(ctx context.Context, w *testWorld, sent, kept []proctest.Study, ids map[string]string) *loadGenerator {
	ctx, end := context.WithCancel(ctx)
	l := &loadGenerator{w: w, sent: sent, kept: kept, ids: ids, cancel: end, http: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}}
	for _, kind := range []string{stow, qido, qido, retrieve} {
		l.clients.Go(func() {
			l.runClient(ctx, func(i int) clientOp { return l.runTransfer(ctx, kind, i/2, []string{archive, control}[i%2]) })
		})
	}
	for _, n := range w.nodes {
		l.clients.Go(func() { l.runClient(ctx, func(int) clientOp { return l.requestToken(ctx, n) }) })
	}
	return l
}

func (l *loadGenerator) stop() {
	l.cancel()
	l.clients.Wait()
	l.http.CloseIdleConnections()
}

func (l *loadGenerator) runClient(ctx context.Context, once func(i int) clientOp) {
	for i := 0; ctx.Err() == nil; i++ {
		if o := once(i); ctx.Err() == nil && o.kind != "" {
			l.mu.Lock()
			l.ops = append(l.ops, o)
			l.mu.Unlock()
		}
		storm.Pause(ctx, history.Pace)
	}
}

// requestToken requests a token from a node, unless the node is known to be down.
func (l *loadGenerator) requestToken(ctx context.Context, n *orthancNode) (o clientOp) {
	if l.w.timeline.Current().Life[n.number] == 0 {
		return o
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	o = clientOp{kind: tokenOnly, server: archive, tried: 1, Node: n.number, Key: archive, Data: true, Proof: true, Begun: l.w.timeline.Now()}
	err := n.callForToken(ctx)
	o.Over = l.w.timeline.Now()
	if err != nil {
		o.Failed = err.Error()
	}
	return o
}

// runTransfer makes one transfer through the load balancer.
func (l *loadGenerator) runTransfer(ctx context.Context, kind string, i int, server string) clientOp {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	o := clientOp{
		kind: kind, server: server, mark: strconv.FormatInt(l.marks.Add(1), 10),
		Node: -1, Key: archive, Data: true, Upload: kind == stow, Begun: l.w.timeline.Now(),
	}
	sent, kept := l.sent[i%len(l.sent)], l.kept[i%len(l.kept)]
	body := map[string]map[string]any{
		stow:     {"Resources": []string{l.ids[sent.UID]}, "Synchronous": false},
		qido:     {"Uri": "/studies", "Arguments": map[string]string{"StudyInstanceUID": kept.UID}},
		retrieve: {"Resources": []any{map[string]string{"Study": kept.UID}}, "Synchronous": false},
	}[kind]
	body["HttpHeaders"] = map[string]string{idptest.MarkHeader: o.mark}
	raw, tried, err := l.post(ctx, "/dicom-web/servers/"+server+"/"+kind, body)
	if o.tried = len(tried); o.tried > 0 { // the last node tried is the one that responded
		o.Node = l.w.nodeAt(tried[o.tried-1], l.w.timeline.Now())
	}
	switch {
	case err != nil:
	case kind == qido:
		err = checkOneStudyFound(raw)
	default:
		err = l.awaitJob(ctx, o.Node, raw)
	}
	o.Over = l.w.timeline.Now()
	if err != nil {
		o.Failed = err.Error()
	}
	return o
}

// post sends a request to the load balancer. It returns the response body and the addresses that
// the balancer tried.
func (l *loadGenerator) post(ctx context.Context, path string, body any) (raw []byte, tried []string, err error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1:"+l.w.port+path, strings.NewReader(string(text)))
	if err != nil {
		return nil, nil, err
	}
	req.SetBasicAuth(demoUser, demoPassword)
	resp, err := l.http.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	for at := range strings.FieldsFuncSeq(resp.Header.Get("X-Served-By"), func(r rune) bool { return r == ',' || r == ' ' }) {
		addr, _, _ := strings.Cut(at, ":")
		tried = append(tried, addr)
	}
	raw, err = io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s from %v: %.300s", resp.Status, tried, raw)
	}
	return raw, tried, err
}

// checkOneStudyFound returns an error unless exactly one study was found.
func checkOneStudyFound(raw []byte) error {
	var found []json.RawMessage
	if err := json.Unmarshal(raw, &found); err != nil {
		return fmt.Errorf("answer of a query: %w", err)
	}
	if len(found) != 1 {
		return fmt.Errorf("%d studies found, want one", len(found))
	}
	return nil
}

// awaitJob waits for the end of a job. It polls the job's node directly, because the balancer might
// pick another.
func (l *loadGenerator) awaitJob(ctx context.Context, node int, raw []byte) error {
	var submitted struct{ ID string }
	if err := json.Unmarshal(raw, &submitted); err != nil || node < 0 {
		return fmt.Errorf("no job id, or no node that owns the job: %.200s", raw)
	}
	err := proctest.Eventually(ctx, requestTimeout, func(ctx context.Context) error {
		var job struct {
			State, ErrorDescription string
			Content                 struct{ FunctionErrorDetails string }
		}
		if err := l.w.nodes[node].directClient("8042").Get(ctx, "/jobs/"+submitted.ID, &job); err != nil {
			return err
		}
		switch job.State {
		case "Success":
			return nil
		case "Failure":
			return proctest.Permanent(errors.New("job failed: " + job.ErrorDescription + " " + job.Content.FunctionErrorDetails))
		}
		return errors.New("job is in state " + job.State)
	})
	return err
}
