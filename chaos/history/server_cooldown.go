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
	cooldown := b.cooldowns[server]
	if cooldown == nil {
		cooldown = &serverCooldown{key: key, rejectedTokens: map[int]string{}}
		b.cooldowns[server] = cooldown
	}
	if cooldown.rejectionPending = !accepted; !accepted {
		cooldown.rejectedTokens[node] = token
		return
	}
	if before, ok := cooldown.rejectedTokens[node]; ok && before != token && cooldown.interval > 0 {
		cooldown.interval = 0
		for i := range cooldown.spans {
			cooldown.spans[i].To = min(cooldown.spans[i].To, now)
		}
	}
	delete(cooldown.rejectedTokens, node)
}

// recordGrant starts a cooldown if a rejection by this server may have caused the grant.
func (c *serverCooldown) recordGrant(g *Grant) {
	if c.key == g.Key && c.rejectionPending {
		c.rejectionPending, c.interval = false, min(max(2*c.interval, MinCooldown), MaxCooldown)
		c.spans = append(c.spans, Denial{From: g.Served, To: g.Arrived + c.interval + cooldownSlack})
	}
}

// rejectedDuringCooldown reports whether a request was rejected while no replacement could be
// requested, because the server had not accepted the last replacement.
func (b *Book) rejectedDuringCooldown(o Op) bool {
	cooldown := b.cooldowns[o.Server]
	return cooldown != nil && o.Code == rejectedCode && overlapsDenial(cooldown.spans, "", o.Begun, o.Over)
}
