package backend

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Limits of the replacement cooldown, which is the minimum time between two token
// replacements for the same archive (protocol.md, Rejected tokens).
const (
	// MinCooldown is the first cooldown. It doubles with each further replacement.
	MinCooldown = 30 * time.Second
	// maxCooldown is the longest cooldown after a plain 401.
	maxCooldown = 10 * time.Minute
	// CooldownMargin is a tolerance for comparing the ages of tokens. A token is exempt from a cooldown
	// if it is older than the replacement that started the cooldown. It counts as older only if it
	// was requested more than CooldownMargin earlier, because ages are rounded and clocks run at
	// slightly different rates.
	CooldownMargin = time.Second
	// maxCooldowns limits the number of cooldowns that are remembered per key.
	maxCooldowns = 64
)

// CooldownKey identifies a replacement cooldown. Each archive has its own cooldown. The zero Server
// selects a shared cooldown, which applies to all archives that have not accepted a token recently.
// Ambiguous rejections have separate cooldowns, which can grow longer.
//
// CooldownKey exists for backend implementations.
type CooldownKey struct {
	Server    Server
	Ambiguous bool
}

// CooldownKeys returns the cooldowns that apply to the rejection. The archive's own cooldown always
// applies. The shared cooldown applies only if the archive was not accepting tokens before. So an
// archive that rejects everything never delays a healthy one.
//
// CooldownKeys exists for backend implementations.
func (r Rejection) CooldownKeys() []CooldownKey {
	own := CooldownKey{r.Server, r.Ambiguous}
	if r.Accepted {
		return []CooldownKey{own}
	}
	return []CooldownKey{own, {Ambiguous: r.Ambiguous}}
}

// MaxCooldown returns the longest cooldown after the rejection of a token with the given lifetime.
//
// For ambiguous rejections, the cooldown can grow to the whole lifetime. An archive that forbids
// access to some studies causes such rejections again and again. With this limit, they cost no more
// token requests than regular renewal does.
//
// MaxCooldown exists for backend implementations.
func (r Rejection) MaxCooldown(life time.Duration) time.Duration {
	if r.Ambiguous {
		return max(life, maxCooldown)
	}
	return maxCooldown
}

// cooldown is the wait that follows a successful replacement. It doubles with each replacement,
// until the archive accepts the token that it was given.
type cooldown struct {
	requestedAt time.Duration // when the replacement was requested from the provider
	duration    time.Duration
	gen         uint64 // generation of the replacement
}

// cooldownTable holds the cooldowns of one key. All times are readings of one Clock.
type cooldownTable map[CooldownKey]cooldown

// remainingWait returns how long the replacement of a rejected token must still wait. The token was
// requested at requestedAt.
//
// A token that is older than the last replacement is replaced at once, because its rejection does
// not show that the last replacement was useless. This exemption cannot cause a loop: only a few
// such tokens exist, and the tokens that replace them are not exempt.
func (ct cooldownTable) remainingWait(now time.Duration, rejection Rejection, requestedAt time.Duration) (left time.Duration) {
	if rejection.Due {
		return 0
	}
	for _, k := range rejection.CooldownKeys() {
		if cd := ct[k]; requestedAt+CooldownMargin >= cd.requestedAt {
			left = max(left, cd.requestedAt+cd.duration-now)
		}
	}
	return left
}

// recordReplacement starts or doubles the cooldowns that apply to the rejection, after a
// replacement that was requested at requestedAt. If the table is full, the oldest cooldown is
// evicted.
func (ct *cooldownTable) recordReplacement(rejection Rejection, requestedAt, life time.Duration, gen uint64) {
	if *ct == nil {
		*ct = make(cooldownTable)
	}
	for _, k := range rejection.CooldownKeys() {
		duration := min(max(2*(*ct)[k].duration, MinCooldown), rejection.MaxCooldown(life))
		(*ct)[k] = cooldown{requestedAt: requestedAt, duration: duration, gen: gen}
	}
	for len(*ct) > maxCooldowns {
		delete(*ct, slices.MinFunc(slices.Collect(maps.Keys(*ct)), func(a, b CooldownKey) int { return cmp.Compare((*ct)[a].requestedAt, (*ct)[b].requestedAt) }))
	}
}

// resetConfirmed removes the cooldowns of an archive if stamp belongs to the replacement that
// started them, or to a later token.
func (ct cooldownTable) resetConfirmed(server Server, stamp Stamp) {
	for _, ambiguous := range []bool{false, true} {
		if k := (CooldownKey{server, ambiguous}); stamp.Gen >= ct[k].gen {
			delete(ct, k)
		}
	}
}
