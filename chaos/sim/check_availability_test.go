//go:build chaos

package sim

import (
	"errors"
	"slices"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
)

var errRejected = errors.New("the archive rejected the token")

// maxRequestTime is the longest that a request may wait for a token (testing.md, Available).
const maxRequestTime = 10 * time.Second

// recordResult records and checks the result of a request. It returns the request's error.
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
		return err // the instance was stopped or paused meanwhile
	}
	j.gets++
	took := now - g.startedAt
	healthy := w.idp.isHealthy() && w.idp.healthySince <= g.startedAt && j.backoffUntil[g.key] <= g.startedAt && !j.repeatedRevokedToken(g.key)
	if healthy {
		j.slowest = max(j.slowest, took)
	}
	switch {
	case errors.Is(err, errRejected) && g.nonReplayable:
		j.lost++ // the key's Trail decides whether the loss was avoidable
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

// checkRejectedRequest checks a request whose retry was rejected too, or that could not be retried
// because no other token was available.
func (c *invariantChecker) checkRejectedRequest(g *clientRequest, healthy bool, err error) {
	if c.cooldownMayApply(g) || c.replacementUnconfirmed(g) || c.belowAmbiguousThreshold(g) || c.w.idp.recentlySingleToken(g.startedAt) || g.tokenRevokedBeforeArrival() || c.revokedSince(g.key, g.startedAt) {
		return // a replacement cooldown applies, or the next token would work
	}
	c.checkFailedRequest(g, healthy, err)
}

// tokenRevokedBeforeArrival reports whether the rejected token was already revoked when the
// provider's response reached the node, and the request began soon after that grant. Such a request
// may fail: if the token was itself a replacement, the next replacement has to wait for the
// cooldown.
func (r *clientRequest) tokenRevokedBeforeArrival() bool {
	if len(r.attempts) == 0 {
		return false
	}
	last := r.attempts[len(r.attempts)-1].g
	return last.revoked && last.revokedAt <= last.arrivedAt && r.startedAt < last.grantedAt+backend.MinPace+faultTail
}

// revokedSince reports whether the provider has revoked a token of key k since the given time.
func (c *invariantChecker) revokedSince(k int, since time.Duration) bool {
	return slices.ContainsFunc(c.w.idp.grants, func(g *tokenGrant) bool { return g.key == k && g.revoked && g.revokedAt >= since })
}

// deniedByServer reports whether the server rejected the request although its token was valid. The
// caller may then get either that rejection or the reason why there is no other token.
func (r *clientRequest) deniedByServer() bool {
	return slices.ContainsFunc(r.attempts, func(s sendAttempt) bool { return s.denied })
}

// cooldownMayApply reports whether the request's server rejected a valid token so recently that a
// replacement cooldown may still be in effect.
func (c *invariantChecker) cooldownMayApply(g *clientRequest) bool {
	at, ever := c.deniedAt[c.w.servers[g.key][g.to]]
	return ever && at >= g.startedAt-backend.MaxPace
}

// replacementUnconfirmed reports whether the request's server may still be in the cooldown of a
// recent replacement. The cooldown ends early only if a node confirms that the server accepts the
// replacement, which takes a successful retry. No confirmation arrives if the replacement was
// requested by an upload, which is not retried, or by an unreachable node.
func (c *invariantChecker) replacementUnconfirmed(g *clientRequest) bool {
	var last *tokenGrant
	rejected := false
	for _, o := range c.w.idp.grants {
		if o.key != g.key || o.grantedAt > g.startedAt {
			continue
		}
		if rejected && o.grantedAt > g.startedAt-backend.MinPace {
			last = o
		}
		rejected = rejected || o.reported
	}
	return last != nil && !slices.ContainsFunc(c.w.records[g.key].requests, func(r finishedRequest) bool {
		return r.to == g.to && r.succeededOnRetry() && r.attempts[len(r.attempts)-1].g.grantedAt >= last.grantedAt && (r.in == g.in || !c.networkOrNodeFaultBetween(last.grantedAt, c.w.now()))
	})
}

// ambiguousThreshold is the number of ambiguous rejections (other than a 401) that cause a
// rejection report.
const ambiguousThreshold = 3

// belowAmbiguousThreshold reports whether the request was rejected ambiguously and its node has not
// yet seen enough such rejections to request a replacement.
func (c *invariantChecker) belowAmbiguousThreshold(g *clientRequest) bool {
	if len(g.attempts) == 0 || !g.attempts[len(g.attempts)-1].ambiguous {
		return false
	}
	rejected := 0
	for _, r := range c.w.records[g.key].requests { // includes this request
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

// reconnectTimeout is how long a node that could not reach the provider may wait before it tries
// again, plus the duration of the flight (singleflight call) that may then be running.
const reconnectTimeout = 30*time.Second + backend.FlightBudget

// checkFailedRequest checks a request that got no token.
func (c *invariantChecker) checkFailedRequest(g *clientRequest, healthy bool, err error) {
	c.w.events.add(g.in.String(), "get of key %d failed after %v: %v", g.key, c.w.now()-g.startedAt, err)
	reach := c.w.componentOf(g.in)
	topologyStable := c.topologyChangedAt <= g.startedAt
	ownConnectionCounts := topologyStable || !c.lossySince(g.startedAt) // During packet loss, a partition costs seconds for each peer that the node tries, so the request may time out first.
	if healthy {
		for i := range reach {
			if c.w.idp.reachableFrom(i) && (topologyStable || ownConnectionCounts && i == g.in.node.i) && (c.w.idp.reachableSince[i] == 0 || c.w.idp.reachableSince[i] <= g.startedAt-reconnectTimeout) {
				if in := c.w.nodes[i].in; in == nil || !c.canRequestFrom(g.in, in) {
					continue
				}
				c.addViolation(available, "%v got no token for key %d although n%d can reach the provider: %v", g.in, g.key, i, err)
				return
			}
		}
	}
	if h, t := c.findReachableToken(g, reach); t != nil && topologyStable && !c.repeatedRevokedToken(g.key) && c.canRequestFrom(g.in, h) {
		c.addViolation(available, "%v got no token for key %d although %v holds %v: %v", g.in, g.key, h, t, err)
	}
}

// lossySince reports whether a packet loss fault has been active since the given time.
func (c *invariantChecker) lossySince(since time.Duration) bool {
	return slices.ContainsFunc(c.w.faults, func(f *fault) bool { return f.kind == "loss" && (f.ended < 0 || f.ended >= since) })
}

// discoveryTime is how long nodes may take to notice that they can reach each other.
const discoveryTime = 3 * time.Second

// repeatedRevokedToken reports whether the provider has granted a token of key k more than once,
// and that token is now revoked. Failures are then excused: a node that holds this token cannot
// serve requests, and waits for the cooldown before it requests another.
func (c *invariantChecker) repeatedRevokedToken(k int) bool {
	return slices.ContainsFunc(c.w.idp.grants, func(g *tokenGrant) bool { return g.key == k && g.repeated && g.revoked })
}

// canRequestFrom reports whether the instance in can be expected to get a token from h. That
// requires that h is in its member list, and that both have had time to discover each other since
// their start and since the last change of the topology.
func (c *invariantChecker) canRequestFrom(in, h *nodeInstance) bool {
	if in == h {
		return true
	}
	// A join takes three round trips to the node that supplies the member list.
	since := c.w.now() - discoveryTime - 3*c.w.longestRoundTrip(in)
	return in.startedAt < since && h.startedAt < since && c.topologyChangedAt < since && c.hasMember(in, h)
}

// hasMember reports whether h is in the member list of in, which includes in itself.
func (c *invariantChecker) hasMember(in, h *nodeInstance) bool {
	return slices.ContainsFunc(in.cluster.Members(), func(m cluster.Member) bool { return m.ID == h.cluster.Self().ID })
}

// findReachableToken returns a live token and its holder, if a reachable node has held the token
// since before the request and it lives long enough to be worth sharing.
func (c *invariantChecker) findReachableToken(g *clientRequest, reach map[int]bool) (*nodeInstance, *tokenGrant) {
	const minRemaining = 10 * time.Second
	lookupTime := 3 * c.w.longestRoundTrip(g.in) // time to connect and make one request
	if c.lossySince(g.startedAt - discoveryTime) {
		lookupTime += discoveryTime // The digest that announces the token may be lost. A node whose token request was refused then finds the token only when it queries its peers, every 3 s.
	}
	for _, t := range c.w.idp.grants {
		if t.key != g.key || t.revoked || t.deleted || t.inFlight || t.arrivedAt+lookupTime >= g.startedAt || c.w.now() >= surelyValidUntil(t)-minRemaining {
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
