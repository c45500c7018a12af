package gossip

import (
	"context"
	"time"

	"orthanc-oauth/backend"
)

// meetInterval is how often the cache methods ask the members about a key that none of them seems
// to have. In between, gossip reports a member that gets the key.
const meetInterval = time.Minute

// awaitFleet waits until this node knows the peers that have keys. A node that has just started
// would otherwise read, replace or delete only its own empty state, and report success.
//
// The wait takes at most half of the caller's time, so that the operation itself still succeeds on
// a node whose peers are down.
func (g *Gossip) awaitFleet(ctx context.Context, keys ...string) {
	if g.requesterFlights.Usable(ctx) != nil {
		return
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	p := g.fleet()
	g.awaitFirstJoin(ctx, p)
	if len(p.Members()) > 1 {
		g.findPeersWithKeys(ctx, p, keys)
	}
}

// awaitFirstJoin waits until this node has joined a peer. All callers share one wait of joinTimeout,
// so a node that stays alone is delayed only once.
func (g *Gossip) awaitFirstJoin(ctx context.Context, p Peers) {
	if !p.HasPeers() {
		return
	}
	g.joinWaitOnce.Do(func() {
		g.tasks.Go("wait for first join", func(ctx context.Context) {
			defer close(g.joinWaitOver)
			ctx, cancel := g.stalls.WithTimeout(ctx, joinTimeout)
			defer cancel()
			joinNowAndWait(ctx, p)
		})
	})
	select {
	case <-g.joinWaitOver:
	case <-g.tasks.Context().Done():
	case <-ctx.Done():
	}
}

// awaitJoinToAcquire reports whether this node has joined a peer. If callers are blocked, it uses the
// shared wait of awaitFirstJoin, because a lone node would otherwise wait for each of its keys.
func (g *Gossip) awaitJoinToAcquire(ctx context.Context, p Peers, want backend.Want) bool {
	if want.Patient {
		return joinNowAndWait(ctx, p)
	}
	g.awaitFirstJoin(ctx, p)
	return joinNow(p)
}

// joinNow reports whether this node has joined a peer. If not, it starts another attempt, because
// the network may have recovered since the last one.
func joinNow(p Peers) (hasJoined bool) {
	select {
	case <-p.Joined():
		return true
	default:
		p.JoinNow()
		return false
	}
}

// joinNowAndWait reports whether this node has joined a peer before ctx ends.
func joinNowAndWait(ctx context.Context, p Peers) bool {
	if joinNow(p) {
		return true
	}
	select {
	case <-p.Joined():
		return true
	case <-ctx.Done():
		return false
	}
}

// findPeersWithKeys asks the members about those keys that no peer is known to have. That is also
// the case for a moment after Serve has added a key.
func (g *Gossip) findPeersWithKeys(ctx context.Context, p Peers, keys []string) {
	bounded, cancel := g.stalls.WithTimeout(ctx, joinTimeout)
	defer cancel()
	for _, key := range keys {
		if !g.canShare(key) || g.hasPeerWithKey(key) || g.recentlyMet.has(key) {
			continue
		}
		p.Meet(bounded, key)
		if ctx.Err() == nil {
			g.recentlyMet.add(key, meetInterval)
		}
	}
}

// catchUpIfReturned asks the peers about a key that Serve lists again. While the key was not listed, this node
// has heard neither of its deletes nor of the members that have it, so its stored entry cannot be trusted.
func (g *Gossip) catchUpIfReturned(ctx context.Context, key string) {
	if !g.returnedKeys.has(key) {
		return
	}
	g.updateOrder(ctx, key)
	g.peekPeers(ctx, key, unsatisfiable, peekToRead)
	if ctx.Err() == nil {
		g.returnedKeys.remove(key)
	}
}
