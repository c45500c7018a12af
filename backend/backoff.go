package backend

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// Bounds of a backoff: decorrelated jitter between MinBackoff and MaxBackoff
// (https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/),
// and MaxRetryAfter for what the provider itself asks for.
const (
	MinBackoff    = time.Second
	MaxBackoff    = time.Minute
	MaxRetryAfter = 10 * time.Minute
)

// Backoff is how long nobody asks the provider for one key. The zero value is
// ready. It is not safe for concurrent use; times are readings of one Clock.
type Backoff struct {
	lastDelay         time.Duration // length of the last pause
	refusedAt         time.Duration // when this node was last refused
	providerDownUntil time.Duration // until when a lack of an answer needs no second opinion
	confirmedUntil    time.Duration // until when a refusal like the last needs none
	ordered           backoffPeriod // what the provider has said holds for operators, too
	overridable       backoffPeriod // any other, which they may go past
}

type backoffPeriod struct {
	until   time.Duration
	refusal Refusal
}

func (p backoffPeriod) activeRefusal(now time.Duration) *Refusal {
	if now >= p.until {
		return nil
	}
	r := p.refusal
	r.RetryAfter = p.until - now
	return &r
}

// Refused notes a refusal at now, which took so long to come, and returns it with the
// pause that follows: at least half of that, as whoever tries next waits as long.
func (b *Backoff) Refused(now, took time.Duration, r *Refusal) *Refusal {
	delay := min(r.RetryAfter, MaxRetryAfter)
	if delay <= 0 {
		minDelay := max(MinBackoff, min(took, FlightBudget)/2) // a stopped machine takes any time
		maxDelay := min(3*max(b.lastDelay, minDelay), MaxBackoff)
		delay = minDelay + rand.N(maxDelay-minDelay+1)
	}
	b.lastDelay, b.refusedAt = min(delay, MaxBackoff), now
	if r.Reach == ProviderRefused {
		b.overridable = backoffPeriod{} // it is over: the provider has answered
	}
	refusal := *r
	refusal.RetryAfter = delay
	b.Adopt(now, &refusal)
	return b.Left(now)
}

// Adopt takes over a refusal whose pause another node has chosen. The longer
// pause wins, so the order of messages does not matter.
func (b *Backoff) Adopt(now time.Duration, r *Refusal) {
	until, period := now+min(r.RetryAfter, MaxRetryAfter), &b.overridable
	if r.Reach == ProviderRefused {
		period = &b.ordered
	}
	if until > period.until {
		*period = backoffPeriod{until, *r}
	}
	b.confirmedUntil = max(b.confirmedUntil, until+MaxBackoff)
	if r.Reach == ProviderDown { // the next to try goes on from here
		b.providerDownUntil = max(b.providerDownUntil, until+MaxBackoff)
		b.lastDelay = max(b.lastDelay, min(r.RetryAfter, MaxBackoff))
	}
}

// Left returns what is left of the pause, or nil when there is none.
func (b *Backoff) Left(now time.Duration) *Refusal {
	if b.ordered.until > b.overridable.until {
		return b.ordered.activeRefusal(now)
	}
	return b.overridable.activeRefusal(now)
}

// isRepeatedRefusal reports whether r has just been met, by this node or by one that told it, and
// nobody has been granted anything since.
func (b *Backoff) isRepeatedRefusal(now time.Duration, r *Refusal) bool {
	return now < b.confirmedUntil && (b.ordered.refusal.Code == r.Code || b.overridable.refusal.Code == r.Code)
}

// Granted notes that another node has been granted what it asked for at asked. If
// that is not before this node was last refused, the provider is not down, and pauses
// start small again. A pause of reach ProviderRefused goes on, as does one of this node's own.
func (b *Backoff) Granted(requestedAt time.Duration) {
	if requestedAt >= b.refusedAt {
		b.lastDelay, b.providerDownUntil, b.confirmedUntil = 0, 0, 0
		b.clearOverridable(ProviderDown)
	}
}

// Reached ends a pause that followed a lost way, which is back.
func (b *Backoff) Reached() { b.clearOverridable(Unreachable) }

func (b *Backoff) clearOverridable(reach Reach) {
	if b.overridable.refusal.Reach == reach {
		b.overridable = backoffPeriod{}
	}
}

// Succeeded ends the backoff.
func (b *Backoff) Succeeded() { *b = Backoff{} }

// AsRefusal returns the Refusal that err is or holds; an internal failure
// becomes one of code INT-001.
func AsRefusal(err error) *Refusal {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r
	}
	return &Refusal{Code: "INT-001", Err: err}
}

// IsShutdown tells a flight that was cancelled because this node stops from one
// that the provider refused: the first says nothing about the provider.
func IsShutdown(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, ErrClosed)
}
