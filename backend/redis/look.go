package redis

import (
	"context"
	"fmt"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/backend"
)

// lockTTL is how long a lock outlives its holder: there is room for one lost renewal.
const lockTTL = 3 * time.Second

// held returns what this node has seen, if want takes it.
func (r *Redis) held(key string, want backend.Want) (backend.Entry, bool) {
	e, err := r.local.Decide(key, want)
	e.From = backend.FromLocal
	return e, err == nil
}

// noExpiry is what PTTL answers for a key that lives for ever; none of ours does.
const noExpiry = -1

// A view is what Redis said about a key at one moment.
type view struct {
	entry   backend.Entry // zero when there is none, or none that can be served
	seen    backend.Stamp // what is held, servable or not; zero when nothing or foreign
	judged  string        // how a foreign value begins, so that it can be overwritten
	refusal *sharedRefusal
	locked  bool          // the lock is ours
	paced   time.Duration // a complaint has to wait for so long
	denied  error         // the lock could not be taken, though Redis answers
	now     int64         // milliseconds on Redis's clock when it answered
	at      time.Duration
}

// look reads a key.
func (r *Redis) look(ctx context.Context, key string) (view, error) {
	return r.enter(ctx, key, below{}, "")
}

// below is what a flight has seen and cannot serve.
type below struct {
	want   backend.Want  // what it asks for
	stamp  backend.Stamp // stale, or expired
	judged string        // how a foreign value begins
	hint   string        // what the others are told if it has to wait for an acquisition
}

// enter reads a key and, where nonce is set and the value is none that the flight
// could serve, competes for its lock. It offers the floor that this node knows.
func (r *Redis) enter(ctx context.Context, key string, low below, nonce string) (view, error) {
	floor, c, refused := r.local.Floor(key), backend.Rejection{Accepted: true}, ""
	if low.want.Refused != nil {
		c, refused = *low.want.Refused, low.want.Stale.ID.String()
	}
	paces := c.PaceKeys()
	sent := r.clock.Now()
	reply, err := r.run(ctx, key, enter,
		[]string{ofValue, ofBackoff, ofLock, ofFloor, ofPace(paces[0]), ofPace(paces[len(paces)-1])},
		stampText(low.stamp), nonce, lockTTL.Milliseconds(), maxRaw, low.judged,
		floorText(floor.Gen), max(1, floor.TTL.Milliseconds()),
		refused, c.Due, c.Confirmed, backend.PaceMargin.Milliseconds(),
		r.channel(), r.message(key), genText(r.local.MaxCredible(key)), low.hint)
	if err != nil {
		return view{}, err
	}
	fields, _ := reply.([]any)
	return r.parse(key, fields, r.clock.Now()-sent)
}

// parse turns a reply into a view. What remains is aged by the whole round trip.
func (r *Redis) parse(key string, reply []any, trip time.Duration) (view, error) {
	if len(reply) != 10 {
		return view{}, fmt.Errorf("%w: %d fields", errForeign, len(reply))
	}
	text := func(i int) string { s, _ := reply[i].(string); return s }
	number := func(i int) int64 { n, _ := reply[i].(int64); return n }
	left := func(i int) time.Duration { return time.Duration(number(i))*time.Millisecond - trip }

	v := view{locked: number(4) > 0, now: number(6), at: r.clock.Now(), paced: left(9)}
	if floor := parseFloor(text(7)); r.local.Credible(key, floor) {
		r.local.Raise(key, backend.Floor{Gen: floor, TTL: left(8)})
	}
	r.takeValue(key, &v, text(0), left(1), number(1) != noExpiry)
	if text(2) != "" {
		v.refusal = r.takeRefusal(text(2), left(3))
	}
	switch {
	case v.locked:
		r.health.stored()
		if number(4) == 2 {
			r.health.count(reasonLock)
			r.health.log.Warn("redis lock without expiry found, taking it over", "key", key[:min(8, len(key))])
		}
	case number(4) < 0:
		v.denied = replyError(text(5))
		r.health.failed(key, v.denied, true)
	}
	return v, nil
}

// takeValue reads what is held into v. What is foreign or corrupt is a miss, and so is
// what would live longer than any acquisition.
func (r *Redis) takeValue(key string, v *view, raw string, ttl time.Duration, expires bool) {
	if raw == "" {
		return
	}
	e, err := decode([]byte(raw))
	if err != nil || ttl > backend.MaxTTL || !expires || !r.believes(key, e) {
		r.health.count(reasonForeign)
		v.judged = raw[:min(len(raw), stampAt+stampLen)]
		return
	}
	v.seen, e.TTL = e.Stamp, ttl
	// Not servable where it is older than what this node holds, which Redis has lost.
	if r.local.Merge(key, e) {
		v.entry = e
	} else {
		r.local.Saw(key, e.Gen)
	}
}

// believes reports whether e may be of the generation it claims. Whoever can write
// to Redis can claim the last one, above which nothing could be acquired; who can
// seal would not.
func (r *Redis) believes(key string, e backend.Entry) bool {
	by := r.by.Load()
	return r.local.Credible(key, e.Gen) || by != nil && (*by).Vet(key, e) == nil
}

func (r *Redis) takeRefusal(raw string, left time.Duration) *sharedRefusal {
	s, err := decodeRefusal(raw)
	if err != nil {
		r.health.count(reasonForeign)
		return nil
	}
	if left <= 0 {
		return nil
	}
	s.RetryAfter = min(left, backend.MaxRetryAfter)
	return &s
}

// replyError is an error that a script caught and returned as text.
type replyError string

func (e replyError) Error() string { return string(e) }

// RedisError makes it one of go-redis's errors.
func (replyError) RedisError() {}

var _ goredis.Error = replyError("")
