//go:build chaos

package sim

import (
	"errors"
	"slices"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/chaos/history"
	"orthanc-oauth/cluster"
)

var errRejected = errors.New("the remote refused")

// Bounds of a get (testing.md, Available).
const maxRequestTime = 10 * time.Second

// recordResult judges the end of a get.
func (w *simWorld) recordResult(g *clientRequest, status int, err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil && status != 200 {
		err = errRejected
	}
	j, now := &w.judge, w.now()
	excused := g.in.dead || g.in.ctx.Err() != nil || g.in.pausedAt >= g.startedAt || g.in.node.pauses > 0
	w.records[g.key].requests = append(w.records[g.key].requests, finishedRequest{g, now, err, excused})
	if excused {
		return err // nobody was there to ask
	}
	j.gets++
	took := now - g.startedAt
	healthy := w.idp.isHealthy() && w.idp.healthySince <= g.startedAt && j.backoffUntil[g.key] <= g.startedAt && !j.repeatedRevokedToken(g.key)
	if healthy {
		j.slowest = max(j.slowest, took)
	}
	switch {
	case errors.Is(err, errRejected) && g.nonReplayable:
		j.lost++ // whether it need have been is judged by the trail
	case errors.Is(err, errRejected), err != nil && g.deniedByServer():
		j.rejected++
		j.checkRejectedRequest(g, healthy, err)
	case err != nil:
		j.failed++
		j.checkFailedRequest(g, healthy, err)
	case now-max(g.startedAt, j.topologyChangedAt, w.idp.reachableSince[g.in.node.i]) > maxRequestTime && healthy:
		j.addViolation(available, "%v waited %v for key %d", g.in, took, g.key)
	}
	return err
}

// checkRejectedRequest judges a get whose replay was refused as well, or that could not be
// replayed for want of another token.
func (j *invariantChecker) checkRejectedRequest(g *clientRequest, healthy bool, err error) {
	if j.cooldownMayApply(g) || j.replacementUnconfirmed(g) || j.belowAmbiguousThreshold(g) || j.w.idp.recentlySingleToken(g.startedAt) || g.tokenRevokedBeforeArrival() || j.revokedSince(g.key, g.startedAt) {
		return // pauses between replacements are due, or the next would do
	}
	j.checkFailedRequest(g, healthy, err)
}

// tokenRevokedBeforeArrival reports whether the token that was refused had been ended before the
// answer that granted it was there. For what replaced another it means that the next
// waits for the pause.
func (g *clientRequest) tokenRevokedBeforeArrival() bool {
	if len(g.attempts) == 0 {
		return false
	}
	last := g.attempts[len(g.attempts)-1].g
	return last.revoked && last.revokedAt <= last.arrivedAt && g.startedAt < last.grantedAt+backend.MinPace+faultTail
}

// revokedSince reports whether the provider has ended a token of a key since then.
func (j *invariantChecker) revokedSince(k int, since time.Duration) bool {
	return slices.ContainsFunc(j.w.idp.grants, func(g *tokenGrant) bool { return g.key == k && g.revoked && g.revokedAt >= since })
}

// deniedByServer reports whether the server refused the get by itself: it may be
// told either, that or why there is no other token.
func (g *clientRequest) deniedByServer() bool {
	return slices.ContainsFunc(g.attempts, func(s sendAttempt) bool { return s.denied })
}

// cooldownMayApply reports whether a server has refused by itself so lately that pauses
// are due: the get's own, or today any of the key.
func (j *invariantChecker) cooldownMayApply(g *clientRequest) bool {
	for n, s := range j.w.servers[g.key] {
		if at, ever := j.deniedAt[s]; ever && at >= g.startedAt-backend.MaxPace && (n == g.to || !history.Replaces) {
			return true
		}
	}
	return false
}

// replacementUnconfirmed reports whether a token that had been refused was replaced so lately that
// the get's server has to wait for the pause, and nobody has said that the server
// takes the replacement: an upload had asked for it, which is not sent again, or
// somebody who is out of reach.
func (j *invariantChecker) replacementUnconfirmed(g *clientRequest) bool {
	var last *tokenGrant
	rejected := false
	for _, o := range j.w.idp.grants {
		if o.key != g.key || o.grantedAt > g.startedAt {
			continue
		}
		if rejected && o.grantedAt > g.startedAt-backend.MinPace {
			last = o
		}
		rejected = rejected || o.reported
	}
	return last != nil && !slices.ContainsFunc(j.w.records[g.key].requests, func(r finishedRequest) bool {
		return r.to == g.to && r.succeededOnRetry() && r.attempts[len(r.attempts)-1].g.grantedAt >= last.grantedAt && (r.in == g.in || !j.fleetFaultBetween(last.grantedAt, j.w.now()))
	})
}

// ambiguousThreshold is how many refusals otherwise than by a 401 make a complaint.
const ambiguousThreshold = 3

// belowAmbiguousThreshold reports whether the server says no in other ways than by a 401, and has not
// yet done so often enough to the node for a complaint.
func (j *invariantChecker) belowAmbiguousThreshold(g *clientRequest) bool {
	if len(g.attempts) == 0 || !g.attempts[len(g.attempts)-1].ambiguous {
		return false
	}
	rejected := 0
	for _, r := range j.w.records[g.key].requests { // this one included
		if r.in != g.in || r.to != g.to {
			continue
		}
		for _, s := range r.attempts {
			if s.ambiguous && s.rejected && s.g == g.attempts[len(g.attempts)-1].g {
				rejected++
			}
		}
	}
	return rejected < ambiguousThreshold
}

// reconnectTimeout is how long a node that found no way may wait until it tries its own
// again, and the flight that then is under way.
const reconnectTimeout = 30*time.Second + backend.FlightBudget

// checkFailedRequest judges a get without a token.
func (j *invariantChecker) checkFailedRequest(g *clientRequest, healthy bool, err error) {
	j.w.events.add(g.in.String(), "get of key %d failed after %v: %v", g.key, j.w.now()-g.startedAt, err)
	reach := j.w.componentOf(g.in)
	topologyStable := j.topologyChangedAt <= g.startedAt
	ownConnectionCounts := topologyStable || !j.lossySince(g.startedAt) // a network that is cut up while it loses packets costs seconds a node
	if healthy {
		for i := range reach {
			if j.w.idp.reachableFrom(i) && (topologyStable || ownConnectionCounts && i == g.in.node.i) && (j.w.idp.reachableSince[i] == 0 || j.w.idp.reachableSince[i] <= g.startedAt-reconnectTimeout) {
				if in := j.w.nodes[i].in; in == nil || !j.canRequestFrom(g.in, in) {
					continue
				}
				j.addViolation(available, "%v got nothing for key %d while n%d can ask: %v", g.in, g.key, i, err)
				return
			}
		}
	}
	if h, t := j.findReachableToken(g, reach); t != nil && topologyStable && !j.repeatedRevokedToken(g.key) && j.canRequestFrom(g.in, h) {
		j.addViolation(available, "%v got nothing for key %d while %v holds %v: %v", g.in, g.key, h, t, err)
	}
}

// lossySince reports whether packets have been lost since an instant.
func (j *invariantChecker) lossySince(since time.Duration) bool {
	return slices.ContainsFunc(j.w.faults, func(f *fault) bool { return f.kind == "loss" && (f.ended < 0 || f.ended >= since) })
}

// discoveryTime is how long those who can reach each other may take to act on it.
const discoveryTime = 3 * time.Second

// repeatedRevokedToken reports whether the provider has repeated a token that the remote
// now refuses. Whoever holds its bytes serves nothing and asks again at leisure.
func (j *invariantChecker) repeatedRevokedToken(k int) bool {
	return slices.ContainsFunc(j.w.idp.grants, func(g *tokenGrant) bool { return g.key == k && g.repeated && g.revoked })
}

// canRequestFrom reports whether an instance can ask another: it sees it as a member, and
// neither has just come into reach.
func (j *invariantChecker) canRequestFrom(in, h *nodeInstance) bool {
	if in == h {
		return true
	}
	// A join takes three round trips to whoever tells of the others.
	since := j.w.now() - discoveryTime - 3*j.w.longestRoundTrip(in)
	return in.startedAt < since && h.startedAt < since && j.topologyChangedAt < since && j.hasMember(in, h)
}

// hasMember reports whether an instance has another among its members, or is it.
func (j *invariantChecker) hasMember(in, h *nodeInstance) bool {
	return slices.ContainsFunc(in.cluster.Members(), func(m cluster.Member) bool { return m.ID == h.cluster.Self().ID })
}

// findReachableToken returns a live token that somebody in reach has held since before the
// get, and has long enough to be worth sharing.
func (j *invariantChecker) findReachableToken(g *clientRequest, reach map[int]bool) (*nodeInstance, *tokenGrant) {
	const minRemaining = 10 * time.Second
	lookupTime := 3 * j.w.longestRoundTrip(g.in) // a connection and a request
	if j.lossySince(g.startedAt - discoveryTime) {
		lookupTime += discoveryTime // the offer may be lost, and a node that is refused asks others every 3 s
	}
	for _, t := range j.w.idp.grants {
		if t.key != g.key || t.revoked || t.deleted || t.inFlight || t.arrivedAt+lookupTime >= g.startedAt || j.w.now() >= surelyValidUntil(t)-minRemaining {
			continue
		}
		for h := range t.holders {
			if !h.dead && reach[h.node.i] && h.node.pauses == 0 {
				return h, t
			}
		}
	}
	return nil, nil
}
