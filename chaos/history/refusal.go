package history

import (
	"net/http"
	"slices"
	"strconv"
	"time"
)

// These are the backoffs that docs/design/protocol.md documents. They are not imported from the
// product, so that a longer backoff there fails the suites.
const (
	minBackoff           = time.Second
	maxBackoff           = time.Minute
	backoffGrowth        = 3 // A growing backoff is at most this many times as long as the previous one.
	outageBackoff        = 5 * time.Second
	malformedBackoff     = 5 * time.Second
	misconfiguredBackoff = 30 * time.Second
)

// backoffMargin allows for the time between the provider's record of a refusal and the start of the
// backoff, and for the time that a failure takes to reach its client.
const backoffMargin = 2 * time.Second

// RefusalKind says which backoff follows a refusal that has no Retry-After.
type RefusalKind string

// These are the kinds of refusals.
const (
	Outage        RefusalKind = "outage"             // a 5xx response, or none
	Throttled     RefusalKind = "throttled"          // a 429 response
	Misconfigured RefusalKind = "misconfigured"      // another 4xx response, as for a wrong client secret
	Malformed     RefusalKind = "malformed response" // any other response without a token
)

// Refusal is a token request that the provider has received and not granted.
type Refusal struct {
	Key        string
	At         time.Duration // when the request ended
	Kind       RefusalKind
	RetryAfter time.Duration // the wait that the provider asked for, or 0
}

// Refused records a token request that was not granted. The status is 0 if there was no response,
// and retryAfter is the response's Retry-After header in seconds, or "".
func (b *Book) Refused(key string, at time.Duration, status int, retryAfter string) {
	r := Refusal{Key: key, At: at, Kind: refusalKindOf(status)}
	if seconds, err := strconv.Atoi(retryAfter); err == nil {
		r.RetryAfter = time.Duration(seconds) * time.Second
	}
	b.Refusals = append(b.Refusals, r)
}

func refusalKindOf(status int) RefusalKind {
	switch {
	case status == 0, status >= http.StatusInternalServerError:
		return Outage
	case status == http.StatusTooManyRequests:
		return Throttled
	case status >= http.StatusBadRequest:
		return Misconfigured
	}
	return Malformed
}

// isWithinRetryAfter reports whether the provider has forbidden token requests at the given time.
func (b *Book) isWithinRetryAfter(key string, at time.Duration) bool {
	return slices.ContainsFunc(b.Refusals, func(r Refusal) bool {
		return r.Key == key && r.At <= at && at < r.At+r.RetryAfter
	})
}

// mayWaitToRetry reports whether a refusal explains why the node of a request has not asked the
// provider again by the given time.
func (j *Judge) mayWaitToRetry(o Op, at time.Duration) bool {
	return slices.ContainsFunc(j.Book.Refusals, func(r Refusal) bool {
		if r.Key != o.Key || r.At > at {
			return false
		}
		return at-r.At <= max(AvailableBound, j.documentedBackoff(r, o.Node)+backoffMargin)
	})
}

// documentedBackoff returns the longest backoff that a node may observe after a refusal.
func (j *Judge) documentedBackoff(r Refusal, node int) time.Duration {
	switch {
	case r.RetryAfter > 0:
		return r.RetryAfter
	case r.Kind == Misconfigured:
		return misconfiguredBackoff
	case r.Kind == Malformed:
		return malformedBackoff
	case r.Kind == Throttled:
		return j.Book.grownBackoff(r)
	}
	// In an outage, the backoff grows only while a token is usable, and ends with that token's
	// lifetime. Requests notice such a backoff only if the token is revoked meanwhile.
	return max(outageBackoff, min(j.Book.grownBackoff(r), j.remainingLifetime(r, node)))
}

// grownBackoff returns the length that a growing backoff can have reached with a refusal, given the
// number of refusals since the last grant.
func (b *Book) grownBackoff(last Refusal) time.Duration {
	var grantedAt time.Duration
	for _, g := range b.Grants {
		if g.Key == last.Key && g.Served <= last.At {
			grantedAt = max(grantedAt, g.Served)
		}
	}
	backoff := minBackoff
	for _, r := range b.Refusals {
		if r.Key == last.Key && grantedAt <= r.At && r.At <= last.At {
			backoff = min(backoffGrowth*backoff, maxBackoff)
		}
	}
	return backoff
}

// remainingLifetime returns how long after a refusal the token expires that the node's component
// was using then. It returns 0 if there was none. A token that has only just been revoked counts,
// because the nodes could not know that when they sent the token request.
func (j *Judge) remainingLifetime(r Refusal, node int) (remaining time.Duration) {
	m := j.Time.At(r.At)
	component := m.Component(node)
	for _, g := range j.Book.Grants {
		if g.Key == r.Key && g.Alive(r.At-backoffMargin) && g.HeldIn(component, m, r.At) {
			remaining = max(remaining, g.expiresAt-r.At)
		}
	}
	return remaining
}
