package history

import (
	"fmt"
	"slices"
	"time"
)

// The bounds of what is promised about refused and deleted tokens.
const (
	// Prompt is how long a request may be under way between its token and its server.
	Prompt = 50 * time.Millisecond
	// NewerBound is how long a newer token may take to reach every node of its
	// component.
	NewerBound = time.Second
	// DeletedBound is the same for word of a delete.
	DeletedBound = 3 * time.Second
	// HoldBound is how long what cannot be repeated waits for a replacement under
	// way.
	HoldBound = 10 * time.Second
)

const second = time.Second

func newBreach(at time.Duration, format string, args ...any) Breach {
	return Breach{at, fmt.Sprintf(format, args...)}
}

// Unharmed is what breaks this: a request to a server that takes the token never fails, and waits no
// longer than where no call of the provider is needed, because another server
// refused the token, another node complained, or the provider was silent. The
// token is the newest that its node had when the request began.
func (t *Trail) Unharmed(reach Reach) (out []Breach) {
	for _, r := range t.Requests {
		if r.Excused || r.Failed == "" && r.Took() <= t.latencyLimit(r) || r.deniedByServer() || inDenial(t.Denials, r.Server, r.Begun, r.Over) {
			continue
		}
		own := func(h Holder) bool { return h == r.holder() }
		had, has := t.newestStamp(r.Begun, own), t.newestStamp(r.Over, own)
		if had.Gen == 0 || t.isDeleted(had, r.Over) || !t.Tokens[had.Name].validUntil(r.Over) || !t.Tokens[has.Name].validUntil(r.Over) || t.failedWithFallback(r) {
			continue
		}
		out = append(out, newBreach(r.Over, "node %d (life %d) held generation %d, which %s takes, and the request of %v took %v: %.200s",
			r.Node, r.Life, had.Gen, r.Server, r.Begun, r.Took(), r.Failed))
	}
	return append(out, t.repeatedUploadLosses(reach)...)
}

// latencyLimit is how long a request may take where no call of the provider is needed.
// What cannot be repeated may wait for a replacement under way at a server that
// has refused and has not accepted since.
func (t *Trail) latencyLimit(r Request) time.Duration {
	if r.Once && inDenial(t.Denials, r.Server, 0, r.Begun) {
		return HoldBound + second/2
	}
	return HeldBound
}

// repeatedUploadLosses is what Unharmed says of a provider that keeps one live token for
// each client: a node loses at most one request that cannot be repeated, at each
// server, to each replacement in its component. What was sent before the first came
// back does not count, nor does what has waited in vain, nor a token that had been
// ended before it came to the node: two halves each acquired one, and as they meet
// the dead one may be the newer. Nor does a server that refuses by itself meanwhile.
func (t *Trail) repeatedUploadLosses(reach Reach) (out []Breach) {
	type loss struct {
		who          Holder
		server, name string
	}
	first := map[loss]time.Duration{}
	for _, r := range t.Lost() {
		last := r.Sent[len(r.Sent)-1]
		if !t.Tokens[last.Stamp.Name].Supplanted || t.arrivedRevoked(r.holder(), last.Stamp.Name) || inDenial(t.Denials, r.Server, r.Begun, r.Over) {
			continue
		}
		key := loss{r.holder(), r.Server, last.Stamp.Name}
		if at, before := first[key]; !before {
			first[key] = r.Over
		} else if last.At > at && last.At < min(at, r.Begun)+HoldBound && t.supplantedNearby(reach, last.Stamp.Name, r.holder(), last.At) {
			out = append(out, newBreach(last.At, "node %d (life %d) loses another upload, of %v, to %s with generation %d, which has been replaced", r.Node, r.Life, r.Begun, r.Server, last.Stamp.Gen))
		}
	}
	return out
}

// arrivedRevoked reports whether a token first came to a holder after its end.
func (t *Trail) arrivedRevoked(who Holder, name string) bool {
	i := slices.IndexFunc(t.Came, func(c Came) bool { return c.Who == who && c.Stamp.Name == name })
	return i >= 0 && t.Came[i].At > t.Tokens[name].Ended
}

// supplantedNearby reports whether the grant that ended a token went to the node
// itself or, without a fault, to one of its component.
func (t *Trail) supplantedNearby(reach Reach, name string, who Holder, at time.Duration) bool {
	ended := t.Tokens[name].Ended
	return slices.ContainsFunc(t.Given, func(g Given) bool {
		return g.At == ended && g.Name != name && (g.Who == who || reach.Together(g.Who, who, ended, at) && reach.Calm(ended, at))
	})
}

// Replaced is what breaks this: a node that holds something newer than a refused token never sends
// the refused one, and no node of its component does so a second later. Under a
// fault others may, until they are told. A server that takes it may be sent it while it
// refuses the newer one: see MayGoBack.
func (t *Trail) Replaced(reach Reach) (out []Breach) {
	rejectedAt, reported := map[Stamp]time.Duration{}, map[Came]bool{}
	for _, s := range t.sendRecords() {
		at, before := rejectedAt[s.Stamp]
		if before && at < s.At && !reported[Came{Who: s.who, Stamp: s.Stamp}] {
			if reason := t.describeReplacement(reach, s, at); reason != "" && !t.MayGoBack(s.who, s.server, s.Stamp.Name, s.At) {
				reported[Came{Who: s.who, Stamp: s.Stamp}] = true
				out = append(out, newBreach(s.At, "node %d (life %d) sends generation %d to %s, refused at %v: %s", s.who.Node, s.who.Life, s.Stamp.Gen, s.server, at, reason))
			}
		}
		if s.Refused && !before && s.Stamp.Gen > 0 {
			rejectedAt[s.Stamp] = s.At
		}
	}
	return out
}

// describeReplacement says what should have been sent instead.
func (t *Trail) describeReplacement(reach Reach, s sendRecord, rejectedAt time.Duration) string {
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

// Deleted is what breaks this: a node that has learned of a delete never sends what was deleted, by
// bytes and generation, and without a fault everybody in its component learns of
// it within three seconds.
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
			shouldKnow := f.At < from && reach.Together(f.Who, s.who, from, s.At) && reach.Calm(from, s.At)
			if knows || shouldKnow {
				out = append(out, newBreach(s.At, "node %d (life %d) sends generation %d to %s; node %d knew at %v that all up to %d were deleted",
					s.who.Node, s.who.Life, s.Stamp.Gen, s.server, f.Who.Node, f.At, f.Gen))
				break
			}
		}
	}
	return out
}
