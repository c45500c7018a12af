package stow

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// burstBytes is how much a Line lets through at once.
const burstBytes = 128 << 10

var (
	errReset    = errors.New("the line was reset")
	errTooLarge = errors.New("the upload is too large")
)

// Limits says what ends the requests on a Line. A zero field sets no limit.
type Limits struct {
	Time       time.Duration // A longer request gets 502.
	Bytes      int64         // A larger request gets 413 when it has sent this much.
	ResetEvery time.Duration // All running requests lose their connections at this interval.
}

// Line is a reverse proxy that stands for a slow uplink and its gateway. All uploads share its speed.
type Line struct {
	limits         Limits
	proxy          *httputil.ReverseProxy
	speed          *rate.Limiter
	firstRequestAt func() time.Time
	bytes          atomic.Int64
}

// NewLine returns a line to target.
func NewLine(target *url.URL, bitsPerSecond float64, limits Limits) *Line {
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	proxy.ErrorHandler = endRequest
	return &Line{limits: limits, proxy: proxy, speed: rate.NewLimiter(rate.Limit(bitsPerSecond/8), burstBytes), firstRequestAt: sync.OnceValue(time.Now)}
}

// Bytes returns how many bytes of uploads have crossed the line.
func (l *Line) Bytes() int64 { return l.bytes.Load() }

// ServeHTTP implements http.Handler.
func (l *Line) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	if l.limits.Time > 0 {
		defer time.AfterFunc(l.limits.Time, func() { cancel(context.DeadlineExceeded) }).Stop()
	}
	if interval := l.limits.ResetEvery; interval > 0 {
		// The first reset comes after half an interval, so that it hits the first study.
		sinceReset := (time.Since(l.firstRequestAt()) + interval/2) % interval
		defer time.AfterFunc(interval-sinceReset, func() { cancel(errReset) }).Stop()
	}
	r = r.WithContext(ctx)
	r.Body = io.NopCloser(&slowBody{source: r.Body, line: l, cancel: cancel})
	l.proxy.ServeHTTP(w, r)
}

func endRequest(w http.ResponseWriter, r *http.Request, _ error) {
	w.Header().Set("Connection", "close")
	switch cause := context.Cause(r.Context()); {
	case errors.Is(cause, errReset):
		panic(http.ErrAbortHandler)
	case errors.Is(cause, errTooLarge):
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	default:
		w.WriteHeader(http.StatusBadGateway)
	}
}

// slowBody reads an upload at the speed of its line.
type slowBody struct {
	source io.Reader
	line   *Line
	cancel context.CancelCauseFunc
	bytes  int64
}

// Read implements io.Reader.
func (b *slowBody) Read(p []byte) (int, error) {
	n, err := b.source.Read(p[:min(len(p), burstBytes)])
	time.Sleep(b.line.speed.ReserveN(time.Now(), n).Delay())
	b.line.bytes.Add(int64(n))
	b.bytes += int64(n)
	if limit := b.line.limits.Bytes; limit > 0 && b.bytes > limit {
		b.cancel(errTooLarge)
		return 0, errTooLarge
	}
	return n, err
}
