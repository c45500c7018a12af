package backend

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Bounds of the pause between two replacements that the same server asked for
// (protocol.md, 401).
const (
	MinPace = 30 * time.Second
	MaxPace = 10 * time.Minute
	// PaceMargin is how much older than a replacement an acquisition must be to
	// count as older: ages are rounded, and no two clocks run at quite the same
	// rate.
	PaceMargin = time.Second
	// maxCooldowns bounds the servers of one key whose pauses are remembered.
	maxCooldowns = 64
)

// PaceKey names one pause between replacements: that of one server, or that of
// all servers which have not accepted a token for a while (the zero Server).
// Doubtful complaints have pauses of their own, which grow further.
type PaceKey struct {
	Server   Server
	Doubtful bool
}

// PaceKeys returns the pauses that hold for a complaint: its server's and, unless
// that server has just been taking tokens, the one it shares with its like. So a
// server that refuses everything never keeps another one waiting.
func (c Rejection) PaceKeys() []PaceKey {
	own := PaceKey{c.Server, c.Doubtful}
	if c.Accepted {
		return []PaceKey{own}
	}
	return []PaceKey{own, {Doubtful: c.Doubtful}}
}

// MaxPause is the longest pause after a complaint about a token of this life:
// rights that differ from study to study must not cost more than the token's own
// renewal does.
func (c Rejection) MaxPause(life time.Duration) time.Duration {
	if c.Doubtful {
		return max(life, MaxPace)
	}
	return MaxPace
}

// cooldown is one pause. It counts replacements that were made, and doubles from one
// to the next until the server takes what it was given.
type cooldown struct {
	requestedAt time.Duration // when the provider was asked for the replacement
	duration    time.Duration
	gen         uint64 // of the replacement
}

// cooldownTable are the pauses of one key, on one Clock.
type cooldownTable map[PaceKey]cooldown

// remaining returns for how long a complaint about what was asked for at asked has to
// wait at now. What was asked for before the replacement that a pause follows was
// not acquired because of it, so it need not wait: there are only so many of
// those, and what replaces them is younger.
func (p cooldownTable) remaining(now time.Duration, c Rejection, requestedAt time.Duration) (left time.Duration) {
	if c.Due {
		return 0
	}
	for _, k := range c.PaceKeys() {
		if cd := p[k]; requestedAt+PaceMargin >= cd.requestedAt {
			left = max(left, cd.requestedAt+cd.duration-now)
		}
	}
	return left
}

// recordReplacement notes a replacement that was asked for at asked.
func (p *cooldownTable) recordReplacement(c Rejection, requestedAt, life time.Duration, gen uint64) {
	if *p == nil {
		*p = make(cooldownTable)
	}
	for _, k := range c.PaceKeys() {
		duration := min(max(2*(*p)[k].duration, MinPace), c.MaxPause(life))
		(*p)[k] = cooldown{requestedAt: requestedAt, duration: duration, gen: gen}
	}
	for len(*p) > maxCooldowns {
		delete(*p, slices.MinFunc(slices.Collect(maps.Keys(*p)), func(a, b PaceKey) int { return cmp.Compare((*p)[a].requestedAt, (*p)[b].requestedAt) }))
	}
}

// resetConfirmed ends the pauses of a server, if stamp is what it was given or something since.
func (p cooldownTable) resetConfirmed(server Server, stamp Stamp) {
	for _, doubtful := range []bool{false, true} {
		if k := (PaceKey{server, doubtful}); stamp.Gen >= p[k].gen {
			delete(p, k)
		}
	}
}
