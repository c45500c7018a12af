package history

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"
)

// These are the limits that chaos/faults.md promises.
const (
	AvailableBound = 10 * time.Second // longest request, if a token can be obtained
	HeldBound      = 2 * time.Second  // longest request, if no call to the provider is needed
	RenewalWait    = 2 * time.Second  // how much longer an upload may take, because it waits for a running renewal
	FaultTail      = 15 * time.Second // how long a fault still counts after its end
	ConvergeBound  = 30 * time.Second // longest time until all nodes agree again
	MeanExtra      = 0.2              // mean number of extra acquisitions per fault
	MaxExtra       = 1                // most extra acquisitions per fault and component
)

// Pace is the interval between two requests of a client. It is also the step in which the judge
// samples a span of time.
const Pace = 250 * time.Millisecond

// Hops is the allowance for tokens that age in transit: a node may consider its copy of a token
// expired up to this much earlier than the acquiring node does. The reason is that each peer
// request that passes the token on subtracts its whole duration from the remaining lifetime.
const Hops = 5 * time.Second

// settleTime is how long two nodes must have been connected to count as one component. The margin
// is needed because a node decides to acquire a token a moment before the provider records the
// request.
const settleTime = time.Second

// Op is one request of a client, with its result.
type Op struct {
	Node        int
	Key         string
	Server      string // the target server, if several accept the key's tokens
	Data        bool   // the request used the data path; otherwise it only requested a token
	Upload      bool   // the request was an upload that cannot be replayed
	Proof       bool   // the request also tested that the node's credential works
	Begun, Over time.Duration
	Stood       time.Duration // the part of the duration in which the whole machine stalled
	Failed      string        // the error text, or empty on success
	Code        string        // the documented error code of a failure
}

// Took returns how long the client waited for the product.
func (o Op) Took() time.Duration { return o.Over - o.Begun - o.Stood }

// Fault is an injected fault.
type Fault struct {
	Kind       string
	What       string
	Begun, End time.Duration
	Extras     map[int]int // extra acquisitions attributed to the fault, by the lowest node of their component
}

// Judge checks requests and acquisitions against the record of a run.
type Judge struct {
	Time   *Timeline
	Book   *Book
	Faults []*Fault
	// Denials are the periods in which servers rejected tokens that were valid at the provider.
	Denials []Denial
}

// tokenSources says where a node could get a token at some time: from its own cache, from a node in
// its component, or from a working provider.
type tokenSources struct{ ownToken, componentToken, provider bool }

func (j *Judge) sourcesAt(node int, key string, at time.Duration) (r tokenSources) {
	m := j.Time.At(at)
	self, all := map[int]bool{node: true}, m.Component(node)
	for _, g := range j.Book.Grants {
		if g.Key == key && g.Alive(at+Hops) {
			r.ownToken = r.ownToken || g.HeldIn(self, m, at)
			r.componentToken = r.componentToken || g.HeldIn(all, m, at)
		}
	}
	r.provider = m.IdP == 0 && m.canReachProvider(node, all)
	return r
}

// Verdict classifies one request with respect to the promises.
type Verdict string

// These are the verdicts. Only Broken and Slow are the product's fault.
const (
	Fine       Verdict = "fine"
	Excused    Verdict = "excused: node down"
	Unanswered Verdict = "excused: no node answered the balancer"
	Unreached  Verdict = "excused: archive out of reach"
	Denied     Verdict = "excused: its server refuses by itself"
	InCooldown Verdict = "excused: its server did not accept the last replacement"
	Unlendable Verdict = "excused: no provider, no token"
	Recovering Verdict = "waiting to retry" // A source has been back for less than 10 s, or a documented backoff runs.
	Broken     Verdict = "FAILED"
	Slow       Verdict = "SLOW"
)

// Get returns the verdict on a request that failed or was slow.
func (j *Judge) Get(o Op) Verdict {
	moments := j.Time.During(o.Begun-Pace, o.Over)
	for _, m := range moments {
		if m.Life[o.Node] == 0 || m.Life[o.Node] != moments[0].Life[o.Node] {
			return Excused
		}
	}
	switch {
	case o.Data && j.nodeNetworkDisturbed(o):
		return Unreached
	case o.Data && overlapsDenial(j.Denials, o.Server, o.Begun, o.Over):
		return Denied
	}
	if o.Failed == "" {
		return j.judgeLatency(o)
	}
	return j.judgeFailure(o)
}

// nodeNetworkDisturbed reports whether the node's own network was disturbed during the request or
// shortly before it, which explains a failure of the data path.
func (j *Judge) nodeNetworkDisturbed(o Op) bool {
	return slices.ContainsFunc(j.Time.During(o.Begun-AvailableBound, o.Over), func(m Moment) bool { return m.Disturbed(o.Node) })
}

// judgeFailure checks the promise Available. A failure is the product's fault only if one and the
// same source, a node or the provider, could have supplied a token for the last 10 s. If the node's
// own token expires just as a peer comes back, no single source was available for that long. The
// provider does not count as a source during the backoff after a refusal.
func (j *Judge) judgeFailure(o Op) Verdict {
	provider, holders := j.sourcesAt(o.Node, o.Key, o.Over).provider, j.tokenHolders(o, o.Over)
	switch {
	case j.isRefusedDuringRotation(o):
		return Unlendable
	case len(holders) > 0:
	case !provider, j.Book.isWithinRetryAfter(o.Key, o.Over):
		return Unlendable
	case j.Book.rejectedDuringCooldown(o):
		return InCooldown
	}
	provider = provider && !j.mayWaitToRetry(o, o.Over)
	for at := o.Over; at >= max(0, o.Over-AvailableBound); at -= Pace {
		provider = provider && j.sourcesAt(o.Node, o.Key, at).provider
		still := j.tokenHolders(o, at)
		maps.DeleteFunc(holders, func(n int, _ bool) bool { return !still[n] })
	}
	if provider || len(holders) > 0 {
		return Broken
	}
	return Recovering
}

// tokenHolders returns the nodes in the component of the request's node that hold a live token.
func (j *Judge) tokenHolders(o Op, at time.Duration) map[int]bool {
	m, found := j.Time.At(at), map[int]bool{}
	for n := range m.Component(o.Node) {
		for _, g := range j.Book.Grants {
			if g.Key == o.Key && g.Alive(at+Hops) && g.isSharedBy(n, m, at) {
				found[n] = true
			}
		}
	}
	return found
}

// ReachableTokens yields each reachable node that held a live token when the request ended, with that
// token.
func (j *Judge) ReachableTokens(o Op) iter.Seq2[int, *Grant] {
	return func(yield func(int, *Grant) bool) {
		m := j.Time.At(o.Over)
		for _, g := range j.Book.Grants {
			if g.Key != o.Key || !g.Alive(o.Over) {
				continue
			}
			for n := range m.Component(o.Node) {
				if g.isSharedBy(n, m, o.Over) && !yield(n, g) {
					return
				}
			}
		}
	}
}

// Within describes the result of ReachableTokens for a failure message.
func (j *Judge) Within(o Op) string {
	var out strings.Builder
	for n, g := range j.ReachableTokens(o) {
		fmt.Fprintf(&out, "\n\tnode %d lends what node %d got at %v", n, g.Node, g.Served.Round(time.Millisecond))
	}
	return out.String()
}

// needsSecretCheck reports whether the request had to call the provider although a token was
// cached: a token acquired with the old client secret proves nothing about the new secret.
func (j *Judge) needsSecretCheck(o Op) bool {
	return o.Proof && slices.ContainsFunc(j.Time.During(o.Begun, o.Over), func(m Moment) bool { return m.Secrets > 0 })
}

// judgeLatency returns Slow if a successful request took longer than the promise Available allows,
// and Fine otherwise.
func (j *Judge) judgeLatency(o Op) Verdict {
	if o.Took() <= HeldBound || o.Upload && o.Took() <= HeldBound+RenewalWait {
		return Fine
	}
	if o.Took() <= AvailableBound && j.needsSecretCheck(o) {
		return Fine
	}
	for at := o.Begun; at <= o.Over; at += Pace {
		r := j.sourcesAt(o.Node, o.Key, at)
		hadSource := r.ownToken
		if o.Took() > AvailableBound {
			mayRequest := r.provider && !j.mayWaitToRetry(o, at)
			hadSource = r.componentToken || mayRequest
		}
		if !hadSource {
			return Fine
		}
	}
	return Slow
}

// Extra is an unnecessary acquisition: Grant was requested although Before could have served.
type Extra struct {
	Grant, Before *Grant
	Component     int    // the lowest node of the component
	Fault         *Fault // the fault that explains it, or nil if none was active
}

// Extras checks the promise Once. It returns each acquisition that was made although its component
// had a live token, or a pending acquisition, that was neither revoked nor due for renewal.
func (j *Judge) Extras() (found []Extra) {
	for i, g := range j.Book.Grants {
		if g.Node < 0 {
			continue
		}
		if g.renewalOf = j.findRenewedToken(g); g.renewalOf != nil {
			continue
		}
		for k, h := range j.Book.Grants {
			if k != i && j.isRedundant(g, h) {
				found = append(found, Extra{Grant: g, Before: h, Component: j.componentID(g)})
				break
			}
		}
	}
	j.attributeToFaults(found)
	return found
}

// findRenewedToken returns a token that g may have been acquired to renew, or nil. Such a token was
// due, in use in g's component, and not yet replaced there. A younger token may exist too, if a
// fault has split the fleet or interrupted an acquisition. The fleet continues with either token
// and renews it once.
func (j *Judge) findRenewedToken(g *Grant) *Grant {
	for _, h := range j.Book.Grants {
		if h.Key != g.Key || h == g || !h.Alive(g.Arrived) {
			continue
		}
		if j.isDueAtAnyHolder(j.stableComponent(g), h, g.Arrived) && !j.alreadyReplaced(h, g) {
			return h
		}
	}
	return nil
}

// isDueAtAnyHolder reports whether any of the nodes holds h and considers it due for renewal.
//
// A node subtracts the time that it waited for a token from the token's lifetime, so the token
// becomes due earlier at that node. The acquiring node waited for the transit time of its request.
// A node that received a copy may have waited longer, at most until it first presented the token.
func (j *Judge) isDueAtAnyHolder(nodes map[int]bool, h *Grant, at time.Duration) bool {
	m := j.Time.At(at)
	for n := range nodes {
		if !h.HeldIn(map[int]bool{n: true}, m, at) {
			continue
		}
		aged := j.maxTransitTime(h)
		if n != h.Node {
			aged += min(h.firstPresentedAt[Holder{n, m.Life[n], h.Key}]-h.Arrived, AvailableBound)
		}
		if h.Due(at + aged) {
			return true
		}
	}
	return false
}

// maxTransitTime returns how long before its arrival the request for h may have begun. If the
// network or the provider had a fault, its first packets may have been lost.
func (j *Judge) maxTransitTime(h *Grant) time.Duration {
	earliest := h.Arrived - AvailableBound // an older request would have timed out
	for _, m := range j.Time.During(earliest, h.Arrived) {
		if m.Disturbed(h.Node) || m.IdP > 0 {
			return h.Arrived - max(m.At, earliest)
		}
	}
	return 0
}

// alreadyReplaced reports whether another node of g's component renewed h before g was requested.
func (j *Judge) alreadyReplaced(h, g *Grant) bool {
	component := j.stableComponent(g)
	return slices.ContainsFunc(j.Book.Grants, func(o *Grant) bool {
		return o != g && o.renewalOf == h && o.Arrived < g.Arrived && o.HeldIn(component, j.Time.At(g.Arrived), g.Arrived)
	})
}

// stableComponent returns the nodes that were in the component of g's node, in the same
// incarnation, both when g was requested and settleTime earlier.
func (j *Judge) stableComponent(g *Grant) map[int]bool {
	here, before := j.Time.At(g.Arrived), j.Time.At(max(0, g.Arrived-settleTime))
	nodes, then := here.Component(g.Node), before.Component(g.Node)
	for n := range nodes {
		if !then[n] || before.Life[n] != here.Life[n] {
			delete(nodes, n)
		}
	}
	return nodes
}

// isRedundant reports whether g was acquired although h was available. Of two concurrent
// acquisitions, the later one is redundant. Replacing a token that a server has rejected is never
// redundant; the cooldown between such replacements is not checked here.
func (j *Judge) isRedundant(g, h *Grant) bool {
	at := g.Arrived
	if h.Key != g.Key || h.Arrived >= at || h.Due(at) || h.Revoked != 0 && h.Revoked <= at || h.Denied != 0 && h.Denied <= at {
		return false
	}
	here, component := j.Time.At(at), j.stableComponent(g)
	if h.HeldIn(component, here, at) {
		return true
	}
	return component[h.Node] && j.Time.At(h.Arrived).Life[h.Node] == here.Life[h.Node]
}

// componentID identifies the component of g's node by its lowest node number.
func (j *Judge) componentID(g *Grant) int {
	nodes := j.Time.At(g.Arrived).Component(g.Node)
	for n := range len(j.Time.At(0).Life) {
		if nodes[n] {
			return n
		}
	}
	return g.Node
}

// attributeToFaults attributes each extra acquisition to one fault that was in effect at the time.
// If several faults overlap, it picks the fault with the fewest extra acquisitions so far in that
// component.
func (j *Judge) attributeToFaults(found []Extra) {
	for i := range found {
		e := &found[i]
		for _, f := range j.Faults {
			covers := f.Begun <= e.Grant.Served && e.Grant.Arrived <= f.End+FaultTail
			if covers && (e.Fault == nil || f.Extras[e.Component] < e.Fault.Extras[e.Component]) {
				e.Fault = f
			}
		}
		if e.Fault != nil {
			e.Fault.Extras[e.Component]++
		}
	}
}

// String implements fmt.Stringer.
func (e Extra) String() string {
	cause := "in quiet"
	if e.Fault != nil {
		cause = fmt.Sprintf("during %s (%v to %v)", e.Fault.What, e.Fault.Begun.Round(time.Millisecond), e.Fault.End.Round(time.Millisecond))
	}
	return fmt.Sprintf("%q by node %d at %v although node %d had asked at %v (answered at %v): %s", e.Grant.Key, e.Grant.Node,
		e.Grant.Arrived.Round(time.Millisecond), e.Before.Node, e.Before.Arrived.Round(time.Millisecond), e.Before.Served.Round(time.Millisecond), cause)
}

// Lent reports whether a live token was available in the node's component throughout the request,
// and no fault affected the node or its network.
func (j *Judge) Lent(o Op) bool {
	if j.needsSecretCheck(o) {
		return false
	}
	for _, m := range j.Time.During(o.Begun-Pace, o.Over) {
		if m.Life[o.Node] == 0 || m.Disturbed(o.Node) || m.Life[o.Node] != j.Time.At(o.Over).Life[o.Node] {
			return false
		}
	}
	holders := j.tokenHolders(o, o.Over)
	for at := o.Begun; at < o.Over; at += Pace {
		if len(j.tokenHolders(o, at)) == 0 {
			return false
		}
	}
	return len(holders) > 0
}
