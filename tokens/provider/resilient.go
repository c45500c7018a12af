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

	"github.com/prometheus/client_golang/prometheus"
	"github.com/sony/gobreaker/v2"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/noretry"
	"orthanc-oauth/internal/util/taskgroup"
)

// Fetcher obtains tokens from a provider. Fetch requests a token, and Probe checks that the
// provider is reachable without requesting one. Errors are *Error values.
type Fetcher interface {
	Fetch(ctx context.Context) (Response, error)
	Probe(ctx context.Context) error
}

// Repeater is an optional interface for a Fetcher whose provider keeps returning the same token.
// Repeats returns how long before the token's expiry the provider starts to issue a new one.
// Renewing earlier is pointless.
type Repeater interface{ Repeats() time.Duration }

// RetryStrategy says how the delay between retries grows.
type RetryStrategy string

// The retry strategies, with the names that the Python plugin uses.
const (
	RetryFixed       RetryStrategy = "fixed"
	RetryLinear      RetryStrategy = "linear"
	RetryExponential RetryStrategy = "exponential"
)

const (
	// maxRetries and minRetryDelay limit the requests of one acquisition. A configuration can only
	// lower the first and raise the second, so that a single node cannot flood the fleet's
	// provider.
	maxRetries    = 2
	minRetryDelay = 250 * time.Millisecond
	// minRequestTime is how much time a context must have left for a retry to be worth sending.
	minRequestTime = 500 * time.Millisecond

	defaultBreakerThreshold = 5
	defaultBreakerTimeout   = time.Minute
)

// ResilienceConfig configures a Resilient. The zero value selects the defaults.
type ResilienceConfig struct {
	Server string // the server's name in metrics and logs
	Quiet  *Quiet // shares the backoff after a 429 between the servers of one client; may be nil

	BreakerEnabled   bool
	BreakerThreshold int           // consecutive failures that open the breaker; 5 if 0
	BreakerTimeout   time.Duration // how long the breaker stays open; 60 s if 0

	RetryMaxAttempts  int           // requests per acquisition, including the first; 3 if 0, and never more
	RetryStrategy     RetryStrategy // exponential if empty
	RetryInitialDelay time.Duration // at least 250 ms
	RetryMultiplier   float64       // for the exponential strategy; 2 if 0
	RetryIncrement    time.Duration // for the linear strategy; the initial delay if 0
	RetryMaxDelay     time.Duration // unlimited if 0

	// These optional metrics have one label, which gets the value of Server.
	BreakerState      *prometheus.GaugeVec // 0 closed, 1 open, 2 half-open
	BreakerRejections *prometheus.CounterVec
	Retries           *prometheus.CounterVec

	Log *slog.Logger
}

// Resilient wraps a Fetcher with retries, a rate limit and an optional circuit breaker.
//
// It retries within the context's deadline, and only if the provider itself has said that it did
// not process the request. It never retries a 429, a refusal of the credentials, or a request that
// was written but got no response. Nor does it retry a failed connection, because another node is
// more likely to succeed. During a known outage, a backend that repeats the request every few
// seconds turns the retries off.
type Resilient struct {
	next    Fetcher
	cfg     ResilienceConfig
	budget  rateLimiter
	breaker *gobreaker.CircuitBreaker[Response] // nil if disabled

	mu       sync.Mutex
	openedAt time.Time
	lastErr  *Error   // why the last request failed; nil after a success
	warned   []string // the warnings about non-standard responses that have been logged
}

// NewResilient wraps next.
func NewResilient(next Fetcher, cfg ResilienceConfig) (*Resilient, error) {
	switch cfg.RetryStrategy {
	case "":
		cfg.RetryStrategy = RetryExponential
	case RetryFixed, RetryLinear, RetryExponential:
	default:
		return nil, fmt.Errorf("unknown retry strategy %q; use fixed, linear or exponential", cfg.RetryStrategy)
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	r := &Resilient{next: next, cfg: cfg, budget: newRateLimiter()}
	r.exportBreakerState(gobreaker.StateClosed)
	if cfg.BreakerEnabled {
		r.breaker = gobreaker.NewCircuitBreaker[Response](r.breakerSettings())
	}
	return r, nil
}

func (r *Resilient) breakerSettings() gobreaker.Settings {
	threshold := cmp.Or(max(0, r.cfg.BreakerThreshold), defaultBreakerThreshold)
	r.cfg.BreakerTimeout = cmp.Or(max(0, r.cfg.BreakerTimeout), defaultBreakerTimeout)
	return gobreaker.Settings{
		Name:        r.cfg.Server,
		MaxRequests: 1, // when half-open, let only one request through
		Timeout:     r.cfg.BreakerTimeout,
		ReadyToTrip: func(c gobreaker.Counts) bool { return int64(c.ConsecutiveFailures) >= int64(threshold) },
		// Neither a cancellation nor the local rate limit says anything about the provider.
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
	r.exportBreakerState(to)
	r.cfg.Log.Warn("circuit breaker of token endpoint changed", "server", server, "from", from.String(), "to", to.String(), "hint", breakerHint(to))
}

// breakerHint tells an operator what a state of the circuit breaker means.
func breakerHint(s gobreaker.State) string {
	switch s {
	case gobreaker.StateOpen:
		return "token requests are paused after repeated failures, so transfers fail once the current token expires; run orthanc-oauth doctor to find the cause"
	case gobreaker.StateHalfOpen:
		return "one token request now tests whether the identity provider works again; no action is needed"
	default:
		return "token requests work again; no action is needed"
	}
}

// exportBreakerState sets the gauge to the value that the Python plugin's dashboards expect.
func (r *Resilient) exportBreakerState(s gobreaker.State) {
	if r.cfg.BreakerState != nil {
		r.cfg.BreakerState.WithLabelValues(r.cfg.Server).Set(map[gobreaker.State]float64{gobreaker.StateOpen: 1, gobreaker.StateHalfOpen: 2}[s])
	}
}

func (r *Resilient) count(counter *prometheus.CounterVec) {
	if counter != nil {
		counter.WithLabelValues(r.cfg.Server).Inc()
	}
}

// Probe connects to the wrapped provider without requesting a token. It bypasses the rate limit and
// the circuit breaker.
func (r *Resilient) Probe(ctx context.Context) error { return r.next.Probe(ctx) }

// Fetch obtains a token from the wrapped provider.
func (r *Resilient) Fetch(ctx context.Context) (Response, error) {
	if r.breaker == nil {
		return r.fetchWithRetries(ctx)
	}
	resp, err := r.breaker.Execute(func() (Response, error) { return r.fetchWithRetries(ctx) })
	if errors.Is(err, gobreaker.ErrOpenState) || errors.Is(err, gobreaker.ErrTooManyRequests) {
		r.count(r.cfg.BreakerRejections)
		return Response{}, r.withLastFailureAsCause((&Error{
			Code: CodeUnavailable, RetryAfter: r.breakerRetryAfter(), Err: err, unsent: true,
		}).WithHint(hint.New("token requests for this server are paused after repeated failures (the circuit breaker is open)", "see the log for the cause")))
	}
	return resp, err
}

// breakerRetryAfter returns how long until the breaker lets the next request through. It is at
// least one second, because a half-open breaker waits for its trial request.
func (r *Resilient) breakerRetryAfter() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(time.Second, r.cfg.BreakerTimeout-time.Since(r.openedAt))
}

// fetchWithRetries sends a request and at most maxRetries retries.
func (r *Resilient) fetchWithRetries(ctx context.Context) (Response, error) {
	if throttle := r.cfg.Quiet.activeThrottle(); throttle != nil {
		return Response{}, throttle
	}
	if denied := r.budget.reserve(); denied != nil {
		return Response{}, r.withLastFailureAsCause(denied)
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
		if !e.Retryable || noretry.IsSet(ctx) || n >= r.maxAttempts() || !r.waitBeforeRetry(ctx, n) || r.budget.reserve() != nil {
			return Response{}, err
		}
		r.count(r.cfg.Retries)
	}
}

// setLastError records the result of the last request, which is nil after a success.
func (r *Resilient) setLastError(e *Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastErr = e
}

// logWarningsOnce logs each warning only the first time that it occurs.
func (r *Resilient) logWarningsOnce(warnings []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range warnings {
		if !slices.Contains(r.warned, w) {
			r.warned = append(r.warned, w)
			r.cfg.Log.Warn("token response violates the OAuth2 standard, token accepted anyway", "server", r.cfg.Server, "warning", w,
				"hint", "no action is needed; you can report the warning to the identity provider's operator")
		}
	}
}

// withLastFailureAsCause adds the last real failure to an error of the rate limit or the circuit breaker. An
// operator needs to read that the connection was refused, not just that it was tried too often.
func (r *Resilient) withLastFailureAsCause(denied *Error) *Error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lastErr == nil {
		return denied
	}
	e := *r.lastErr
	e.RetryAfter, e.Retryable, e.unsent, e.Err = denied.RetryAfter, false, true, fmt.Errorf("%w; the last request: %w", denied.Err, r.lastErr)
	return &e
}

// maxAttempts returns how many requests one acquisition may send, which is at most three. A request
// is repeated only if the provider says that it did nothing and may succeed later. Once the provider
// is known to be down and callers have no usable token, an acquisition is a single request.
func (r *Resilient) maxAttempts() int {
	if n := r.cfg.RetryMaxAttempts; n > 0 {
		return min(n, 1+maxRetries)
	}
	return 1 + maxRetries
}

// waitBeforeRetry waits before retry n and reports whether to send it. It returns false at once if
// ctx would have too little time left afterwards.
func (r *Resilient) waitBeforeRetry(ctx context.Context, n int) bool {
	d := r.retryDelay(n)
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < d+minRequestTime {
		return false
	}
	return taskgroup.Sleep(ctx, d)
}

// retryDelay returns the delay before retry n. It adds up to 20% of jitter to spread the retries of
// a fleet.
func (r *Resilient) retryDelay(n int) time.Duration {
	d := max(r.cfg.RetryInitialDelay, minRetryDelay)
	switch r.cfg.RetryStrategy {
	case RetryLinear:
		step := cmp.Or(max(0, r.cfg.RetryIncrement), d)
		d += time.Duration(n-1) * step
	case RetryExponential:
		factor := r.cfg.RetryMultiplier
		if factor < 1 {
			factor = 2
		}
		for range n - 1 {
			// Cap the product at an hour, far beyond any deadline, so that it cannot overflow.
			d = time.Duration(min(float64(d)*factor, float64(time.Hour)))
		}
	}
	if limit := r.cfg.RetryMaxDelay; limit > 0 {
		d = max(min(d, limit), minRetryDelay)
	}
	return d + rand.N(d/5+1)
}
