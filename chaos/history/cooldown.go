package history

import (
	"maps"
	"slices"
	"time"
)

// MinCooldown and MaxCooldown bound the cooldown between two replacements of valid tokens that one server
// rejected.
const (
	MinCooldown = 30 * time.Second
	MaxCooldown = 10 * time.Minute
	// cooldownSlack is the time that may pass between a rejection report and the resulting call to
	// the provider.
	cooldownSlack = 3 * time.Second
)

// cooldownState is the replacement cooldown that the rejections of one server have caused.
type cooldownState struct {
	interval   time.Duration
	replacedAt time.Duration
}

// cooldownTable holds the cooldown of each server, sorted by name, followed by a shared cooldown
// for tokens that a server had never accepted. Each cooldown has two slots: one for plain
// rejections and one for ambiguous rejections. An ambiguous rejection may concern the request
// rather than the token, so the product tracks it separately.
type cooldownTable [10]cooldownState

// CooldownViolations returns the replacements that came too early. If a server rejects a token that is
// valid at the provider, the token is replaced at once the first time. After that, the cooldown
// doubles from 30 s to 10 min, until the server accepts a retried request. Each server has its own
// cooldown, and tokens that a server never accepted share an additional one.
//
// The record does not show which rejection caused an acquisition, so only an acquisition that no
// rejection can explain is a violation. A fault resets all cooldowns, because leaders may change.
func (t *Trail) CooldownViolations(reach Reach) (out []Breach) {
	checker := cooldownChecker{trail: t, reach: reach, possible: map[cooldownTable]bool{{}: true}}
	checker.sends = t.sendRecords()
	for _, s := range t.sendRecords() {
		if !slices.Contains(checker.servers, s.server) {
			checker.servers = append(checker.servers, s.server)
		}
	}
	slices.Sort(checker.servers)
	retries := t.acceptedRetries()
	for _, g := range t.Given {
		for len(retries) > 0 && retries[0].At < g.At {
			checker.resetCooldown(retries[0].server)
			retries = retries[1:]
		}
		if b, violated := checker.checkGrantAgainstCooldown(g); violated {
			out = append(out, b)
		}
	}
	return out
}

// acceptedRetries returns, in time order, the retries that a server accepted after it had rejected
// the first attempt.
func (t *Trail) acceptedRetries() (out []sendRecord) {
	for _, r := range t.Requests {
		if n := len(r.Sent); n > 1 && r.Sent[0].Rejected && !r.Sent[n-1].Rejected {
			out = append(out, sendRecord{r.Sent[n-1], r.holder(), r.Server})
		}
	}
	slices.SortStableFunc(out, func(a, b sendRecord) int { return int(a.At - b.At) })
	return out
}

// cooldownChecker checks acquisitions in time order. It tracks every cooldownTable that is
// consistent with the acquisitions so far.
type cooldownChecker struct {
	trail          *Trail
	reach          Reach
	servers        []string
	sends          []sendRecord
	possible       map[cooldownTable]bool
	lastReplacedAt time.Duration // time of the latest replacement
}

// slotIndex returns the index of a server's cooldown in a cooldownTable. The server "" selects the
// shared cooldown.
func (c *cooldownChecker) slotIndex(server string, ambiguous bool) int {
	i := len(c.servers)
	if server != "" {
		i = slices.Index(c.servers, server)
	}
	if ambiguous {
		return 2*i + 1
	}
	return 2 * i
}

func (c *cooldownChecker) resetCooldown(server string) {
	next := map[cooldownTable]bool{}
	for table := range c.possible {
		for _, ambiguous := range []bool{false, true} {
			table[c.slotIndex(server, ambiguous)], table[c.slotIndex("", ambiguous)] = cooldownState{}, cooldownState{}
		}
		next[table] = true
	}
	c.possible = next
}

func (c *cooldownChecker) checkGrantAgainstCooldown(g Given) (b Breach, violated bool) {
	inComponent := func(h Holder) bool { return h == g.Who || c.reach.Together(h, g.Who, g.At, g.At) }
	held := c.trail.newestStamp(g.At+1, inComponent) // The +1 includes a token that arrived at this very moment, because it may have been rejected at once.
	token := c.trail.Tokens[held.Name]
	if held.Gen == 0 || g.At >= token.Soft || token.Ended != 0 && token.Ended <= g.At || c.trail.isDeleted(held, g.At) {
		return b, false // a new token was needed anyway
	}
	slots := c.candidateSlots(held, g.At, inComponent)
	if len(slots) == 0 {
		return b, false // no rejection caused it, so another promise applies
	}
	if !c.reach.Calm(c.lastReplacedAt, g.At) {
		c.possible = map[cooldownTable]bool{{}: true}
	}
	c.lastReplacedAt = g.At
	next := map[cooldownTable]bool{}
	for table := range c.possible {
		for _, i := range slots {
			if g.At+cooldownSlack >= table[i].replacedAt+table[i].interval {
				next[table.withReplacement(i, g.At)] = true
			}
		}
	}
	if violated = len(next) == 0; violated {
		for table := range c.possible {
			next[table.withReplacement(slots[0], g.At)] = true
		}
		b = newBreach(g.At, "node %d (life %d) replaces generation %d, which is refused and good, too soon after another: %v", g.Who.Node, g.Who.Life, held.Gen, slices.Collect(maps.Keys(c.possible)))
	}
	c.possible = next
	return b, violated
}

func (c cooldownTable) withReplacement(i int, at time.Duration) cooldownTable {
	c[i] = cooldownState{interval: min(max(2*c[i].interval, MinCooldown), MaxCooldown), replacedAt: at}
	return c
}

// candidateSlots returns the indexes of the cooldowns that could apply to a replacement of held.
// These are the cooldown of each server that rejected the token, and possibly the shared cooldown.
// The shared cooldown is a candidate if a server rejected the token from a node without having
// accepted it from that node before.
func (c *cooldownChecker) candidateSlots(held Stamp, at time.Duration, inComponent func(Holder) bool) (slots []int) {
	type meeting struct {
		who    Holder
		server string
	}
	accepted := map[meeting]bool{}
	for _, s := range c.sends {
		if s.At > at {
			break
		}
		if s.Stamp != held {
			continue
		}
		pair := meeting{s.who, s.server}
		accepted[pair] = accepted[pair] || !s.Rejected
		if !s.Rejected || !inComponent(s.who) {
			continue
		}
		slots = append(slots, c.slotIndex(s.server, s.Ambiguous))
		if !accepted[pair] {
			slots = append(slots, c.slotIndex("", s.Ambiguous))
		}
	}
	slices.Sort(slots)
	return slices.Compact(slots)
}
