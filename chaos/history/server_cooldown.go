package history

import "time"

// rejectedCode is the error code that a client gets if the archive rejects every available token.
const rejectedCode = "AUTH-001"

// serverCooldown infers from one server's responses the periods in which its rejections cannot
// cause a replacement (protocol.md, Cooldown).
type serverCooldown struct {
	key              string
	rejectedTokens   map[int]string // by node: the token, if the node's last request was rejected
	rejectionPending bool           // the server's last response was a rejection, and no grant has followed it
	interval         time.Duration
	spans            []Denial
}

// Answered records whether a server accepted the token that a node presented. Accepting a different
// token after a rejection ends the replacement cooldown.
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

// recordGrant starts a cooldown if a rejection by this server may have caused the grant.
func (c *serverCooldown) recordGrant(g *Grant) {
	if c.key == g.Key && c.rejectionPending {
		c.rejectionPending, c.interval = false, min(max(2*c.interval, MinPace), MaxPace)
		c.spans = append(c.spans, Denial{From: g.Served, To: g.Arrived + c.interval + cooldownSlack})
	}
}

// rejectedDuringCooldown reports whether a request was rejected while no replacement could be
// requested, because the server had not accepted the last replacement.
func (b *Book) rejectedDuringCooldown(o Op) bool {
	w := b.cooldowns[o.Server]
	return w != nil && o.Code == rejectedCode && inDenial(w.spans, "", o.Begun, o.Over)
}
