//go:build chaos

package sim

import (
	"context"
	"slices"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/chaos/history"
)

// reportedDelete is a Delete or a Clear that has reported success for one secret. The check of such
// deletes knows nothing of floors, so it also finds a floor that is too low.
type reportedDelete struct {
	deleter    *nodeInstance
	secret     clientSecret
	startedAt  time.Duration
	finishedAt time.Duration
}

// recordDeleteSuccess records that a delete of the given secrets' tokens has just succeeded. If a secret
// was replaced during the delete, the floor may have risen when the instance could no longer pass it
// on. The protocol allows such a delete to be lost.
func (w *simWorld) recordDeleteSuccess(in *nodeInstance, startedAt time.Duration, secrets ...clientSecret) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range secrets {
		w.records[s.key].deletes = append(w.records[s.key].deletes, reportedDelete{in, s, startedAt, w.now()})
		if current := (clientSecret{s.key, in.node.secretVersions[s.key]}); current != s {
			w.records[s.key].endSharingOfFloors(in, current)
		}
	}
}

// recordDropOfEarlierSecrets records that an operator begins to delete the token of key k. An instance
// that has only tokens of earlier secrets drops them at once, before the delete has a floor.
func (w *simWorld) recordDropOfEarlierSecrets(in *nodeInstance, k int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	hasEarlier := false
	for g := range in.gens {
		if g.key != k {
			continue
		}
		if in.hasSecretOf(g) {
			return
		}
		hasEarlier = true
	}
	if hasEarlier {
		w.records[k].forgotten = append(w.records[k].forgotten, history.Forgot{At: w.now(), Who: in.holder()})
	}
}

// covers reports whether the delete promises the end of a token. A provider may repeat any token. A
// token that was requested just before the delete may count as its running acquisition.
func (d reportedDelete) covers(g *tokenGrant) bool {
	switch {
	case g.repeated, g.inFlight, g.arrivedAt >= d.startedAt:
		return false
	case g.secret == d.secret:
		return g.requestedAt < d.startedAt-backend.FlightBudget-history.Hops
	}
	return g.secret.version < d.secret.version
}

// minSharedLifetime is the remaining lifetime below which nodes do not tell each other of a token.
const minSharedLifetime = 10 * time.Second

// checkReportedDeletes checks that a token that the instance is sending was not granted before a
// delete. That holds for the deleter at once, and for any other instance with its secret once the two
// are connected.
func (c *invariantChecker) checkReportedDeletes(in *nodeInstance, g *tokenGrant) {
	if in.dead {
		return
	}
	now := c.w.now()
	for _, d := range c.w.records[g.key].deletes {
		deleter := d.deleter
		hasSecret := in.node.secretVersions[g.key] == d.secret.version && deleter.node.secretVersions[g.key] == d.secret.version
		// A jump of the deleter's clock makes tokens look younger than the delete.
		if now <= d.finishedAt || !d.covers(g) || !hasSecret || deleter.dead || deleter.node.clockJumpedAt >= d.startedAt {
			continue
		}
		since := now - history.DeletedBound
		isConnected := since > d.finishedAt && c.w.topology.Together(deleter.holder(), in.holder(), since, now) && c.w.topology.Calm(since, now)
		isHidden := usableUntil(g)-now < minSharedLifetime || in.hasReceivedNewerThan(g) // The deleter never sees such a token.
		if in == deleter || isConnected && !isHidden {
			c.addViolation(deleted, "%v sends %v, although %v reported its delete at %.1f s", in, g, deleter, d.finishedAt.Seconds())
			return
		}
	}
}

// hasReceivedNewerThan reports whether the instance has received a newer token of g's secret. It then
// sends g only as a fallback, while a server rejects that token.
func (in *nodeInstance) hasReceivedNewerThan(g *tokenGrant) bool {
	for other := range in.gens {
		if other.secret == g.secret && other.newerThan(g) {
			return true
		}
	}
	return false
}

const (
	// clearTimeout is how long the command clear waits for an instance.
	clearTimeout = 5 * time.Second
	// clearWithin is how long a Clear may take, however many peers hang.
	clearWithin = 3 * time.Second
)

// clearTokens clears the cache through an instance, as the command does, and checks the result.
func (w *simWorld) clearTokens(in *nodeInstance) {
	ctx, cancel := context.WithTimeout(in.ctx, clearTimeout)
	defer cancel()
	for k := range in.clients {
		w.recordDropOfEarlierSecrets(in, k)
	}
	startedAt := w.now()
	err := in.manager.Clear(ctx)
	w.events.add(in.String(), "has cleared the cache: %v", err)
	w.mu.Lock()
	defer w.mu.Unlock()
	j := &w.judge
	if in.ctx.Err() != nil {
		return
	}
	j.checkIsCleared(in, in, startedAt)
	if j.hasLinkFaultSince(startedAt) || !in.isSteadySince(startedAt-faultTail) {
		return
	}
	if took := w.now() - startedAt; err != nil || took > clearWithin {
		j.addViolation(deleted, "the clear of %v took %v: %v", in, took, err)
	}
	for _, n := range w.nodes {
		if peer := n.in; peer != nil && peer != in && peer.isSteadySince(startedAt-faultTail) && j.hasMember(in, peer) {
			j.checkIsCleared(peer, in, startedAt)
		}
	}
}

// checkIsCleared checks that the instance holds no token that predates a Clear of deleter.
func (c *invariantChecker) checkIsCleared(in, deleter *nodeInstance, startedAt time.Duration) {
	for k, clients := range in.clients {
		held := clients[0].source.Held()
		g := c.w.idp.byToken[held.Reveal()]
		isOlder := held.Valid() && !g.repeated && g.arrivedAt < startedAt-time.Second
		hasKeptSecret := in.node.secretChangedAt < startedAt && deleter.node.secretChangedAt < startedAt
		if isOlder && hasKeptSecret && in.node.secretVersions[k] == deleter.node.secretVersions[k] {
			c.addViolation(deleted, "%v holds %v after the clear of %v", in, g, deleter)
			return
		}
	}
}

// isSteadySince reports whether the instance has run since the given time, without a pause or a new
// secret. Its first start counts as long ago.
func (in *nodeInstance) isSteadySince(since time.Duration) bool {
	since = max(since, 0)
	return in.ctx.Err() == nil && in.node.pauses == 0 && max(in.startedAt, in.pausedAt, in.node.secretChangedAt) <= since
}

// hasLinkFaultSince reports whether a fault of the network has counted since the given time.
func (c *invariantChecker) hasLinkFaultSince(since time.Duration) bool {
	linkFaults := []string{"halves", "alone", "one-way", "flapping", "loss", "slow-link"}
	return slices.ContainsFunc(c.w.faults, func(f *fault) bool {
		return slices.Contains(linkFaults, f.kind) && (f.ended < 0 || f.ended+faultTail >= since)
	})
}
