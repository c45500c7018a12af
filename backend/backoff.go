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
	last    time.Duration // length of the last pause
	refused time.Duration // when this node was last refused
	silent  time.Duration // until when a lack of an answer needs no second opinion
	sure    time.Duration // until when a refusal like the last needs none
	word    pause         // what the provider has said holds for operators, too
	trouble pause         // any other, which they may go past
}

type pause struct {
	until time.Duration
	why   Refusal
}

func (p pause) left(now time.Duration) *Refusal {
	if now >= p.until {
		return nil
	}
	r := p.why
	r.RetryAfter = p.until - now
	return &r
}

// Refused notes a refusal at now, which took so long to come, and returns it with the
// pause that follows: at least half of that, as whoever tries next waits as long.
func (b *Backoff) Refused(now, took time.Duration, r *Refusal) *Refusal {
	after := min(r.RetryAfter, MaxRetryAfter)
	if after <= 0 {
		least := max(MinBackoff, min(took, FlightBudget)/2) // a stopped machine takes any time
		ceiling := min(3*max(b.last, least), MaxBackoff)
		after = least + rand.N(ceiling-least+1)
	}
	b.last, b.refused = min(after, MaxBackoff), now
	if r.Reach == ProviderRefused {
		b.trouble = pause{} // it is over: the provider has answered
	}
	why := *r
	why.RetryAfter = after
	b.Adopt(now, &why)
	return b.Left(now)
}

// Adopt takes over a refusal whose pause another node has chosen. The longer
// pause wins, so the order of messages does not matter.
func (b *Backoff) Adopt(now time.Duration, r *Refusal) {
	until, held := now+min(r.RetryAfter, MaxRetryAfter), &b.trouble
	if r.Reach == ProviderRefused {
		held = &b.word
	}
	if until > held.until {
		*held = pause{until, *r}
	}
	b.sure = max(b.sure, until+MaxBackoff)
	if r.Reach == ProviderDown { // the next to try goes on from here
		b.silent = max(b.silent, until+MaxBackoff)
		b.last = max(b.last, min(r.RetryAfter, MaxBackoff))
	}
}

// Left returns what is left of the pause, or nil when there is none.
func (b *Backoff) Left(now time.Duration) *Refusal {
	if b.word.until > b.trouble.until {
		return b.word.left(now)
	}
	return b.trouble.left(now)
}

// repeats reports whether r has just been met, by this node or by one that told it, and
// nobody has been granted anything since.
func (b *Backoff) repeats(now time.Duration, r *Refusal) bool {
	return now < b.sure && (b.word.why.Code == r.Code || b.trouble.why.Code == r.Code)
}

// Granted notes that another node has been granted what it asked for at asked. If
// that is not before this node was last refused, the provider is not down, and pauses
// start small again. A pause of reach ProviderRefused goes on, as does one of this node's own.
func (b *Backoff) Granted(asked time.Duration) {
	if asked >= b.refused {
		b.last, b.silent, b.sure = 0, 0, 0
		b.end(ProviderDown)
	}
}

// Reached ends a pause that followed a lost way, which is back.
func (b *Backoff) Reached() { b.end(Unreachable) }

func (b *Backoff) end(reach Reach) {
	if b.trouble.why.Reach == reach {
		b.trouble = pause{}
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
