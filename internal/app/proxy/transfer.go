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
	id        requestid.ID
	server    string // empty until known to be one of ours
	up        *upstream
	failure   *problem.Trouble // why the caller got no answer of the remote's
	cut       *problem.Trouble // why the body of the answer ended too early
	endpoint  string
	operation string   // see classifyOperation
	base      *url.URL // of what may be reached there
	target    *url.URL
	remote    int      // the last status the remote answered, or 0
	result    string   // how it ended, if not well
	upload    *tee     // nil without a body
	parts     *parts   // nil but for a STOW
	said      *verdict // nil but for the answer to a STOW
	remark    *remark  // nil but for that, and for an error of the remote's
	dog       *watchdog
	until     time.Time // when the caller gives up; zero: not known
	metrics   *Metrics

	starved   atomic.Bool  // it waits for the caller's next bytes
	sent, got atomic.Int64 // bytes of bodies: the caller's that went on, the remote's that came
}

func (t *transfer) replay(result string) {
	t.metrics.replays.WithLabelValues(t.server, result).Inc()
}

// limit returns the limit of the server that a refused request ran into, "" for none.
func (t *transfer) limit(r *http.Request) string {
	isThrottle := t.remote == http.StatusTooManyRequests || t.remote >= http.StatusInternalServerError
	if t.up.LimitOf == nil || t.remote < http.StatusBadRequest || t.remote == http.StatusUnauthorized || isThrottle {
		return ""
	}
	return t.up.LimitOf(r.Method, t.target, max(r.ContentLength, t.sent.Load()))
}

func (t *transfer) received(n int) {
	t.got.Add(int64(n))
	t.metrics.bytes.WithLabelValues(t.server, "received").Add(float64(n))
}

// newTee returns the tee of an upload, which feeds the watchdog as well.
func (p *Proxy) newTee(body io.Reader, t *transfer) *tee {
	sent := t.metrics.bytes.WithLabelValues(t.server, "sent")
	return &tee{
		source:  &hungry{body, t},
		limit:   p.cfg.ReplayBytes,
		account: t.up.replay,
		moved: func(n int) {
			sent.Add(float64(n))
			t.sent.Add(int64(n))
			t.dog.kick()
		},
	}
}

// hungry notes while a caller is being waited for, and what comes.
type hungry struct {
	io.Reader
	xfer *transfer
}

// Read implements io.Reader.
func (h *hungry) Read(p []byte) (int, error) {
	h.xfer.starved.Store(true)
	defer h.xfer.starved.Store(false)
	n, err := h.Reader.Read(p)
	if h.xfer.parts != nil {
		h.xfer.parts.pass(p[:n])
	}
	return n, err
}

// instances returns how many instances the caller has sent, and false where that is not
// known: while it is still sending, for one.
func (t *transfer) instances() (n int, ok bool) {
	if t.upload == nil || !t.upload.ended() {
		return 0, false
	}
	return t.parts.known()
}

// stalled says who let a transfer come to rest.
func (t *transfer) stalled() error {
	switch {
	case t.starved.Load():
		return errIdle
	case t.got.Load() == 0 && (t.upload == nil || t.upload.ended()):
		return errMute
	}
	return errStuck
}

// callerLinger is how long a caller whose upload was answered early is listened
// to, so that it reads the answer before its connection is cut: libcurl stops
// sending when it sees an error.
const callerLinger = time.Second

// linger reads on after an early answer. Without it the caller's next write may
// meet a reset that discards the answer it has not read yet; without the
// deadline, a caller that stalls would hold up the connection, and the
// transport's read of its body, for ever.
func (t *transfer) linger(w http.ResponseWriter, body io.Reader) {
	if t.upload == nil || t.upload.close() {
		return
	}
	control := http.NewResponseController(w)
	if control.SetReadDeadline(time.Now().Add(callerLinger)) != nil || control.Flush() != nil {
		return // a host other than net/http, which has no connection to keep
	}
	io.Copy(io.Discard, body) //nolint:errcheck // until the caller has had enough
}

// free ends what the transfer holds.
func (t *transfer) free() {
	if t.upload != nil {
		t.upload.close()
	}
	if t.dog != nil {
		t.dog.off()
	}
}

// noteHealth counts a request without an answer, and tells the server's health of one with.
func (t *transfer) noteHealth() {
	switch f := t.failure; {
	case f != nil:
		if f.Half == problem.Token || f.Half == problem.Archive {
			t.metrics.failures.WithLabelValues(t.server, f.Half).Inc()
		}
	case t.remote != 0 && t.remote < http.StatusInternalServerError && t.remote != http.StatusTooManyRequests:
		t.up.health.answered()
	}
}
