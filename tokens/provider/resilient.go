package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/sony/gobreaker/v2"
)

// Fetcher obtains a token, and says whether its provider can be reached without
// asking it for one. Failures are *Error values.
type Fetcher interface {
	Fetch(ctx context.Context) (Response, error)
	Probe(ctx context.Context) error
}

// Repeater is a Fetcher whose provider sends the same token until so long before its end. To
// renew it earlier is of no use.
type Repeater interface{ Repeats() time.Duration }

// RetryStrategy is how the pause between retries grows.
type RetryStrategy string

// The strategies, by the names of the Python plugin.
const (
	RetryFixed       RetryStrategy = "fixed"
	RetryLinear      RetryStrategy = "linear"
	RetryExponential RetryStrategy = "exponential"
)

const (
	// maxRetries and minRetryDelay bound what one acquisition sends. A
	// configuration can lower the first and raise the second, nothing else:
	// a fleet's quiet is not one node's to break.
	maxRetries    = 2
	minRetryDelay = 250 * time.Millisecond
	// minRequestTime is what a retry must have left of its context to be worth
	// sending.
	minRequestTime = 500 * time.Millisecond

	defaultBreakerThreshold = 5
	defaultBreakerTimeout   = time.Minute
)

// ResilienceConfig tunes a Resilient. The zero value is the default.
type ResilienceConfig struct {
	Server string // label of metrics and logs
	Quiet  *Quiet // shared by the servers of one client; nil: this one's 429 is its own

	BreakerEnabled   bool
	BreakerThreshold int           // failures in a row that open it; 5 when 0
	BreakerTimeout   time.Duration // how long it stays open; 60 s when 0

	RetryMaxAttempts  int           // requests per acquisition, the first included; 3 when 0, never more
	RetryStrategy     RetryStrategy // exponential when empty
	RetryInitialDelay time.Duration // raised to 250 ms
	RetryMultiplier   float64       // exponential; 2 when 0
	RetryIncrement    time.Duration // linear; the initial delay when 0
	RetryMaxDelay     time.Duration // no bound when 0

	Metrics *Metrics // counts nowhere when nil
	Log     *slog.Logger
}

// Resilient stands in front of a Fetcher: it repeats what may succeed at once,
// within the time of the context and a budget of requests, and stops asking
// where a circuit breaker is configured and open. It repeats only what the provider
// itself has said not to have done: never a 429, a refusal of credentials, a
// request that was written and not answered, nor one that found no way, for which
// another node is the better try.
type Resilient struct {
	next    Fetcher
	cfg     ResilienceConfig
	budget  rateLimiter
	breaker *gobreaker.CircuitBreaker[Response] // nil when disabled

	mu       sync.Mutex
	openedAt time.Time
	lastErr  *Error   // why the last request failed; nil after a success
	warned   []string // what has been logged of answers that are taken although they are wrong
}

// NewResilient wraps next.
func NewResilient(next Fetcher, cfg ResilienceConfig) (*Resilient, error) {
	switch cfg.RetryStrategy {
	case "":
		cfg.RetryStrategy = RetryExponential
	case RetryFixed, RetryLinear, RetryExponential:
	default:
		return nil, fmt.Errorf("retry strategy %q: want fixed, linear or exponential", cfg.RetryStrategy)
	}
	if cfg.Metrics == nil {
		cfg.Metrics, _ = NewMetrics(nil) // fails only where it registers
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	r := &Resilient{next: next, cfg: cfg, budget: newRateLimiter()}
	cfg.Metrics.breakerState.WithLabelValues(cfg.Server).Set(breakerGaugeValue(gobreaker.StateClosed))
	if cfg.BreakerEnabled {
		r.breaker = gobreaker.NewCircuitBreaker[Response](r.breakerSettings())
	}
	return r, nil
}

func (r *Resilient) breakerSettings() gobreaker.Settings {
	threshold := r.cfg.BreakerThreshold
	if threshold <= 0 {
		threshold = defaultBreakerThreshold
	}
	r.cfg.BreakerTimeout = cmp.Or(max(0, r.cfg.BreakerTimeout), defaultBreakerTimeout)
	return gobreaker.Settings{
		Name:        r.cfg.Server,
		MaxRequests: 1, // half-open lets one through, not a herd
		Timeout:     r.cfg.BreakerTimeout,
		ReadyToTrip: func(c gobreaker.Counts) bool { return int64(c.ConsecutiveFailures) >= int64(threshold) },
		// Neither our own stop nor our own budget says anything of the provider.
		IsExcluded: func(err error) bool {
			return errors.Is(err, context.Canceled) || errors.Is(err, errBudget)
		},
		OnStateChange: r.onBreakerChange,
	}
}

func (r *Resilient) onBreakerChange(server string, from, to gobreaker.State) {
	if to == gobreaker.StateOpen {
		r.mu.Lock()
		r.openedAt = time.Now()
		r.mu.Unlock()
	}
	r.cfg.Metrics.breakerState.WithLabelValues(server).Set(breakerGaugeValue(to))
	r.cfg.Log.Warn("circuit breaker of token endpoint changed", "server", server, "from", from.String(), "to", to.String())
}

// breakerGaugeValue maps a state to what dashboards of the Python plugin expect.
func breakerGaugeValue(s gobreaker.State) float64 {
	return map[gobreaker.State]float64{gobreaker.StateOpen: 1, gobreaker.StateHalfOpen: 2}[s]
}

// Probe reaches the wrapped provider without a request. It costs no budget, and an
// open breaker is not asked.
func (r *Resilient) Probe(ctx context.Context) error { return r.next.Probe(ctx) }

// Fetch obtains a token from the wrapped provider.
func (r *Resilient) Fetch(ctx context.Context) (Response, error) {
	if r.breaker == nil {
		return r.fetchWithRetries(ctx)
	}
	resp, err := r.breaker.Execute(func() (Response, error) { return r.fetchWithRetries(ctx) })
	if errors.Is(err, gobreaker.ErrOpenState) || errors.Is(err, gobreaker.ErrTooManyRequests) {
		r.cfg.Metrics.rejections.WithLabelValues(r.cfg.Server).Inc()
		return Response{}, r.withLastCause(&Error{
			Code: CodeUnavailable, RetryAfter: r.breakerRetryAfter(), Err: err, unsent: true,
			Hint: "the circuit breaker of this server is open after repeated failures; the log has their cause",
		})
	}
	return resp, err
}

// breakerRetryAfter is when the breaker lets the next request through, at least a
// second, as one that is half-open waits for the request under way.
func (r *Resilient) breakerRetryAfter() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(time.Second, r.cfg.BreakerTimeout-time.Since(r.openedAt))
}

// fetchWithRetries sends a request and at most maxRetries more.
func (r *Resilient) fetchWithRetries(ctx context.Context) (Response, error) {
	if throttle := r.cfg.Quiet.activeThrottle(); throttle != nil {
		return Response{}, throttle
	}
	if denied := r.budget.reserve(); denied != nil {
		return Response{}, r.withLastCause(denied)
	}
	for n := 1; ; n++ {
		resp, err := r.next.Fetch(ctx)
		if err == nil {
			r.setLastError(nil)
			r.logWarningsOnce(resp.Warnings)
			r.budget.recordRequests(resp.Requests, resp.Lifetime)
			return resp, nil
		}
		e, ok := errors.AsType[*Error](err)
		if !ok {
			return Response{}, err
		}
		r.setLastError(e)
		r.cfg.Quiet.recordThrottle(e)
		r.budget.recordRequests(e.Requests, 0)
		if !e.Retryable || n >= r.maxAttempts() || !r.waitBeforeRetry(ctx, n) || r.budget.reserve() != nil {
			return Response{}, err
		}
		r.cfg.Metrics.retries.WithLabelValues(r.cfg.Server).Inc()
	}
}

// setLastError remembers how the last request went.
func (r *Resilient) setLastError(e *Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastErr = e
}

// logWarningsOnce logs each warning once.
func (r *Resilient) logWarningsOnce(warnings []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range warnings {
		if !slices.Contains(r.warned, w) {
			r.warned = append(r.warned, w)
			r.cfg.Log.Warn("token response violates the OAuth2 standard, token accepted anyway", "server", r.cfg.Server, "warning", w)
		}
	}
}

// withLastCause gives a spent budget, or an open breaker, the cause behind it: an operator is
// to read that the connection is refused, not that it was tried too often.
func (r *Resilient) withLastCause(denied *Error) *Error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lastErr == nil {
		return denied
	}
	e := *r.lastErr
	e.RetryAfter, e.Retryable, e.unsent, e.Err = denied.RetryAfter, false, true, fmt.Errorf("%w; the last request: %w", denied.Err, r.lastErr)
	return &e
}

func (r *Resilient) maxAttempts() int {
	if n := r.cfg.RetryMaxAttempts; n > 0 {
		return min(n, 1+maxRetries)
	}
	return 1 + maxRetries
}

// waitBeforeRetry waits before retry n and reports whether ctx has time left for it.
func (r *Resilient) waitBeforeRetry(ctx context.Context, n int) bool {
	d := r.retryDelay(n)
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < d+minRequestTime {
		return false
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

// retryDelay is the pause before retry n, with a fifth of jitter so that a fleet's
// retries spread.
func (r *Resilient) retryDelay(n int) time.Duration {
	d := max(r.cfg.RetryInitialDelay, minRetryDelay)
	switch r.cfg.RetryStrategy {
	case RetryLinear:
		step := r.cfg.RetryIncrement
		if step <= 0 {
			step = d
		}
		d += time.Duration(n-1) * step
	case RetryExponential:
		factor := r.cfg.RetryMultiplier
		if factor < 1 {
			factor = 2
		}
		for range n - 1 {
			// A product beyond any context's time must not overflow.
			d = time.Duration(min(float64(d)*factor, float64(time.Hour)))
		}
	}
	if limit := r.cfg.RetryMaxDelay; limit > 0 {
		d = max(min(d, limit), minRetryDelay)
	}
	return d + rand.N(d/5+1)
}
