package provider

import (
	"errors"
	"time"

	"golang.org/x/time/rate"

	"orthanc-oauth/internal/util/hint"
)

// The budget is the rate limit of token requests for one key on one node. Whatever goes wrong in
// the calling layers, a provider sees no more requests than this.
const (
	budgetInterval = 5 * time.Second
	budgetBurst    = 3
	// shortLifetime is the lifetime below which one request per budgetInterval is too few to renew
	// a token. Such tokens get one request per half lifetime.
	shortLifetime = 10 * time.Second
)

var errBudget = errors.New("this instance has reached its own rate limit for token requests")

// rateLimiter enforces the budget.
type rateLimiter struct{ limiter *rate.Limiter }

func newRateLimiter() rateLimiter {
	return rateLimiter{rate.NewLimiter(rate.Every(budgetInterval), budgetBurst)}
}

// reserve consumes one request of the budget, or returns an error that says when the next request
// is allowed. That error makes the whole fleet back off, like a refusal by the provider. Otherwise
// a runaway loop would move on to the next node and use up its budget too.
func (l rateLimiter) reserve() *Error {
	r := l.limiter.Reserve()
	wait := r.Delay()
	if wait <= 0 {
		return nil
	}
	r.Cancel()
	return (&Error{
		Code: CodeUnavailable, RetryAfter: wait, Err: errBudget, unsent: true,
	}).WithHint(hint.New("this instance has reached its own rate limit for token requests, and the identity provider is not at fault", hint.Retry))
}

// recordRequests charges the requests that one call sent beyond the reserved one, and adapts the
// rate to the token's lifetime.
func (l rateLimiter) recordRequests(requests int, lifetime time.Duration) {
	if extra := requests - 1; extra > 0 {
		l.limiter.ReserveN(time.Now(), min(extra, budgetBurst))
	}
	if lifetime <= 0 {
		return
	}
	interval := budgetInterval
	if lifetime < shortLifetime {
		interval = lifetime / 2
	}
	if every := rate.Every(interval); every != l.limiter.Limit() {
		l.limiter.SetLimit(every)
	}
}
