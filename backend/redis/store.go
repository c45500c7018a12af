package redis

import (
	"context"
	"time"

	"orthanc-oauth/backend"
)

// expiryArgs returns what is left of ttl now, and the instant on Redis's clock at
// which it will be over, both in milliseconds.
func (r *Redis) expiryArgs(v keySnapshot, ttl time.Duration) (px, pxat int64) {
	return ttl.Milliseconds(), v.serverMillis + (r.clock.Now() - v.receivedAt + ttl).Milliseconds()
}

// saveResult is what became of a value.
type saveResult int

const (
	saveTooOld saveResult = iota // something as new or newer is held
	saveOK
	saveBelowFloor // the floor has risen above it
)

// saveEntry stores e if nothing newer is held, and gives up the lock of nonce. Where e
// replaces what a server complained about it begins the pauses that follow.
func (r *Redis) saveEntry(ctx context.Context, key, nonce string, e backend.Entry, v keySnapshot, rejection *backend.Rejection) (saveResult, error) {
	px, pxat := r.expiryArgs(v, e.TTL)
	suffixes, maxCooldown := []string{suffixValue, suffixBackoff, suffixLock, suffixFloor}, time.Duration(0)
	if rejection != nil {
		for _, p := range rejection.PaceKeys() {
			suffixes = append(suffixes, cooldownSuffix(p))
		}
		maxCooldown = min(rejection.MaxPause(e.Age+e.TTL), backend.MaxTTL)
	}
	reply, err := r.runScript(ctx, key, storeScript, suffixes,
		nonce, encode(e), px, pxat, v.foreignPrefix, r.channelName(), r.changeMessage(key),
		e.Age.Milliseconds(), backend.MinPace.Milliseconds(), maxCooldown.Milliseconds(), backend.MaxTTL.Milliseconds(),
		genText(r.local.MaxCredible(key)))
	switch reply {
	case int64(1):
		r.health.recordWrite()
		return saveOK, err
	case int64(-1):
		return saveBelowFloor, err
	}
	return saveTooOld, err
}

// A debt is a replacement that Redis, which was away, has not counted: the pause
// that follows begins when the replacement is offered.
type pendingCooldown struct {
	stamp     backend.Stamp
	rejection *backend.Rejection
}

// deferCooldown notes that e, which want has brought, is to be offered later.
func (r *Redis) deferCooldown(key string, want backend.Want, e backend.Entry) {
	if want.Refused != nil && !e.IsZero() {
		r.pendingCooldowns.Store(key, pendingCooldown{e.Stamp, want.Refused})
	}
}

// writeBackLocalEntry stores what this node holds if want takes it and it is newer than what
// Redis holds, and returns it. That is what was acquired without Redis, and what a
// restart, a failover or an eviction lost. It never brings back what was deleted:
// the look before has told this node of the floor, or Redis of this node's.
func (r *Redis) writeBackLocalEntry(ctx context.Context, key string, want backend.Want, v keySnapshot) (backend.Entry, bool) {
	e, ok := r.localEntry(key, want)
	if !ok || !e.Newer(v.storedStamp) {
		return backend.Entry{}, false
	}
	var rejection *backend.Rejection
	if d, ok := r.pendingCooldowns.Load(key); ok && d.(pendingCooldown).stamp == e.Stamp {
		rejection = d.(pendingCooldown).rejection
	}
	stored, err := r.saveEntry(ctx, key, "", e, v, rejection)
	if err != nil {
		return e, true
	}
	r.pendingCooldowns.Delete(key)
	if stored == saveOK {
		return e, true
	}
	// Somebody has stored this one or a newer one since the look.
	now, err := r.readKey(ctx, key)
	return now.entry, err == nil && want.Takes(now.entry)
}
