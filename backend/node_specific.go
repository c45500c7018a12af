package backend

import "time"

// This file decides when the [Refusal.NodeSpecific] refusal of another node binds this one.
//
// A node that the provider has not refused itself must never wait, because it would get a token if it
// were alone. If all nodes are refused, as with a wrong secret, each therefore asks once. From then on
// they wait for each other, so that the rate of token requests does not grow with the fleet.

const (
	// refusalMemory is how long after its own node-specific refusal a node waits for those of its peers. It
	// then asks again, whatever they do. Otherwise a node that is accepted again might never get a turn.
	refusalMemory = 5 * time.Minute
	// peerHeadStart is how much earlier a node-specific backoff ends for the peers than for the refused node.
	// The next attempt is then a peer's, so that up to three nodes take turns during the usual 30 s.
	peerHeadStart = 20 * time.Second
)

// adoptNodeSpecific records the node-specific refusal of another node, and reports whether its backoff
// binds this node. Operators may override that backoff, and a new token ends it.
func (b *Backoff) adoptNodeSpecific(now time.Duration, r *Refusal) (binds bool) {
	until := min(now+r.RetryAfter-peerHeadStart, b.waitsForPeersUntil)
	if until <= now {
		return false
	}
	if until > b.overridable.until {
		b.overridable = backoffPeriod{until, *r}
	}
	if b.overridable.refusal.NodeSpecific {
		// Two nodes are refused. With a reach that binds only this node, each caller would search for a third.
		b.overridable.refusal.Reach = ProviderRefused
	}
	return true
}

// stopWaitingForPeers is called when another node has obtained a token, which shows that not all nodes are
// refused. This node's own backoff continues, but no longer keeps its callers from asking a peer to lead.
func (b *Backoff) stopWaitingForPeers() {
	b.waitsForPeersUntil = 0
	b.clearOverridable(ProviderRefused) // Only adoptNodeSpecific gives an overridable backoff this reach.
	if b.ordered.refusal.NodeSpecific {
		b.ordered.refusal.Reach = Unanswered
	}
}
