//go:build chaos

package sim

import (
	"cmp"
	"errors"
	"net/http"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// This file follows the backoffs that protocol.md documents under "Refusals and backoff". A backoff excuses
// failed requests, and forbids token requests. Whom it binds is derived from the provider's response, and
// not from the product's opinion of it.

const (
	// minBackoffBase is the smallest value from which the upper bound of the next jittered backoff is
	// computed. It is half of backend.FlightBudget, the time that a refusal may take to arrive.
	minBackoffBase = backend.FlightBudget / 2
	// maxOutageBackoff is the longest backoff during an outage, once no token is usable.
	maxOutageBackoff = 5 * time.Second
	// backoffMargin allows for the time between the end of a token request and the start of its backoff.
	backoffMargin = time.Second
	// refusalSpreadTime is how long it takes until every node knows of a refusal.
	refusalSpreadTime = 3 * time.Second
	// refusalMemory is how long after its own node-specific refusal an instance waits for those of others.
	refusalMemory = 5 * time.Minute
	// peerHeadStart is how much earlier such a backoff ends for the other instances.
	peerHeadStart = 20 * time.Second
)

// providerRefusal is a refused token request, with the nodes that could learn of it.
type providerRefusal struct {
	at              time.Duration
	minBackoff      time.Duration // the shortest backoff that the refusal requires
	requester       *nodeInstance
	secret          clientSecret
	component       map[int]bool
	strict          bool // no fault other than the provider's was in effect
	providerOrdered bool // the backoff binds operators too
	nodeSpecific    bool // the backoff binds only instances that were refused too, and ends earlier for them
}

// keyBackoffs records the refusals and backoffs of one key. Each field whose name ends in Until holds
// the latest time at which a backoff of that kind may end.
type keyBackoffs struct {
	lastRefusal *providerRefusal
	jitterBound time.Duration // the upper bound of the jittered backoff, which the fleet shares
	grantedAt   time.Duration // when a token last arrived

	fleetUntil         time.Duration // of a refusal that binds every instance
	refusedPeersUntil  time.Duration // of a node-specific refusal, for the other instances that were refused
	severalFailedUntil time.Duration // of failures on several instances, after which a search for a leader may give up

	ownUntil        map[*nodeInstance]time.Duration // of an instance's own refusal of any kind
	noResponseUntil map[*nodeInstance]time.Duration // of an instance's own request without a response
	refusedAt       map[*nodeInstance]time.Duration // when an instance last had a node-specific refusal
}

func (c *invariantChecker) backoffsOf(k int) *keyBackoffs {
	if c.backoffs[k] == nil {
		c.backoffs[k] = &keyBackoffs{
			ownUntil:        make(map[*nodeInstance]time.Duration),
			noResponseUntil: make(map[*nodeInstance]time.Duration),
			refusedAt:       make(map[*nodeInstance]time.Duration),
		}
	}
	return c.backoffs[k]
}

// recordGrant records that a token has arrived, after which backoffs start small again.
func (b *keyBackoffs) recordGrant(now time.Duration) {
	b.jitterBound = 0
	b.grantedAt = now
}

// wasRefusedSince reports whether the instance remembers a node-specific refusal that came after the given time.
func (b *keyBackoffs) wasRefusedSince(in *nodeInstance, since, now time.Duration) bool {
	at, ever := b.refusedAt[in]
	return ever && at > since && now < at+refusalMemory
}

// anotherEndsAfter reports whether the backoff of an instance other than in ends after the given time.
func anotherEndsAfter(ends map[*nodeInstance]time.Duration, in *nodeInstance, at time.Duration) bool {
	for other, until := range ends {
		if other != in && until > at {
			return true
		}
	}
	return false
}

// isNodeSpecific reports whether the provider has refused a request without asking to wait. In the
// simulation, only a 429 and a 503 have a Retry-After.
func isNodeSpecific(r *backend.Refusal) bool {
	e, ok := errors.AsType[*provider.Error](r.Err)
	return ok && e.Status/100 == 4 && e.Status != http.StatusTooManyRequests
}

// lastUsableUntil returns the time from which no token that has been granted for key k is usable.
func (c *invariantChecker) lastUsableUntil(k int) (until time.Duration) {
	for _, g := range c.w.idp.grants {
		if g.key == k {
			until = max(until, usableUntil(g))
		}
	}
	return until
}

// longestBackoff returns how long the backoff after r may last, and lets the next jittered one grow from it.
func (c *invariantChecker) longestBackoff(k int, r *backend.Refusal) time.Duration {
	b, pause := c.backoffsOf(k), r.RetryAfter
	if pause <= 0 {
		b.jitterBound = min(3*max(b.jitterBound, minBackoffBase), backend.MaxBackoff)
		pause = b.jitterBound
		if r.Reach != backend.ProviderRefused && !r.Client && !r.Deliberate {
			pause = min(pause, max(maxOutageBackoff, c.lastUsableUntil(k)-c.w.now()))
		}
	}
	b.jitterBound = max(b.jitterBound, min(pause, backend.MaxBackoff))
	return pause
}

// recordRefusal records a failed token request, and which instances its backoff may bind.
func (c *invariantChecker) recordRefusal(in *nodeInstance, secret clientSecret, err error) {
	c.w.events.add(in.String(), "key %d refused with secret %d: %v", secret.key, secret.version, err)
	r, ok := errors.AsType[*backend.Refusal](err)
	if !ok || in.dead {
		return
	}
	b, now := c.backoffsOf(secret.key), c.w.now()
	until := now + c.longestBackoff(secret.key, r) + backoffMargin
	if anotherEndsAfter(b.ownUntil, in, now-backend.FlightBudget) && r.Reach != backend.Unreachable {
		b.severalFailedUntil = max(b.severalFailedUntil, until)
	}
	if secret.version == in.node.secretVersions[secret.key] {
		b.ownUntil[in] = until
	} else { // A late failure of an earlier secret has another cache key, and so cannot shorten the current backoff.
		b.ownUntil[in] = max(b.ownUntil[in], until)
	}
	switch {
	case isNodeSpecific(r):
		b.refusedAt[in] = now
		b.refusedPeersUntil = max(b.refusedPeersUntil, until-peerHeadStart)
	case c.bindsFleet(in, b, r):
		b.fleetUntil = max(b.fleetUntil, until)
	}
	if !isNodeSpecific(r) && r.Reach != backend.Unreachable {
		b.noResponseUntil[in] = until
	}
	if !r.Own() {
		b.lastRefusal = &providerRefusal{
			at: now, minBackoff: cmp.Or(r.RetryAfter, backend.MinBackoff), requester: in, secret: secret,
			component: c.w.componentOf(in), strict: !c.networkOrNodeFaultAt(now),
			providerOrdered: r.Reach == backend.ProviderRefused && !isNodeSpecific(r), nodeSpecific: isNodeSpecific(r),
		}
	}
}

// bindsFleet reports whether a refusal that is not node-specific may keep all instances from the provider.
func (c *invariantChecker) bindsFleet(in *nodeInstance, b *keyBackoffs, r *backend.Refusal) bool {
	switch r.Reach {
	case backend.Unreachable: // Other nodes may still reach the provider, unless it has just been unreachable for all.
		return c.unreachableAt > 0 && c.w.now() <= c.unreachableAt+backend.FlightBudget
	case backend.Unanswered: // This needs a second opinion, unless nobody can give one.
		hasNoPeer := len(in.cluster.Members()) == 1 || len(c.w.componentOf(in)) == 1
		return hasNoPeer || anotherEndsAfter(b.noResponseUntil, in, c.w.now()-backend.MaxBackoff)
	default:
		return true
	}
}

// mayBeBackingOff reports whether a backoff excuses the failure of a request. So does the pause that follows
// a failed probe while no node could connect to the provider.
//
// An instance that the provider accepts, and has not refused before, is excused only by a backoff that binds
// everybody, because it would have got a token if it were alone.
func (c *invariantChecker) mayBeBackingOff(request *clientRequest) bool {
	b, in := c.backoffsOf(request.key), request.in
	until := b.fleetUntil
	if c.unreachableAt > 0 {
		until = max(until, c.unreachableAt+maxOutageBackoff)
	}
	if b.wasRefusedSince(in, 0, request.startedAt) && c.w.idp.reachableFrom(in.node.i) {
		until = max(until, b.ownUntil[in], b.refusedPeersUntil)
	}
	if request.startedAt < b.refusedPeersUntil || anotherEndsAfter(b.ownUntil, in, request.startedAt) {
		// Its peers may be unable to ask in its place, and alone it would wait for its own backoff too.
		until = max(until, b.ownUntil[in])
	}
	if c.hasOwnRoute(in.node.i, request.startedAt) {
		return request.startedAt < until
	}
	// The instance depends on its peers, and so on their backoffs.
	return request.startedAt < max(until, b.severalFailedUntil) || c.isPeerRefused(request)
}

// isPeerRefused reports whether a request began during the backoff of another instance that the provider has
// refused, but would accept by now.
func (c *invariantChecker) isPeerRefused(request *clientRequest) bool {
	b := c.backoffsOf(request.key)
	for peer := range b.refusedAt {
		if peer != request.in && c.w.idp.reachableFrom(peer.node.i) && request.startedAt < b.ownUntil[peer] {
			return true
		}
	}
	return false
}

// checkBackoff checks that a token request, which has just reached the provider, does not violate a
// backoff.
func (c *invariantChecker) checkBackoff(in *nodeInstance, secret clientSecret) {
	k := secret.key
	b, now := c.backoffsOf(k), c.w.now()
	r := b.lastRefusal
	switch {
	case r == nil, r.secret != secret, !r.strict, now < r.at+50*time.Millisecond+4*c.w.o.delay, now >= r.at+r.minBackoff-50*time.Millisecond:
	case r.nodeSpecific && now >= r.at+r.minBackoff-peerHeadStart-backoffMargin:
	case r.nodeSpecific && !b.wasRefusedSince(in, b.grantedAt, now):
	case !r.providerOrdered && c.deleteStartedAt[k] >= r.at: // a delete overrides such a backoff and ends it
	case in.startedAt > r.at, !r.component[in.node.i], c.networkOrNodeFaultBetween(r.at, r.at+refusalSpreadTime), c.anyClockJumpedBy(now):
	default:
		c.addViolation(backedOff, "%v asks for key %d %v after %v was refused for %v", in, k, now-r.at, r.requester, r.minBackoff)
	}
}
