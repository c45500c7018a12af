package history

import (
	"maps"
	"slices"
	"time"
)

// The pause between two replacements of tokens that one server refused, although
// the provider stands by them.
const (
	MinPace = 30 * time.Second
	MaxPace = 10 * time.Minute
	// cooldownSlack is what may pass between a complaint and its call of the provider.
	cooldownSlack = 3 * time.Second
)

// cooldownState is what one server's complaints have cost.
type cooldownState struct {
	interval   time.Duration
	replacedAt time.Duration
}

// cooldownTable are the paces of all servers, in the order of their names, and one for
// complaints about tokens that a server had never accepted; twice, as refusals that
// may be about the request have pauses of their own.
type cooldownTable [10]cooldownState

// Unpaced is what breaks the pace: a token that a server refuses although the provider stands by it is
// replaced at once the first time, and then after a pause that doubles from 30 s
// to 10 min, until a replay is accepted there. Each server has a pace of its own;
// complaints about tokens that a server never accepted share one beside them.
// Which complaint an acquisition was made for is not known, so a breach is what
// no choice explains. A fault lets every pause begin anew, as leaders change.
func (t *Trail) Unpaced(reach Reach) (out []Breach) {
	j := cooldownChecker{trail: t, reach: reach, possible: map[cooldownTable]bool{{}: true}}
	j.sends = t.sendRecords()
	for _, s := range t.sendRecords() {
		if !slices.Contains(j.servers, s.server) {
			j.servers = append(j.servers, s.server)
		}
	}
	slices.Sort(j.servers)
	retries := t.acceptedRetries()
	for _, g := range t.Given {
		for len(retries) > 0 && retries[0].At < g.At {
			j.resetCooldown(retries[0].server)
			retries = retries[1:]
		}
		if b, bad := j.checkGrant(g); bad {
			out = append(out, b)
		}
	}
	return out
}

// acceptedRetries are the replays that were accepted.
func (t *Trail) acceptedRetries() (out []sendRecord) {
	for _, r := range t.Requests {
		if n := len(r.Sent); n > 1 && r.Sent[0].Refused && !r.Sent[n-1].Refused {
			out = append(out, sendRecord{r.Sent[n-1], r.holder(), r.Server})
		}
	}
	slices.SortStableFunc(out, func(a, b sendRecord) int { return int(a.At - b.At) })
	return out
}

// cooldownChecker judges one acquisition after the other.
type cooldownChecker struct {
	trail          *Trail
	reach          Reach
	servers        []string
	sends          []sendRecord
	possible       map[cooldownTable]bool
	lastReplacedAt time.Duration // replacement
}

// slotIndex is where the pause of a server stands, or with "" that of all.
func (j *cooldownChecker) slotIndex(server string, ambiguous bool) int {
	i := len(j.servers)
	if server != "" {
		i = slices.Index(j.servers, server)
	}
	if ambiguous {
		return 2*i + 1
	}
	return 2 * i
}

func (j *cooldownChecker) resetCooldown(server string) {
	next := map[cooldownTable]bool{}
	for p := range j.possible {
		for _, ambiguous := range []bool{false, true} {
			p[j.slotIndex(server, ambiguous)], p[j.slotIndex("", ambiguous)] = cooldownState{}, cooldownState{}
		}
		next[p] = true
	}
	j.possible = next
}

func (j *cooldownChecker) checkGrant(g Given) (b Breach, bad bool) {
	inComponent := func(h Holder) bool { return h == g.Who || j.reach.Together(h, g.Who, g.At, g.At) }
	held := j.trail.newestStamp(g.At+1, inComponent) // what has just come may be refused at once
	token := j.trail.Tokens[held.Name]
	if held.Gen == 0 || g.At >= token.Soft || token.Ended != 0 && token.Ended <= g.At || j.trail.isDeleted(held, g.At) {
		return b, false // another was needed anyway
	}
	slots := j.candidateSlots(held, g.At, inComponent)
	if len(slots) == 0 {
		return b, false // why it was made is another promise's business
	}
	if !j.reach.Calm(j.lastReplacedAt, g.At) {
		j.possible = map[cooldownTable]bool{{}: true}
	}
	j.lastReplacedAt = g.At
	next := map[cooldownTable]bool{}
	for p := range j.possible {
		for _, i := range slots {
			if g.At+cooldownSlack >= p[i].replacedAt+p[i].interval {
				next[p.withReplacement(i, g.At)] = true
			}
		}
	}
	if bad = len(next) == 0; bad {
		for p := range j.possible {
			next[p.withReplacement(slots[0], g.At)] = true
		}
		b = newBreach(g.At, "node %d (life %d) replaces generation %d, which is refused and good, too soon after another: %v", g.Who.Node, g.Who.Life, held.Gen, slices.Collect(maps.Keys(j.possible)))
	}
	j.possible = next
	return b, bad
}

func (p cooldownTable) withReplacement(i int, at time.Duration) cooldownTable {
	p[i] = cooldownState{interval: min(max(2*p[i].interval, MinPace), MaxPace), replacedAt: at}
	return p
}

// candidateSlots returns the paces that complaints about an acquisition may count
// for: that of the server, and the shared one where the node that complained had
// never seen it accepted there.
func (j *cooldownChecker) candidateSlots(held Stamp, at time.Duration, inComponent func(Holder) bool) (slots []int) {
	type meeting struct {
		who    Holder
		server string
	}
	accepted := map[meeting]bool{}
	for _, s := range j.sends {
		if s.At > at {
			break
		}
		if s.Stamp != held {
			continue
		}
		pair := meeting{s.who, s.server}
		accepted[pair] = accepted[pair] || !s.Refused
		if !s.Refused || !inComponent(s.who) {
			continue
		}
		slots = append(slots, j.slotIndex(s.server, s.Doubts))
		if !accepted[pair] {
			slots = append(slots, j.slotIndex("", s.Doubts))
		}
	}
	slices.Sort(slots)
	return slices.Compact(slots)
}
