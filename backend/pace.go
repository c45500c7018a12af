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
	// maxPaces bounds the servers of one key whose pauses are remembered.
	maxPaces = 64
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

// pace is one pause. It counts replacements that were made, and doubles from one
// to the next until the server takes what it was given.
type pace struct {
	at    time.Duration // when the provider was asked for the replacement
	pause time.Duration
	gen   uint64 // of the replacement
}

// paces are the pauses of one key, on one Clock.
type paces map[PaceKey]pace

// left returns for how long a complaint about what was asked for at asked has to
// wait at now. What was asked for before the replacement that a pause follows was
// not acquired because of it, so it need not wait: there are only so many of
// those, and what replaces them is younger.
func (p paces) left(now time.Duration, c Rejection, asked time.Duration) (left time.Duration) {
	if c.Due {
		return 0
	}
	for _, k := range c.PaceKeys() {
		if one := p[k]; asked+PaceMargin >= one.at {
			left = max(left, one.at+one.pause-now)
		}
	}
	return left
}

// replaced notes a replacement that was asked for at asked.
func (p *paces) replaced(c Rejection, asked, life time.Duration, gen uint64) {
	if *p == nil {
		*p = make(paces)
	}
	for _, k := range c.PaceKeys() {
		pause := min(max(2*(*p)[k].pause, MinPace), c.MaxPause(life))
		(*p)[k] = pace{at: asked, pause: pause, gen: gen}
	}
	for len(*p) > maxPaces {
		delete(*p, slices.MinFunc(slices.Collect(maps.Keys(*p)), func(a, b PaceKey) int { return cmp.Compare((*p)[a].at, (*p)[b].at) }))
	}
}

// confirmed ends the pauses of a server, if stamp is what it was given or something since.
func (p paces) confirmed(server Server, stamp Stamp) {
	for _, doubtful := range []bool{false, true} {
		if k := (PaceKey{server, doubtful}); stamp.Gen >= p[k].gen {
			delete(p, k)
		}
	}
}
