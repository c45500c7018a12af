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
	refusedPeerBackoff   = 10 * time.Second // Another node's refusal of that kind binds a refused node this long.
	refusalMemory        = 5 * time.Minute  // A node counts as refused this long, unless it gets a token.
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

// AnyNode stands for the sender of a refusal that may bind every node, because the sender is unknown.
const AnyNode = -1

// Refusal is a token request that the provider has received and not granted.
type Refusal struct {
	Key        string
	Node       int           // the node that sent it, or AnyNode
	At         time.Duration // when the request ended
	Kind       RefusalKind
	RetryAfter time.Duration // the wait that the provider asked for, or 0
}

// Refused records a token request that was not granted. The status is 0 if there was no response,
// and retryAfter is the response's Retry-After header in seconds, or "".
func (b *Book) Refused(key string, node int, at time.Duration, status int, retryAfter string) {
	r := Refusal{Key: key, Node: node, At: at, Kind: refusalKindOf(status)}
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

// isNodeSpecific reports whether the refusal may be due to its node's own key or address.
func (r Refusal) isNodeSpecific() bool {
	return r.Kind == Misconfigured && r.RetryAfter == 0 && r.Node != AnyNode
}

// mayWaitToRetry reports whether a refusal explains why the node of a request has not asked the
// provider again by the given time.
//
// The node-specific refusal of another node explains nothing if this node would have got a token alone.
// That is so unless it has been refused itself, or cannot reach the provider.
func (j *Judge) mayWaitToRetry(o Op, at time.Duration) bool {
	return slices.ContainsFunc(j.Book.Refusals, func(r Refusal) bool {
		if r.Key != o.Key || r.At > at || at-r.At > max(AvailableBound, j.documentedBackoff(r, o.Node)+backoffMargin) {
			return false
		}
		if !r.isNodeSpecific() || r.Node == o.Node || j.hasLostProvider(o.Node, at) {
			return true
		}
		return at-r.At <= refusedPeerBackoff+backoffMargin && j.countsAsRefused(o, at)
	})
}

// hasLostProvider reports whether the node's own traffic to the provider was disturbed shortly before the
// given time, so that it depended on its peers.
func (j *Judge) hasLostProvider(node int, at time.Duration) bool {
	return slices.ContainsFunc(j.Time.During(at-AvailableBound, at), func(m Moment) bool { return m.NoWay[node] > 0 })
}

// countsAsRefused reports whether the node of a request has had a node-specific refusal within
// refusalMemory before the given time, and has not used a newer token since.
func (j *Judge) countsAsRefused(o Op, at time.Duration) bool {
	self, m := map[int]bool{o.Node: true}, j.Time.At(at)
	return slices.ContainsFunc(j.Book.Refusals, func(r Refusal) bool {
		if r.Key != o.Key || r.Node != o.Node || !r.isNodeSpecific() || r.At > at || at-r.At > refusalMemory {
			return false
		}
		return !slices.ContainsFunc(j.Book.Grants, func(g *Grant) bool {
			return g.Key == o.Key && g.Arrived > r.At && g.HeldIn(self, m, at)
		})
	})
}

// isRefusedDuringRotation reports whether the node of a request was refused while the nodes had different
// client secrets. It can then use neither the provider nor the tokens of its peers.
func (j *Judge) isRefusedDuringRotation(o Op) bool {
	isRotating := slices.ContainsFunc(j.Time.During(o.Over-AvailableBound, o.Over), func(m Moment) bool { return m.Secrets > 0 })
	return isRotating && j.countsAsRefused(o, o.Over)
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
