package history

import (
	"cmp"
	"slices"
	"time"
)

// Trail follows the tokens of one key: which acquisition reached which node, what each node sent to
// which server, and which tokens were deleted. It contains only the observations of the provider
// and the servers and the arrivals at the nodes, so it does not depend on how a node stores its
// tokens. Every list is sorted by time.
type Trail struct {
	Tokens   map[string]Token // by name
	Given    []Given
	Came     []Came
	Requests []Request
	Denials  []Denial
	Floors   []Floor
	Forgot   []Forgot
}

// Token is the provider's record of a token that it granted.
type Token struct {
	Soft  time.Duration // no node considers it due for renewal before this time
	Sure  time.Duration // every node considers it valid until this time, even a node whose copy has aged in transit
	Hard  time.Duration // no node hands it out from this time on
	Ended time.Duration // when the provider revoked it, or 0
	// Supplanted is set if a provider that keeps one live token per client revoked this token by
	// granting another.
	Supplanted bool
}

// validUntil reports whether, up to the given time, the token is valid at the provider and every
// node considers it valid. Only a server in a Denial rejects such a token.
func (t Token) validUntil(to time.Duration) bool {
	return to < t.Sure && (t.Ended == 0 || to < t.Ended)
}

// Stamp is the version of an acquisition. It orders the acquisitions of one key as the protocol
// does. The same bytes granted twice are two acquisitions with one Name.
type Stamp struct {
	Gen  uint64
	Name string // identifies the token's bytes
}

// Newer reports whether a node that knows both s and o keeps s.
func (s Stamp) Newer(o Stamp) bool {
	return cmp.Or(cmp.Compare(s.Gen, o.Gen), cmp.Compare(s.Name, o.Name)) > 0
}

// Replaces reports whether s satisfies a node that reported the rejection of o. A newer grant of
// the same bytes does not.
func (s Stamp) Replaces(o Stamp) bool { return s.Newer(o) && s.Name != o.Name }

// Given is a grant by the provider, whether or not its response arrived.
type Given struct {
	At   time.Duration
	Who  Holder
	Name string // empty if no node ever held the token
}

// Came is the arrival of a token at a node, which either acquired it or received it from a peer.
type Came struct {
	At    time.Duration
	Who   Holder
	Stamp Stamp
}

// Request is an Op as its server saw it.
type Request struct {
	Op
	Life    int
	Once    bool // the body cannot be replayed
	Excused bool // the node was stopped during the request
	Sent    []Send
}

// Send is one attempt to send a request. Stamp.Gen is the highest generation in which the token had
// reached the node, or 0 if it never had.
type Send struct {
	At        time.Duration
	Stamp     Stamp
	Rejected  bool
	Own       bool // the server rejected a token that was valid at the provider
	Ambiguous bool // the rejection was ambiguous, not a plain 401
}

// Denial is a period in which a server rejects tokens that are valid at the provider. To is 0 while
// it lasts.
type Denial struct {
	Server   string
	From, To time.Duration
}

// Floor is a delete tombstone: from At on, a node knows that the generations up to Gen were
// deleted.
type Floor struct {
	At  time.Duration
	Who Holder
	Gen uint64
	// SharedUntil is zero, or when the node got another secret. A delete reaches a peer only with its secret.
	SharedUntil time.Duration
}

// Forgot records a jump of a node's clock, after which the node considers the tokens that it held
// expired.
type Forgot struct {
	At  time.Duration
	Who Holder
}

// Reach is the ground truth about which nodes could reach one another.
type Reach interface {
	// Together reports whether two node incarnations were in one component for the whole period.
	Together(a, b Holder, from, to time.Duration) bool
	// Calm reports whether no network or node fault had an effect during the period.
	Calm(from, to time.Duration) bool
}

// Breach is a violation of a promise.
type Breach struct {
	At   time.Duration
	Text string
}

func (r Request) holder() Holder { return Holder{Node: r.Node, Life: r.Life} }

// deniedByServer reports whether the server rejected the request although its token was valid.
func (r Request) deniedByServer() bool {
	return slices.ContainsFunc(r.Sent, func(s Send) bool { return s.Own })
}

// Lost reports whether r is a non-replayable upload that failed because its token was rejected.
func (r Request) Lost() bool {
	return r.Once && r.Failed != "" && !r.Excused && len(r.Sent) > 0 && r.Sent[len(r.Sent)-1].Rejected
}

// Lost returns the uploads that were rejected and could not be replayed, except those whose token
// was valid at the provider.
func (t *Trail) Lost() (out []Request) {
	for _, r := range t.Requests {
		if r.Lost() && !r.deniedByServer() {
			out = append(out, r)
		}
	}
	return out
}

// sendRecord is a Send with its sender and its target server.
type sendRecord struct {
	Send
	who    Holder
	server string
}

func (t *Trail) sendRecords() (out []sendRecord) {
	for _, r := range t.Requests {
		for _, s := range r.Sent {
			out = append(out, sendRecord{s, r.holder(), r.Server})
		}
	}
	slices.SortStableFunc(out, func(a, b sendRecord) int { return cmp.Compare(a.At, b.At) })
	return out
}

// newestStamp returns the newest unexpired acquisition that reached one of the included holders
// before the given time.
func (t *Trail) newestStamp(at time.Duration, include func(Holder) bool) (best Stamp) {
	for _, c := range t.Came {
		if c.At >= at {
			break
		}
		if (c.Stamp.Newer(best) || c.At >= t.Tokens[best.Name].Hard) && include(c.Who) && !t.isForgotten(c, at) {
			best = c.Stamp
		}
	}
	if at >= t.Tokens[best.Name].Hard {
		return Stamp{} // The newest token has expired. The node has discarded any older token, even one that would have lived longer.
	}
	return best
}

// isForgotten reports whether a clock jump has made the node consider the token of c expired. A
// node checks for clock jumps only once a second, so a token that arrives up to a second after the
// jump expires too.
func (t *Trail) isForgotten(c Came, at time.Duration) bool {
	return slices.ContainsFunc(t.Forgot, func(f Forgot) bool { return f.Who == c.Who && c.At <= f.At+second && f.At <= at })
}

// isDeleted reports whether any node had deleted the acquisition by the given time.
func (t *Trail) isDeleted(s Stamp, at time.Duration) bool {
	return slices.ContainsFunc(t.Floors, func(f Floor) bool { return f.At <= at && s.Gen <= f.Gen })
}

// overlapsDenial reports whether one of the server's denials overlaps the period.
func overlapsDenial(all []Denial, server string, from, to time.Duration) bool {
	return slices.ContainsFunc(all, func(d Denial) bool {
		return d.Server == server && d.From <= to && (d.To == 0 || from <= d.To)
	})
}
