package history

import "time"

// BackFor is for how long a server may be sent the token before a new one that it refuses.
const BackFor = 10 * time.Second

// MayGoBack reports whether a node may send a server an older token than the newest that
// it has: the server has begun to refuse that one a moment ago, by a 401, and has never
// taken it since it followed another, but has taken the older one, and that was its last word
// on it.
func (t *Trail) MayGoBack(who Holder, server, old string, at time.Duration) bool {
	isHolder := func(h Holder) bool { return h == who }
	before := t.responsesTo(who, server, old, 0, at)
	if !before.accepted || before.lastWasRejection {
		return false
	}
	for _, since := range []time.Duration{at + 1, at - Prompt} { // it may be on its way as another comes
		newest := t.newestStamp(since, isHolder).Name
		responses := t.responsesTo(who, server, newest, t.heldSince(who, newest, since), at+1)
		if newest != old && !responses.accepted && responses.rejected && at <= responses.firstRejectedAt+BackFor+Prompt {
			return true
		}
	}
	return false
}

// heldSince returns when a token last followed another at a node, before an instant. A
// provider may repeat what the node has had and forgotten.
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

// failedWithFallback reports whether a request was an upload that was lost with a token that its node
// might go back to. The node cannot know that the provider has ended that one.
func (t *Trail) failedWithFallback(r Request) bool {
	return r.Lost() && t.MayGoBack(r.holder(), r.Server, r.Sent[0].Stamp.Name, r.Sent[0].At)
}

// serverResponses is what a server has told a node of a token.
type serverResponses struct {
	accepted         bool          // ever
	rejected         bool          // ever, by a plain 401
	firstRejectedAt  time.Duration // of those
	lastWasRejection bool
}

// responsesTo returns a server's word on a token from one instant until before another.
func (t *Trail) responsesTo(who Holder, server, name string, from, before time.Duration) (w serverResponses) {
	var last time.Duration
	for _, r := range t.Requests {
		if r.holder() != who || r.Server != server {
			continue
		}
		for _, s := range r.Sent {
			if s.Stamp.Name != name || s.At < from || s.At >= before {
				continue
			}
			if s.Refused && !s.Doubts && (!w.rejected || s.At < w.firstRejectedAt) {
				w.rejected, w.firstRejectedAt = true, s.At
			}
			w.accepted = w.accepted || !s.Refused
			if s.At >= last {
				last, w.lastWasRejection = s.At, s.Refused
			}
		}
	}
	return w
}
