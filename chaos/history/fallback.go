package history

import "time"

// BackFor is how long a node may fall back to the previous token at a server that rejects the new
// one.
const BackFor = 10 * time.Second

// MayGoBack reports whether a node may send the token old to a server although the node holds a
// newer token. That is allowed if all of these conditions hold:
//
//   - The server began to reject the newer token with a 401 at most BackFor ago.
//   - The server has not accepted the newer token since it became the node's current token.
//   - The server accepted the old token the last time that the node sent it.
func (t *Trail) MayGoBack(who Holder, server, old string, at time.Duration) bool {
	isHolder := func(h Holder) bool { return h == who }
	before := t.responsesTo(who, server, old, 0, at)
	if !before.accepted || before.lastWasRejection {
		return false
	}
	for _, since := range []time.Duration{at + 1, at - Prompt} { // a request may be in transit when another token arrives
		newest := t.newestStamp(since, isHolder).Name
		responses := t.responsesTo(who, server, newest, t.heldSince(who, newest, since), at+1)
		if newest != old && !responses.accepted && responses.rejected && at <= responses.firstRejectedAt+BackFor+Prompt {
			return true
		}
	}
	return false
}

// heldSince returns when the named token last became a node's current token. Only arrivals earlier
// than before count. A token can become current more than once, because a provider may grant a
// token again that the node once held and has forgotten.
func (t *Trail) heldSince(who Holder, name string, before time.Duration) (since time.Duration) {
	var held Stamp
	for _, c := range t.Came {
		if c.Who == who && c.At < before && (c.Stamp.Newer(held) || c.At >= t.Tokens[held.Name].Hard) {
			if c.Stamp.Name == name && held.Name != name {
				since = c.At
			}
			held = c.Stamp
		}
	}
	return since
}

// failedWithFallback reports whether r is an upload that was lost because its node legitimately
// fell back to the previous token. Such a loss is excused: the node cannot know that the provider
// has revoked that token.
func (t *Trail) failedWithFallback(r Request) bool {
	return r.Lost() && t.MayGoBack(r.holder(), r.Server, r.Sent[0].Stamp.Name, r.Sent[0].At)
}

// serverResponses summarizes how one server responded to one token from one node.
type serverResponses struct {
	accepted         bool          // accepted at least once
	rejected         bool          // rejected at least once with a plain 401
	firstRejectedAt  time.Duration // time of the first such rejection
	lastWasRejection bool
}

// responsesTo summarizes a server's responses to the named token in the interval [from, before).
func (t *Trail) responsesTo(who Holder, server, name string, from, before time.Duration) (summary serverResponses) {
	var last time.Duration
	for _, r := range t.Requests {
		if r.holder() != who || r.Server != server {
			continue
		}
		for _, s := range r.Sent {
			if s.Stamp.Name != name || s.At < from || s.At >= before {
				continue
			}
			if s.Rejected && !s.Ambiguous && (!summary.rejected || s.At < summary.firstRejectedAt) {
				summary.rejected, summary.firstRejectedAt = true, s.At
			}
			summary.accepted = summary.accepted || !s.Rejected
			if s.At >= last {
				last, summary.lastWasRejection = s.At, s.Rejected
			}
		}
	}
	return summary
}
