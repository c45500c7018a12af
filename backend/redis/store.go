package redis

import (
	"context"
	"time"

	"orthanc-oauth/backend"
)

// expiry returns what is left of ttl now, and the instant on Redis's clock at
// which it will be over, both in milliseconds.
func (r *Redis) expiry(v view, ttl time.Duration) (px, pxat int64) {
	return ttl.Milliseconds(), v.now + (r.clock.Now() - v.at + ttl).Milliseconds()
}

// saved is what became of a value.
type saved int

const (
	tooOld saved = iota // something as new or newer is held
	isSaved
	isBuried // the floor has risen above it
)

// save stores e if nothing newer is held, and gives up the lock of nonce. Where e
// replaces what a server complained about it begins the pauses that follow.
func (r *Redis) save(ctx context.Context, key, nonce string, e backend.Entry, v view, complaint *backend.Rejection) (saved, error) {
	px, pxat := r.expiry(v, e.TTL)
	held, longest := []string{ofValue, ofBackoff, ofLock, ofFloor}, time.Duration(0)
	if complaint != nil {
		for _, p := range complaint.PaceKeys() {
			held = append(held, ofPace(p))
		}
		longest = min(complaint.MaxPause(e.Age+e.TTL), backend.MaxTTL)
	}
	reply, err := r.run(ctx, key, store, held,
		nonce, encode(e), px, pxat, v.judged, r.channel(), r.message(key),
		e.Age.Milliseconds(), backend.MinPace.Milliseconds(), longest.Milliseconds(), backend.MaxTTL.Milliseconds(),
		genText(r.local.MaxCredible(key)))
	switch reply {
	case int64(1):
		r.health.stored()
		return isSaved, err
	case int64(-1):
		return isBuried, err
	}
	return tooOld, err
}

// A debt is a replacement that Redis, which was away, has not counted: the pause
// that follows begins when the replacement is offered.
type debt struct {
	stamp     backend.Stamp
	complaint *backend.Rejection
}

// owe notes that e, which want has brought, is to be offered later.
func (r *Redis) owe(key string, want backend.Want, e backend.Entry) {
	if want.Refused != nil && !e.IsZero() {
		r.owed.Store(key, debt{e.Stamp, want.Refused})
	}
}

// offer stores what this node holds if want takes it and it is newer than what
// Redis holds, and returns it. That is what was acquired without Redis, and what a
// restart, a failover or an eviction lost. It never brings back what was deleted:
// the look before has told this node of the floor, or Redis of this node's.
func (r *Redis) offer(ctx context.Context, key string, want backend.Want, v view) (backend.Entry, bool) {
	e, ok := r.held(key, want)
	if !ok || !e.Newer(v.seen) {
		return backend.Entry{}, false
	}
	var complaint *backend.Rejection
	if d, ok := r.owed.Load(key); ok && d.(debt).stamp == e.Stamp {
		complaint = d.(debt).complaint
	}
	stored, err := r.save(ctx, key, "", e, v, complaint)
	if err != nil {
		return e, true
	}
	r.owed.Delete(key)
	if stored == isSaved {
		return e, true
	}
	// Somebody has stored this one or a newer one since the look.
	now, err := r.look(ctx, key)
	return now.entry, err == nil && want.Takes(now.entry)
}
