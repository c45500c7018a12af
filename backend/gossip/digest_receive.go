package gossip

import (
	"context"
	"crypto/hmac"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// memberWaitTimeout is how long to wait for the sender of a digest to become a member. The
	// state exchange of a join delivers both, and the digest may be processed first.
	memberWaitTimeout = time.Second
	// maxUnprovenSenders limits the concurrent pulls from senders that have not proven a
	// credential.
	maxUnprovenSenders = 16
	// falseDigestDelay is the wait before the next pull from a sender, after that sender turned out
	// not to hold the state that its digest described. The delay is short, because any member could
	// have forged the digest in the sender's name.
	falseDigestDelay = time.Second
)

// Gossip implements cluster.Delegate. It receives a digest (anti-entropy summary) and schedules
// pulls for the records that are newer than the local state. It does not block.
func (g *Gossip) Gossip(msg []byte) {
	if len(msg) == 0 {
		return
	}
	from, records, err := parseDigest(msg)
	if err != nil {
		g.metrics.rejected.Inc()
	}
	for _, r := range records {
		if key, ok := g.configuredKeys.byPrefix(r.prefix); ok {
			g.applyRecord(from, key, r)
		}
	}
}

// MergeState implements cluster.Delegate.
func (g *Gossip) MergeState(state []byte) { g.Gossip(state) }

// applyRecord handles one record of a digest. It relays an authentic rejection record, and
// schedules a pull for any other record that is newer than the local state.
//
// After the pull, this node gossips the new state again. That is necessary because memberlist sends
// a broadcast only a few times and to random nodes, so a single broadcast can miss part of the
// fleet.
func (g *Gossip) applyRecord(from, key string, r digestRecord) {
	if r.kind == recRejection {
		if proof, ok := g.rejectionRecordMAC(key, r); ok && hmac.Equal(proof[:], r.proof[:]) {
			g.relayRejection(key, r)
		}
		return
	}
	if !g.isNewerThanLocal(key, r) {
		return
	}
	g.schedulePull(from, pendingPull{key, r})
}

// isNewerThanLocal reports whether r describes newer state than this node has.
//
// Even a backoff record only triggers a pull, and is never adopted directly. A digest can wait in
// its sender's queue while there are no peers, or in the socket of a paused machine, so the backoff
// in it may be over.
func (g *Gossip) isNewerThanLocal(key string, r digestRecord) bool {
	switch r.kind {
	case recFloor:
		return r.stamp.Gen > g.store.Floor(key).Gen
	case recBackoff:
		known := g.store.Backoff(key)
		return r.remaining > 0 && (known == nil || r.remaining > known.RetryAfter+typicalDigestDelay)
	case recEntry:
		e, _ := g.store.Get(key)
		return r.remaining >= minReplicatedTTL && r.stamp.Gen > g.store.Floor(key).Gen && r.stamp.Newer(e.Stamp)
	}
	return false
}

// typicalDigestDelay is the usual upper limit on the age of a digest when it arrives. A digest
// waits in a queue and is sent several times.
const typicalDigestDelay = 2 * time.Second

// pendingPull is a digest record whose state has yet to be fetched from its sender.
type pendingPull struct {
	key string
	digestRecord
}

// schedulePull queues a peek at the sender of a digest, and starts a goroutine for that sender if
// none is running. Genuine records are pulled one after the other without delay. A false record
// costs one peek and then falseDigestDelay, which limits the load that forged digests can cause.
func (g *Gossip) schedulePull(from string, pull pendingPull) {
	m, ok := g.peerByID(from)
	if g.suspects.has(from) || !g.pulls.enqueue(from, pull, ok && m.Vouched()) {
		return
	}
	g.tasks.Go("pull state after digest", func(ctx context.Context) {
		m, ok := g.awaitMember(ctx, from)
		for {
			pull, more := g.pulls.dequeue(from)
			switch {
			case !more:
				return
			case !ok || ctx.Err() != nil || !g.isNewerThanLocal(pull.key, pull.digestRecord):
				continue // the sender is unknown, the node is closing, or the state has arrived meanwhile
			}
			_, _ = g.peekPeer(ctx, m, pull.key, peekToRead)
			if g.isNewerThanLocal(pull.key, pull.digestRecord) {
				taskgroup.Sleep(ctx, falseDigestDelay)
			} else {
				g.broadcastKeyState(pull.key)
			}
		}
	})
}

// awaitMember waits for up to memberWaitTimeout until id is a member, and returns that member.
func (g *Gossip) awaitMember(ctx context.Context, id string) (cluster.Member, bool) {
	ctx, cancel := context.WithTimeout(ctx, memberWaitTimeout)
	defer cancel()
	for g.isStarted() {
		changed := g.fleet().Changed()
		if m, ok := g.peerByID(id); ok {
			return m, true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return cluster.Member{}, false
		}
	}
	return cluster.Member{}, false
}

// pullQueues holds one FIFO queue of pending pulls per sender. A sender is in bySender exactly
// while a goroutine is working on its queue.
type pullQueues struct {
	mu       sync.Mutex
	bySender map[string][]pendingPull
	unproven map[string]bool // the senders in bySender that have not proven a credential
}

func newPullQueues() *pullQueues {
	return &pullQueues{bySender: make(map[string][]pendingPull), unproven: make(map[string]bool)}
}

// enqueue adds a pull to the sender's queue, replacing one for the same key and record kind. It
// reports whether the caller must start a goroutine for the queue. The pull is dropped if too many
// unproven senders have queues.
func (p *pullQueues) enqueue(from string, pull pendingPull, proven bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	queue, active := p.bySender[from]
	if !active && !proven {
		if len(p.unproven) >= maxUnprovenSenders {
			return false
		}
		p.unproven[from] = true
	}
	same := func(o pendingPull) bool { return o.key == pull.key && o.kind == pull.kind }
	if i := slices.IndexFunc(queue, same); i >= 0 {
		queue[i] = pull
	} else {
		p.bySender[from] = append(queue, pull)
	}
	return !active
}

// dequeue returns the sender's next pull. If the queue is empty, it removes the queue and reports
// false, and the goroutine must exit.
func (p *pullQueues) dequeue(from string) (pull pendingPull, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	queue := p.bySender[from]
	if len(queue) == 0 {
		delete(p.bySender, from)
		delete(p.unproven, from)
		return pull, false
	}
	p.bySender[from] = queue[1:]
	return queue[0], true
}
