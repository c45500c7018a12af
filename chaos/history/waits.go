package history

import "time"

// rejectedCode is what a client is told whose archive takes no token that can be had.
const rejectedCode = "AUTH-001"

// serverCooldown is for how long complaints about one server are held back, by that server's own
// answers (protocol.md, Pace).
type serverCooldown struct {
	key              string
	rejectedTokens   map[int]string // by node: the token, where the last answer was a refusal
	rejectionPending bool           // the last answer of all was one, and no grant has followed it
	interval         time.Duration
	spans            []Denial
}

// Answered notes whether a server took the token that a node came with. Taking another
// one after a refusal ends the pace.
func (b *Book) Answered(server string, node int, key, token string, accepted bool, now time.Duration) {
	w := b.cooldowns[server]
	if w == nil {
		w = &serverCooldown{key: key, rejectedTokens: map[int]string{}}
		b.cooldowns[server] = w
	}
	if w.rejectionPending = !accepted; !accepted {
		w.rejectedTokens[node] = token
		return
	}
	if before, ok := w.rejectedTokens[node]; ok && before != token && w.interval > 0 {
		w.interval = 0
		for i := range w.spans {
			w.spans[i].To = min(w.spans[i].To, now)
		}
	}
	delete(w.rejectedTokens, node)
}

// recordGrant begins a pause if the server may have been the reason for a grant.
func (w *serverCooldown) recordGrant(g *Grant) {
	if w.key == g.Key && w.rejectionPending {
		w.rejectionPending, w.interval = false, min(max(2*w.interval, MinPace), MaxPace)
		w.spans = append(w.spans, Denial{From: g.Served, To: g.Arrived + w.interval + cooldownSlack})
	}
}

// rejectedDuringCooldown reports whether a get was refused while no other token could be asked for: the
// server had not taken the last replacement.
func (b *Book) rejectedDuringCooldown(o Op) bool {
	w := b.cooldowns[o.Server]
	return w != nil && o.Code == rejectedCode && inDenial(w.spans, "", o.Begun, o.Over)
}
