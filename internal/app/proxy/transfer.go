package proxy

import (
	"io"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/util/requestid"
)

// transfer is what is noted about one request while it is under way. Its fields
// belong to the request's own goroutine; the methods are safe on any.
type transfer struct {
	id              requestid.ID
	server          string // empty until known to be one of ours
	up              *upstream
	failure         *problem.Trouble // why the caller got no answer of the remote's
	bodyFailure     *problem.Trouble // why the body of the answer ended too early
	endpoint        string
	operation       string   // see ClassifyOperation
	base            *url.URL // of what may be reached there
	target          *url.URL
	remoteStatus    int              // the last status the remote answered, or 0
	result          string           // how it ended, if not well
	upload          *replayBuffer    // nil without a body
	instanceCounter *InstanceCounter // nil but for a STOW
	storeResult     *StoreResult     // nil but for the answer to a STOW
	errorText       *ErrorText       // nil but for that, and for an error of the remote's
	watchdog        *idleWatchdog
	callerDeadline  time.Time // when the caller gives up; zero: not known
	metrics         *Metrics

	waitingForCaller         atomic.Bool  // it waits for the caller's next bytes
	bytesSent, bytesReceived atomic.Int64 // bytes of bodies: the caller's that went on, the remote's that came
}

func (t *transfer) countReplay(result string) {
	t.metrics.replays.WithLabelValues(t.server, result).Inc()
}

// exceededLimit returns the limit of the server that a refused request ran into, "" for none.
func (t *transfer) exceededLimit(r *http.Request) string {
	isThrottle := t.remoteStatus == http.StatusTooManyRequests || t.remoteStatus >= http.StatusInternalServerError
	if t.up.LimitOf == nil || t.remoteStatus < http.StatusBadRequest || t.remoteStatus == http.StatusUnauthorized || isThrottle {
		return ""
	}
	return t.up.LimitOf(r.Method, t.target, max(r.ContentLength, t.bytesSent.Load()))
}

func (t *transfer) countReceived(n int) {
	t.bytesReceived.Add(int64(n))
	t.metrics.bytes.WithLabelValues(t.server, "received").Add(float64(n))
}

// newReplayBuffer returns the tee of an upload, which feeds the watchdog as well.
func (p *Proxy) newReplayBuffer(body io.Reader, t *transfer) *replayBuffer {
	sent := t.metrics.bytes.WithLabelValues(t.server, "sent")
	return &replayBuffer{
		source:  &callerBody{body, t},
		limit:   p.cfg.ReplayBytes,
		account: t.up.replay,
		onRead: func(n int) {
			sent.Add(float64(n))
			t.bytesSent.Add(int64(n))
			t.watchdog.reset()
		},
	}
}

// callerBody notes while a caller is being waited for, and what comes.
type callerBody struct {
	io.Reader
	transfer *transfer
}

// Read implements io.Reader.
func (h *callerBody) Read(p []byte) (int, error) {
	h.transfer.waitingForCaller.Store(true)
	defer h.transfer.waitingForCaller.Store(false)
	n, err := h.Reader.Read(p)
	if h.transfer.instanceCounter != nil {
		h.transfer.instanceCounter.Feed(p[:n])
	}
	return n, err
}

// instancesSent returns how many instances the caller has sent, and false where that is not
// known: while it is still sending, for one.
func (t *transfer) instancesSent() (n int, ok bool) {
	if t.upload == nil || !t.upload.sourceExhausted() {
		return 0, false
	}
	return t.instanceCounter.Count()
}

// stallCause says who let a transfer come to rest.
func (t *transfer) stallCause() error {
	switch {
	case t.waitingForCaller.Load():
		return errCallerStalled
	case t.bytesReceived.Load() == 0 && (t.upload == nil || t.upload.sourceExhausted()):
		return errNoResponse
	}
	return errArchiveStalled
}

// drainTimeout is how long a caller whose upload was answered early is listened
// to, so that it reads the answer before its connection is cut: libcurl stops
// sending when it sees an error.
const drainTimeout = time.Second

// drainUpload reads on after an early answer. Without it the caller's next write may
// meet a reset that discards the answer it has not read yet; without the
// deadline, a caller that stalls would hold up the connection, and the
// transport's read of its body, for ever.
func (t *transfer) drainUpload(w http.ResponseWriter, body io.Reader) {
	if t.upload == nil || t.upload.close() {
		return
	}
	control := http.NewResponseController(w)
	if control.SetReadDeadline(time.Now().Add(drainTimeout)) != nil || control.Flush() != nil {
		return // a host other than net/http, which has no connection to keep
	}
	io.Copy(io.Discard, body) //nolint:errcheck // until the caller has had enough
}

// release ends what the transfer holds.
func (t *transfer) release() {
	if t.upload != nil {
		t.upload.close()
	}
	if t.watchdog != nil {
		t.watchdog.stop()
	}
}

// recordReachability counts a request without an answer, and tells the server's health of one with.
func (t *transfer) recordReachability() {
	switch f := t.failure; {
	case f != nil:
		if f.Half == problem.Token || f.Half == problem.Archive {
			t.metrics.failures.WithLabelValues(t.server, f.Half).Inc()
		}
	case t.remoteStatus != 0 && t.remoteStatus < http.StatusInternalServerError && t.remoteStatus != http.StatusTooManyRequests:
		t.up.health.recordResponse()
	}
}
