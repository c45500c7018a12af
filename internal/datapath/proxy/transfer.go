package proxy

import (
	"io"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/requestid"
)

// transfer collects the facts about one running request, for its timeouts and its final report. The
// plain fields are written only by the request's own goroutine. The atomic fields are also updated
// by the transport's goroutines.
type transfer struct {
	id              requestid.ID
	server          string // empty until the path has matched a configured server
	up              *upstream
	failure         *problem.Problem // the problem that the caller got instead of the archive's response, unless invalidToken is set
	invalidToken    bool             // the archive's response, a 400 or 500, was forwarded and blames the token
	bodyFailure     *problem.Problem // why the response body was cut off
	endpoint        string           // the "endpoint" label in metrics
	operation       string           // see dicomweb.ClassifyOperation
	base            *url.URL         // the archive's base URL
	target          *url.URL
	remoteStatus    int                       // the archive's last status, or 0
	result          problem.Result            // the "result" label in metrics; empty until the transfer fails or is reported
	upload          *replayBuffer             // nil for a request without a body
	instanceCounter *dicomweb.InstanceCounter // set only for a multipart STOW request
	storeResult     *dicomweb.StoreResult     // set only for the response to a STOW request
	errorText       *transfers.ErrorText      // set only for a STOW response or an error response
	firstFailedUID  string                    // the first image that the response to a STOW request names as failed
	job             *jobUpload                // set only for the upload of one of Orthanc's jobs
	credentials     sentCredentials
	watchdog        idleWatchdog
	callerDeadline  time.Time // when the caller gives up; zero if unknown
	connectedAt     time.Time // when the last attempt got its connection; zero if it got none
	respondedAt     time.Time // when the header of the last response arrived
	metrics         *Metrics

	stopWatchingCancel func() // After this call, a cancellation no longer interrupts a read of the caller's body.

	waitingForCaller         atomic.Bool  // a read of the caller's body is blocked
	bytesSent, bytesReceived atomic.Int64 // body bytes to and from the archive
}

func (t *transfer) countReplay(result string) {
	t.metrics.replays.WithLabelValues(t.server, result).Inc()
}

func (t *transfer) countReceived(n int) {
	t.bytesReceived.Add(int64(n))
	t.up.series.received().Add(float64(n))
}

// newReplayBuffer wraps the body of an upload.
func (p *Proxy) newReplayBuffer(body io.Reader, t *transfer) *replayBuffer {
	source := &callerBody{Reader: body, transfer: t, sent: t.metrics.bytes.WithLabelValues(t.server, "sent")}
	return &replayBuffer{source: source, limit: p.cfg.ReplayBytes, account: t.up.replay}
}

// callerBody wraps the caller's request body. It records whether a read is blocked, so that a stall
// is attributed to the right side. Each read is counted, feeds the instance counter and resets the
// idle watchdog.
type callerBody struct {
	io.Reader
	transfer *transfer
	sent     prometheus.Counter
}

// Read implements io.Reader.
func (b *callerBody) Read(p []byte) (int, error) {
	b.transfer.waitingForCaller.Store(true)
	defer b.transfer.waitingForCaller.Store(false)
	n, err := b.Reader.Read(p)
	if b.transfer.instanceCounter != nil {
		b.transfer.instanceCounter.Feed(p[:n])
	}
	b.sent.Add(float64(n))
	b.transfer.bytesSent.Add(int64(n))
	b.transfer.watchdog.reset()
	return n, err
}

// instancesSent returns how many DICOM instances the caller has sent. It returns false if the
// number is unknown, for example while the upload is still running.
func (t *transfer) instancesSent() (n int, ok bool) {
	if t.upload == nil || !t.upload.sourceExhausted() {
		return 0, false
	}
	return t.instanceCounter.Count()
}

// uploadTime returns how long the last attempt of a STOW request had run at the given time, as a gateway
// sees it: without waits for a token or a busy archive. It returns 0 for other requests.
func (t *transfer) uploadTime(at time.Time) time.Duration {
	if t.operation != dicomweb.OpStore || t.connectedAt.IsZero() {
		return 0
	}
	return at.Sub(t.connectedAt)
}

// stallCause returns the cancellation cause for an idle timeout, depending on which side has
// stalled.
func (t *transfer) stallCause() error {
	switch {
	case t.waitingForCaller.Load():
		return errCallerStalled
	case t.bytesReceived.Load() == 0 && (t.upload == nil || t.upload.sourceExhausted()):
		return errNoResponse
	}
	return errArchiveStalled
}

// drainTimeout is how long the proxy keeps reading an upload after an early response, so that the
// caller can read the response before its connection is closed. libcurl stops sending once it sees
// an error status.
const drainTimeout = time.Second

// drainUpload discards the rest of an upload after an early response. Otherwise the caller's next
// write could cause a TCP reset, which discards the response that the caller has not read yet. The
// deadline keeps a stalled caller from blocking the connection, and the transport's read of the
// body, forever.
func (t *transfer) drainUpload(w http.ResponseWriter, body io.Reader) {
	if t.job != nil && t.job.restRead != nil {
		defer func() { <-t.job.restRead }()
		body = http.NoBody // It already has a reader.
	}
	if t.upload == nil || t.upload.close() {
		return
	}
	control := http.NewResponseController(w)
	if control.SetReadDeadline(time.Now().Add(drainTimeout)) != nil || control.Flush() != nil {
		return // The host is not net/http, so there is no connection to protect.
	}
	t.upload.discardSource(body)
}

// release frees the replay buffer and stops the watchdog.
func (t *transfer) release() {
	if t.upload != nil {
		t.upload.close()
	}
	t.watchdog.stop()
}
