package provider

import (
	"errors"
	"time"

	"golang.org/x/time/rate"
)

// The budget of requests for one key on one node (protocol.md, Refusals, backoff,
// budget): whatever goes wrong above, a provider sees no more than this.
const (
	budgetInterval = 5 * time.Second
	budgetBurst    = 3
	// shortLifetime is below what one request per budgetInterval can renew;
	// such tokens get one request per half lifetime.
	shortLifetime = 10 * time.Second
)

var errBudget = errors.New("this node's budget of token requests is used up")

type rateLimiter struct{ limiter *rate.Limiter }

func newRateLimiter() rateLimiter {
	return rateLimiter{rate.NewLimiter(rate.Every(budgetInterval), budgetBurst)}
}

// reserve uses up one request, or says when the next is allowed. Its refusal binds the
// fleet as the provider's would, so that a loop above does not go on with the
// budget of the next node.
func (b rateLimiter) reserve() *Error {
	r := b.limiter.Reserve()
	wait := r.Delay()
	if wait <= 0 {
		return nil
	}
	r.Cancel()
	return &Error{
		Code: CodeUnavailable, RetryAfter: wait, Err: errBudget, unsent: true,
		Hint: "this node's own budget of token requests is used up, and nothing is wrong with the provider; it retries automatically",
	}
}

// recordRequests debits the requests that one call sent beyond the one taken, and fits
// the pace to the token's life.
func (b rateLimiter) recordRequests(requests int, lifetime time.Duration) {
	if extra := requests - 1; extra > 0 {
		b.limiter.ReserveN(time.Now(), min(extra, budgetBurst))
	}
	if lifetime <= 0 {
		return
	}
	interval := budgetInterval
	if lifetime < shortLifetime {
		interval = lifetime / 2
	}
	if every := rate.Every(interval); every != b.limiter.Limit() {
		b.limiter.SetLimit(every)
	}
}
