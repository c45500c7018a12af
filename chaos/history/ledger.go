package history

import (
	"fmt"
	"slices"
	"time"
)

// Grant is one token acquisition, as the provider recorded it.
type Grant struct {
	Key, Token      string // Token is the token itself or a name for it
	Node            int    // the node that requested it, or -1 if unknown
	Life            time.Duration
	Arrived, Served time.Duration // when the request arrived and when it was answered
	Revoked         time.Duration // when the token was revoked, or 0
	Denied          time.Duration // when a server first rejected it although it was valid, or 0
	deleted         bool          // an operator deleted it; the provider and the servers still accept it

	firstPresentedAt map[Holder]time.Duration
	droppedAt        map[Holder]time.Duration // when each holder switched to another token
	supersededAt     map[Holder]time.Duration // when each holder first moved on to a newer token; it may still fall back to this token, but shares only the newer one with peers
	rejectedFor      map[Holder]bool          // holders that got a 401 for this token
	replacedBy       map[Holder]bool          // holders that presented another token after that 401
	repeated         bool                     // the provider has granted the same bytes before
	expiresAt        time.Duration            // taken from the first grant of these bytes, because a repeated grant rounds the remaining lifetime to whole seconds
	renewalOf        *Grant                   // the grant that this one renews, as far as the judge knows
}

// Holder identifies one incarnation (Life) of a node. Key is set if the holder's tokens are tracked
// per key.
type Holder struct {
	Node, Life int
	Key        string
}

// Book is a ledger of which node acquired and presented which token at what time. It is not safe
// for concurrent use.
type Book struct {
	Grants    []*Grant
	Refusals  []Refusal
	Regressed []string // descriptions of revoked tokens that were presented again after their replacement
	Expired   []string // descriptions of tokens that were presented after their expiry

	// FormatNode and FormatTime write the nodes and the times in those descriptions.
	FormatNode func(node int) string
	FormatTime func(at time.Duration) string

	timeline   *Timeline
	byToken    map[string]*Grant
	lastToken  map[Holder]string
	tokenOrder map[Holder][]string        // each holder's tokens, in the order in which it first presented them
	cooldowns  map[string]*serverCooldown // by server
}

// NewBook returns an empty ledger for the run that t describes.
func NewBook(t *Timeline) *Book {
	return &Book{
		FormatNode: func(node int) string { return fmt.Sprintf("node %d", node) },
		FormatTime: time.Duration.String,
		timeline:   t, byToken: map[string]*Grant{}, lastToken: map[Holder]string{}, tokenOrder: map[Holder][]string{}, cooldowns: map[string]*serverCooldown{},
	}
}

// Granted records an acquisition.
func (b *Book) Granted(g *Grant) {
	g.firstPresentedAt, g.droppedAt, g.supersededAt = map[Holder]time.Duration{}, map[Holder]time.Duration{}, map[Holder]time.Duration{}
	g.rejectedFor, g.replacedBy = map[Holder]bool{}, map[Holder]bool{}
	g.expiresAt = g.Served + g.Life
	if before := b.byToken[g.Token]; before != nil {
		g.repeated, g.expiresAt = true, before.expiresAt
	}
	b.Grants = append(b.Grants, g)
	b.byToken[g.Token] = g
	for _, cooldown := range b.cooldowns {
		cooldown.recordGrant(g)
	}
}

// Revoke records that all tokens issued for key so far are invalid from now on.
func (b *Book) Revoke(key string, now time.Duration) {
	for _, g := range b.Grants {
		if g.Key == key && g.Revoked == 0 && g.Served <= now {
			g.Revoked = now
		}
	}
}

// Delete records that an operator deleted all tokens issued for key so far. A node that knows of
// the delete must not use them. A node that is cut off does not know of it, and the servers still
// accept the tokens.
func (b *Book) Delete(key string, now time.Duration) {
	for _, g := range b.Grants {
		g.deleted = g.deleted || g.Key == key && g.Revoked == 0 && g.Served <= now
	}
	b.Revoke(key, now)
}

// Deny records that a server rejected a token that is still valid at the provider.
func (b *Book) Deny(token string, now time.Duration) {
	if g := b.byToken[token]; g != nil && g.Denied == 0 {
		g.Denied = now
	}
}

// Presented records that a node sent a token to the archive.
func (b *Book) Presented(node int, key, token string, now time.Duration) {
	b.PresentedTo("", node, key, token, now)
}

// PresentedTo is like Presented for one of several servers that accept the key's tokens. Each
// server has its own clients, so the return of a revoked token is tracked per server. Only requests
// to the first server, named "", show which token a node holds.
func (b *Book) PresentedTo(server string, node int, key, token string, now time.Duration) {
	life := b.timeline.At(now).Life[node]
	g := b.byToken[token]
	if g == nil || life == 0 {
		return // a node that is shutting down may still send a request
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

// lateGracePeriod is how long a node must have been running with an intact network before it is
// blamed for presenting an expired token. It equals the longest time that a client waits, and thus
// the longest time that a fault can delay a request.
const lateGracePeriod = 15 * time.Second

// recordExpiredUse records that a node presented an expired token. It records nothing if the node
// was stopped or its network was disturbed within lateGracePeriod, because the token may have
// expired while the request was delayed.
func (b *Book) recordExpiredUse(who Holder, g *Grant, now time.Duration) {
	for _, m := range b.timeline.During(now-lateGracePeriod, now) {
		if m.Life[who.Node] != who.Life || m.Disturbed(who.Node) {
			return
		}
	}
	b.Expired = append(b.Expired, fmt.Sprintf("%s presented a token of %q %v after its end, at %v", b.FormatNode(who.Node), who.Key, now-g.expiresAt, b.FormatTime(now)))
}

// recordTokenSwitch records that a holder now presents g, and detects the return of a revoked
// token. A client sends its requests one after the other, so a token that was rejected and then
// replaced must never come back.
//
// Falling back to the holder's previous token does not count as a replacement. "Previous" refers to
// the order in which the holder presented the tokens, not the order in which they were granted. The
// two can differ if a fault has caused two acquisitions.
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
	if g.replacedBy[who] && !g.repeated { // repeated bytes may have arrived anew from another node
		b.Regressed = append(b.Regressed, fmt.Sprintf("%s (life %d) presented a revoked token of %q again at %v: granted at %v, revoked at %v, replaced at %v",
			b.FormatNode(who.Node), who.Life, who.Key, b.FormatTime(now), b.FormatTime(g.Served), b.FormatTime(g.Revoked), b.FormatTime(g.droppedAt[who])))
	}
	delete(g.droppedAt, who)
	b.lastToken[who] = g.Token
}

// Alive reports whether a node that holds the token can still use it at the given time.
func (g *Grant) Alive(at time.Duration) bool {
	left := min(max(g.Life/50, time.Second), time.Minute, g.Life/4)
	return g.Served <= at && at < g.Arrived+g.Life-left && (g.Revoked == 0 || at < g.Revoked)
}

// Due reports whether the token may be renewed at the given time. A node with the default refresh
// buffer renews when a fifth of the lifetime is left, or a third if the lifetime is under a minute.
// Jitter can make the renewal up to a twentieth of the lifetime earlier.
func (g *Grant) Due(at time.Duration) bool {
	ahead := g.Life / 5
	if g.Life < time.Minute {
		ahead = g.Life / 3
	}
	return at > g.Arrived+g.Life-min(ahead, 5*time.Minute)-g.Life/20-time.Second
}

// HeldIn reports whether one of the nodes holds the token at the given time: the node has presented
// it and has not switched to another token since. If a fault has caused two acquisitions, a node
// that learns of both keeps only one.
func (g *Grant) HeldIn(nodes map[int]bool, m Moment, at time.Duration) bool {
	for n := range nodes {
		who := Holder{n, m.Life[n], g.Key}
		presentedAt, ok := g.firstPresentedAt[who]
		if dropped, switched := g.droppedAt[who]; ok && presentedAt <= at && (!switched || dropped > at) {
			return true
		}
	}
	return false
}

// isSharedBy reports whether node would give the token to a peer at the given time.
func (g *Grant) isSharedBy(node int, m Moment, at time.Duration) bool {
	passed, ever := g.supersededAt[Holder{node, m.Life[node], g.Key}]
	return (!ever || passed > at) && g.HeldIn(map[int]bool{node: true}, m, at)
}
