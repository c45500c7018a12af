package history

import (
	"fmt"
	"slices"
	"time"
)

// Grant is one acquisition, by the provider's own book.
type Grant struct {
	Key, Token      string // Token: or what names it
	Node            int    // -1: not known
	Life            time.Duration
	Arrived, Served time.Duration // of the request; of its answer
	Revoked         time.Duration // 0: never
	Denied          time.Duration // when a server first refused it by itself; 0: never
	deleted         bool          // Revoked by hand: the provider and its servers stand by it

	firstPresentedAt map[Holder]time.Duration
	droppedAt        map[Holder]time.Duration // holders that went over to another
	supersededAt     map[Holder]time.Duration // when they first did: they may go back to it, but lend the other
	rejectedFor      map[Holder]bool          // holders that were told 401
	replacedBy       map[Holder]bool          // holders that came with another token after that
	repeated         bool                     // the provider has granted these bytes before
	expiresAt        time.Duration            // by the first of those grants: the others tell whole seconds
	renewalOf        *Grant                   // that this one was acquired to replace, as far as the judge knows
}

// Holder is one incarnation of a node, and a key where that matters.
type Holder struct {
	Node, Life int
	Key        string
}

// Book is who got and presented which token when. It is not for concurrent use.
type Book struct {
	Grants    []*Grant
	Refusals  []time.Duration // answers of the provider other than grants
	Regressed []string        // revoked tokens that came back
	Expired   []string        // tokens that came after their end

	timeline   *Timeline
	byToken    map[string]*Grant
	lastToken  map[Holder]string
	tokenOrder map[Holder][]string        // tokens, in the order in which it first came with them
	cooldowns  map[string]*serverCooldown // by server
}

// NewBook returns an empty book of a run.
func NewBook(t *Timeline) *Book {
	return &Book{timeline: t, byToken: map[string]*Grant{}, lastToken: map[Holder]string{}, tokenOrder: map[Holder][]string{}, cooldowns: map[string]*serverCooldown{}}
}

// Granted adds an acquisition.
func (b *Book) Granted(g *Grant) {
	g.firstPresentedAt, g.droppedAt, g.supersededAt = map[Holder]time.Duration{}, map[Holder]time.Duration{}, map[Holder]time.Duration{}
	g.rejectedFor, g.replacedBy = map[Holder]bool{}, map[Holder]bool{}
	g.expiresAt = g.Served + g.Life
	if before := b.byToken[g.Token]; before != nil {
		g.repeated, g.expiresAt = true, before.expiresAt
	}
	b.Grants = append(b.Grants, g)
	b.byToken[g.Token] = g
	for _, w := range b.cooldowns {
		w.recordGrant(g)
	}
}

// Revoke notes that all tokens of a key that have been issued are dead from now
// on.
func (b *Book) Revoke(key string, now time.Duration) {
	for _, g := range b.Grants {
		if g.Key == key && g.Revoked == 0 && g.Served <= now {
			g.Revoked = now
		}
	}
}

// Delete notes that a key's tokens that have been issued were deleted by hand: nobody who
// has heard of it uses them. A node that is cut off has not, and servers take them.
func (b *Book) Delete(key string, now time.Duration) {
	for _, g := range b.Grants {
		g.deleted = g.deleted || g.Key == key && g.Revoked == 0 && g.Served <= now
	}
	b.Revoke(key, now)
}

// Deny notes that a server refused by itself what the provider stands by.
func (b *Book) Deny(token string, now time.Duration) {
	if g := b.byToken[token]; g != nil && g.Denied == 0 {
		g.Denied = now
	}
}

// Presented notes that a node came to the archive with a token.
func (b *Book) Presented(node int, key, token string, now time.Duration) {
	b.PresentedTo("", node, key, token, now)
}

// PresentedTo is Presented for one of several servers that take the key's tokens.
// Each is asked by clients of its own, so what comes back is a matter of each. What
// a node holds is told by those of the first, "".
func (b *Book) PresentedTo(server string, node int, key, token string, now time.Duration) {
	life := b.timeline.At(now).Life[node]
	g := b.byToken[token]
	if g == nil || life == 0 {
		return // a node on its way down may still say something
	}
	who := Holder{node, life, key}
	b.recordTokenSwitch(Holder{node, life, key + server}, g, now)
	if now > g.expiresAt {
		b.recordExpiredUse(who, g, now)
	}
	if _, before := g.firstPresentedAt[who]; !before && server == "" {
		g.firstPresentedAt[who] = now
	}
	if g.Revoked != 0 && g.Revoked <= now && !g.deleted {
		g.rejectedFor[Holder{node, life, key + server}] = true
	}
}

// lateGracePeriod is how long before a token was presented its node must have run, and
// its network been whole, for the token's age to be the node's own fault: what
// a client waits at most.
const lateGracePeriod = 15 * time.Second

// recordExpiredUse notes an expired token, unless the node was stopped after it had lent the
// token, or the request lost packets on its way.
func (b *Book) recordExpiredUse(who Holder, g *Grant, now time.Duration) {
	for _, m := range b.timeline.During(now-lateGracePeriod, now) {
		if m.Life[who.Node] != who.Life || m.Disturbed(who.Node) {
			return
		}
	}
	b.Expired = append(b.Expired, fmt.Sprintf("node %d presented a token of %q %v after its end, at %v", who.Node, who.Key, now-g.expiresAt, now))
}

// recordTokenSwitch notes that a holder has come from one token to another. A client asks
// one thing after the other, so a token that was refused and replaced must never
// come back. The token that the holder had before it, and may go back to, does not
// replace it. Where a fault has made two, the provider may have granted that one later.
func (b *Book) recordTokenSwitch(who Holder, g *Grant, now time.Duration) {
	if !slices.Contains(b.tokenOrder[who], g.Token) {
		b.tokenOrder[who] = append(b.tokenOrder[who], g.Token)
	}
	last := b.byToken[b.lastToken[who]]
	if last != nil && last != g {
		goesBack := slices.Index(b.tokenOrder[who], g.Token) < slices.Index(b.tokenOrder[who], last.Token)
		last.droppedAt[who] = now
		if _, before := last.supersededAt[who]; !before && !goesBack {
			last.supersededAt[who] = now
		}
		last.replacedBy[who] = last.replacedBy[who] || last.rejectedFor[who] && !goesBack
	}
	if g.replacedBy[who] && !g.repeated { // else its bytes may have come anew, from another node
		b.Regressed = append(b.Regressed, fmt.Sprintf("node %d (life %d) presented a revoked token of %q again at %v: granted at %v, revoked at %v, replaced at %v",
			who.Node, who.Life, who.Key, now, g.Served, g.Revoked, g.droppedAt[who]))
	}
	delete(g.droppedAt, who)
	b.lastToken[who] = g.Token
}

// Alive reports whether a token can be used at an instant by who holds it.
func (g *Grant) Alive(at time.Duration) bool {
	left := min(max(g.Life/50, time.Second), time.Minute, g.Life/4)
	return g.Served <= at && at < g.Arrived+g.Life-left && (g.Revoked == 0 || at < g.Revoked)
}

// Due reports whether a token may be renewed at an instant: a node with the
// default buffer does so a fifth before its end, a third if it lives less than a
// minute, and up to a twentieth sooner.
func (g *Grant) Due(at time.Duration) bool {
	ahead := g.Life / 5
	if g.Life < time.Minute {
		ahead = g.Life / 3
	}
	return at > g.Arrived+g.Life-min(ahead, 5*time.Minute)-g.Life/20-time.Second
}

// HeldIn reports whether one of the nodes has the token at an instant: it came
// with it, and has not gone over to another since. Where a fault has made two, a
// node that learns of the other keeps one.
func (g *Grant) HeldIn(nodes map[int]bool, m Moment, at time.Duration) bool {
	for n := range nodes {
		who := Holder{n, m.Life[n], g.Key}
		seen, ok := g.firstPresentedAt[who]
		if dropped, gone := g.droppedAt[who]; ok && seen <= at && (!gone || dropped > at) {
			return true
		}
	}
	return false
}

// lentBy reports whether a node would give the token to another at an instant.
func (g *Grant) lentBy(node int, m Moment, at time.Duration) bool {
	passed, ever := g.supersededAt[Holder{node, m.Life[node], g.Key}]
	return (!ever || passed > at) && g.HeldIn(map[int]bool{node: true}, m, at)
}
