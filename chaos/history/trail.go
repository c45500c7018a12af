package history

import (
	"cmp"
	"slices"
	"time"
)

// Replaces says that the product replaces a refused token. Today it revokes it:
// the whole fleet throws it away before there is another. So what is judged by a
// Trail (Unharmed, Replaced, Deleted, Unpaced), the faults that would break it,
// and the scripts that are expected to be red are off while this is false.
const Replaces = true

// Trail follows the tokens of one key: which acquisition came to which node,
// what each node sent to which server, what was deleted. It is made of what the
// provider and the servers saw and of what came to a node, and of nothing that
// depends on how a node keeps its tokens. Every list is in the order of time.
type Trail struct {
	Tokens   map[string]Token // by name
	Given    []Given
	Came     []Came
	Requests []Request
	Denials  []Denial
	Floors   []Floor
	Forgot   []Forgot
}

// Token is what the provider knows of bytes that it granted.
type Token struct {
	Soft  time.Duration // nobody takes it to be due for renewal before
	Sure  time.Duration // everybody takes it to live until then; each hop ages it
	Hard  time.Duration // nobody hands it out from then on
	Ended time.Duration // the provider stands by it no more; 0: it does
	// Supplanted tokens were ended by a provider that keeps one live token for each
	// client, as it granted another.
	Supplanted bool
}

// validUntil reports whether every server but one that refuses by itself takes the
// token, and every node knows it, for all of a span.
func (t Token) validUntil(to time.Duration) bool {
	return to < t.Sure && (t.Ended == 0 || to < t.Ended)
}

// Stamp names an acquisition and orders it among those of its key, as the
// protocol does. The same bytes granted twice are two acquisitions of one name.
type Stamp struct {
	Gen  uint64
	Name string // of the token's bytes
}

// Newer is the order of entries for who asks what to hold.
func (s Stamp) Newer(o Stamp) bool {
	return cmp.Or(cmp.Compare(s.Gen, o.Gen), cmp.Compare(s.Name, o.Name)) > 0
}

// Replaces reports whether s is what was asked for by who complained about o: the
// same bytes again are not.
func (s Stamp) Replaces(o Stamp) bool { return s.Newer(o) && s.Name != o.Name }

// Given is a grant of the provider's, whether or not its answer arrived.
type Given struct {
	At   time.Duration
	Who  Holder
	Name string // "": nobody ever held it
}

// Came is an acquisition that came to a node: it made it, or was handed it.
type Came struct {
	At    time.Duration
	Who   Holder
	Stamp Stamp
}

// Request is an Op as its server saw it.
type Request struct {
	Op
	Life    int
	Once    bool // its body cannot be had again
	Excused bool // its node was stopped meanwhile
	Sent    []Send
}

// Send is one sending of a request. Gen is the highest generation in which the
// token had come to the node; 0: it never had.
type Send struct {
	At      time.Duration
	Stamp   Stamp
	Refused bool
	Own     bool // by the server itself: the provider stood by the token
	Doubts  bool // the refusal was no plain 401
}

// Denial is a span in which a server refuses by itself what the provider stands
// by. To is 0 while it lasts.
type Denial struct {
	Server   string
	From, To time.Duration
}

// Floor is a node's knowledge that the generations up to Gen were deleted.
type Floor struct {
	At  time.Duration
	Who Holder
	Gen uint64
}

// Forgot is a moment from which on a node takes what it held to have ended: its
// clock has jumped.
type Forgot struct {
	At  time.Duration
	Who Holder
}

// Reach is the truth about who could reach whom.
type Reach interface {
	// Together reports whether two lives of nodes were in one component all along.
	Together(a, b Holder, from, to time.Duration) bool
	// Calm reports whether no fault of the network or of a node was felt.
	Calm(from, to time.Duration) bool
}

// Breach is a broken promise.
type Breach struct {
	At   time.Duration
	Text string
}

func (r Request) holder() Holder { return Holder{Node: r.Node, Life: r.Life} }

// deniedByServer reports whether the server turned the request down for reasons
// of its own.
func (r Request) deniedByServer() bool {
	return slices.ContainsFunc(r.Sent, func(s Send) bool { return s.Own })
}

// Lost reports whether it was an upload that a refusal cost.
func (r Request) Lost() bool {
	return r.Once && r.Failed != "" && !r.Excused && len(r.Sent) > 0 && r.Sent[len(r.Sent)-1].Refused
}

// Lost returns the uploads that were refused and could not be sent again, other
// than by servers that refuse by themselves.
func (t *Trail) Lost() (out []Request) {
	for _, r := range t.Requests {
		if r.Lost() && !r.deniedByServer() {
			out = append(out, r)
		}
	}
	return out
}

// sendRecord is a Send with who sent it where.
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

// newestStamp returns the newest living acquisition that had come to one of the nodes
// before an instant.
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
		return Stamp{} // what it had replaced is gone, even if that would live longer
	}
	return best
}

// isForgotten reports whether a node takes what came to it to have ended. It looks for a
// leap of its clock once a second, and what comes in between is aged with the rest.
func (t *Trail) isForgotten(c Came, at time.Duration) bool {
	return slices.ContainsFunc(t.Forgot, func(f Forgot) bool { return f.Who == c.Who && c.At <= f.At+second && f.At <= at })
}

// isDeleted reports whether anybody had deleted an acquisition by an instant.
func (t *Trail) isDeleted(s Stamp, at time.Duration) bool {
	return slices.ContainsFunc(t.Floors, func(f Floor) bool { return f.At <= at && s.Gen <= f.Gen })
}

// inDenial reports whether a server refuses by itself at any time of a span.
func inDenial(all []Denial, server string, from, to time.Duration) bool {
	return slices.ContainsFunc(all, func(d Denial) bool {
		return d.Server == server && d.From <= to && (d.To == 0 || from <= d.To)
	})
}
