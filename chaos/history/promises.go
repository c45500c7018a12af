package history

import (
	"fmt"
	"slices"
	"time"
)

// These are the time limits in the promises about rejected and deleted tokens.
const (
	// Prompt is how long a request may take from getting its token to reaching its server.
	Prompt = 50 * time.Millisecond
	// NewerBound is how long a newer token may take to reach every node of its
	// component.
	NewerBound = time.Second
	// DeletedBound is how long a delete may take to reach every node of its component.
	DeletedBound = 3 * time.Second
	// HoldBound is how long a request that cannot be replayed waits for a pending replacement.
	HoldBound = 10 * time.Second
)

const second = time.Second

func newBreach(at time.Duration, format string, args ...any) Breach {
	return Breach{at, fmt.Sprintf(format, args...)}
}

// Unharmed returns the violations of the promise Unharmed. A request to a server that accepts the
// token must neither fail nor wait longer than HeldBound just because another server rejected the
// token, another node reported a rejection, or the provider was down. The token in question is the
// newest that the node held when the request began.
func (t *Trail) Unharmed(reach Reach) (out []Breach) {
	for _, r := range t.Requests {
		if r.Excused || r.Failed == "" && r.Took() <= t.latencyLimit(r) || r.deniedByServer() || overlapsDenial(t.Denials, r.Server, r.Begun, r.Over) {
			continue
		}
		own := func(h Holder) bool { return h == r.holder() }
		had, has := t.newestStamp(r.Begun, own), t.newestStamp(r.Over, own)
		if had.Gen == 0 || t.isDeleted(had, r.Over) || !t.Tokens[had.Name].validUntil(r.Over) || !t.Tokens[has.Name].validUntil(r.Over) || t.failedWithFallback(r) {
			continue
		}
		out = append(out, newBreach(r.Over, "node %d (life %d) held generation %d, which %s accepts, and the request of %v took %v: %.200s",
			r.Node, r.Life, had.Gen, r.Server, r.Begun, r.Took(), r.Failed))
	}
	return append(out, t.repeatedUploadLosses(reach)...)
}

// latencyLimit returns how long a request may take if no call to the provider is needed. The limit
// is higher for a request that cannot be replayed, if its server has rejected valid tokens earlier.
// Such a request may wait for a pending replacement.
func (t *Trail) latencyLimit(r Request) time.Duration {
	if r.Once && overlapsDenial(t.Denials, r.Server, 0, r.Begun) {
		return HoldBound + second/2
	}
	return HeldBound
}

// repeatedUploadLosses checks the part of Unharmed that concerns a provider with one live token per
// client. For each replacement in its component, a node may lose at most one non-replayable request
// per server. These losses do not count:
//
//   - a request that was sent before the first lost one returned
//   - a request that waited for the replacement in vain
//   - a token that was already revoked when it reached the node (two halves of the fleet each
//     acquired one, and when they meet, the revoked token may be the newer)
//   - a server that is rejecting valid tokens at the time
func (t *Trail) repeatedUploadLosses(reach Reach) (out []Breach) {
	type loss struct {
		who          Holder
		server, name string
	}
	first := map[loss]time.Duration{}
	for _, r := range t.Lost() {
		last := r.Sent[len(r.Sent)-1]
		if !t.Tokens[last.Stamp.Name].Supplanted || t.arrivedRevoked(r.holder(), last.Stamp.Name) || overlapsDenial(t.Denials, r.Server, r.Begun, r.Over) {
			continue
		}
		key := loss{r.holder(), r.Server, last.Stamp.Name}
		if at, before := first[key]; !before {
			first[key] = r.Over
		} else if last.At > at && last.At < min(at, r.Begun)+HoldBound && t.replacementWasReachable(reach, last.Stamp.Name, r.holder(), last.At) {
			out = append(out, newBreach(last.At, "node %d (life %d) loses another upload, of %v, to %s with generation %d, which has been replaced", r.Node, r.Life, r.Begun, r.Server, last.Stamp.Gen))
		}
	}
	return out
}

// arrivedRevoked reports whether the token was already revoked when it first reached the holder.
func (t *Trail) arrivedRevoked(who Holder, name string) bool {
	i := slices.IndexFunc(t.Came, func(c Came) bool { return c.Who == who && c.Stamp.Name == name })
	return i >= 0 && t.Came[i].At > t.Tokens[name].Ended
}

// replacementWasReachable reports whether the holder should have received the replacement of a token. That
// is the case if the grant that revoked the token went to the holder itself, or went to a node of
// its component while no fault was active.
func (t *Trail) replacementWasReachable(reach Reach, name string, who Holder, at time.Duration) bool {
	ended := t.Tokens[name].Ended
	return slices.ContainsFunc(t.Given, func(g Given) bool {
		return g.At == ended && g.Name != name && (g.Who == who || reach.Together(g.Who, who, ended, at) && reach.Calm(ended, at))
	})
}

// Replaced returns the violations of the promise Replaced. A node that holds a replacement for a
// rejected token must never send the rejected token. One second later, the same applies to every
// node of its component. During a fault, the other nodes may keep sending the rejected token until
// they learn of the replacement. MayGoBack describes one more exception: a server that rejects the
// newer token may receive the old one.
func (t *Trail) Replaced(reach Reach) (out []Breach) {
	rejectedAt, reported := map[Stamp]time.Duration{}, map[Came]bool{}
	for _, s := range t.sendRecords() {
		at, before := rejectedAt[s.Stamp]
		if before && at < s.At && !reported[Came{Who: s.who, Stamp: s.Stamp}] {
			if reason := t.describeNewerToken(reach, s, at); reason != "" && !t.MayGoBack(s.who, s.server, s.Stamp.Name, s.At) {
				reported[Came{Who: s.who, Stamp: s.Stamp}] = true
				out = append(out, newBreach(s.At, "node %d (life %d) sends generation %d to %s, refused at %v: %s", s.who.Node, s.who.Life, s.Stamp.Gen, s.server, at, reason))
			}
		}
		if s.Rejected && !before && s.Stamp.Gen > 0 {
			rejectedAt[s.Stamp] = s.At
		}
	}
	return out
}

// describeNewerToken describes the newer token that should have been sent instead of s, or returns
// "" if there was none.
func (t *Trail) describeNewerToken(reach Reach, s sendRecord, rejectedAt time.Duration) string {
	for _, c := range t.Came {
		since := max(c.At, rejectedAt)
		if since+Prompt >= s.At {
			break
		}
		if !c.Stamp.Replaces(s.Stamp) || s.At >= t.Tokens[c.Stamp.Name].Sure || t.isDeleted(c.Stamp, s.At) || t.isForgotten(c, s.At) {
			continue
		}
		if c.Who == s.who {
			return fmt.Sprintf("it has held generation %d since %v", c.Stamp.Gen, c.At)
		}
		from := s.At - NewerBound
		if since < from && reach.Together(c.Who, s.who, from, s.At) && reach.Calm(from, s.At) {
			return fmt.Sprintf("node %d has held generation %d since %v", c.Who.Node, c.Stamp.Gen, c.At)
		}
	}
	return ""
}

// Deleted returns the violations of the promise Deleted. A node that has learned of a delete must
// never send a deleted token, identified by its bytes and generation. Without a fault, every node
// of the component must learn of the delete within three seconds.
func (t *Trail) Deleted(reach Reach) (out []Breach) {
	if len(t.Floors) == 0 {
		return nil
	}
	for _, s := range t.sendRecords() {
		for _, f := range t.Floors {
			if s.Stamp.Gen == 0 || s.Stamp.Gen > f.Gen {
				continue
			}
			from := s.At - DeletedBound
			knows := f.Who == s.who && f.At+Prompt < s.At
			isShared := f.At < from && (f.SharedUntil == 0 || s.At < f.SharedUntil)
			shouldKnow := isShared && reach.Together(f.Who, s.who, from, s.At) && reach.Calm(from, s.At)
			if knows || shouldKnow {
				out = append(out, newBreach(s.At, "node %d (life %d) sends generation %d to %s; node %d knew at %v that all up to %d were deleted",
					s.who.Node, s.who.Life, s.Stamp.Gen, s.server, f.Who.Node, f.At, f.Gen))
				break
			}
		}
	}
	return out
}
