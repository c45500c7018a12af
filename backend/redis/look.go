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

// localEntry returns what this node has seen, if want takes it.
func (r *Redis) localEntry(key string, want backend.Want) (backend.Entry, bool) {
	e, err := r.local.Decide(key, want)
	e.From = backend.FromLocal
	return e, err == nil
}

// noExpiry is what PTTL answers for a key that lives for ever; none of ours does.
const noExpiry = -1

// A view is what Redis said about a key at one moment.
type keySnapshot struct {
	entry         backend.Entry // zero when there is none, or none that can be served
	storedStamp   backend.Stamp // what is held, servable or not; zero when nothing or foreign
	foreignPrefix string        // how a foreign value begins, so that it can be overwritten
	refusal       *sharedRefusal
	locked        bool          // the lock is ours
	cooldown      time.Duration // a complaint has to wait for so long
	lockErr       error         // the lock could not be taken, though Redis answers
	serverMillis  int64         // milliseconds on Redis's clock when it answered
	receivedAt    time.Duration
}

// readKey reads a key.
func (r *Redis) readKey(ctx context.Context, key string) (keySnapshot, error) {
	return r.readAndLock(ctx, key, unusableValue{}, "")
}

// unusableValue is what a flight has seen and cannot serve.
type unusableValue struct {
	want          backend.Want  // what it asks for
	stamp         backend.Stamp // stale, or expired
	foreignPrefix string        // how a foreign value begins
	hint          string        // what the others are told if it has to wait for an acquisition
}

// readAndLock reads a key and, where nonce is set and the value is none that the flight
// could serve, competes for its lock. It offers the floor that this node knows.
func (r *Redis) readAndLock(ctx context.Context, key string, unusable unusableValue, nonce string) (keySnapshot, error) {
	floor, c, rejectedID := r.local.Floor(key), backend.Rejection{Accepted: true}, ""
	if unusable.want.Refused != nil {
		c, rejectedID = *unusable.want.Refused, unusable.want.Stale.ID.String()
	}
	cooldownKeys := c.PaceKeys()
	sent := r.clock.Now()
	reply, err := r.runScript(ctx, key, readAndLockScript,
		[]string{suffixValue, suffixBackoff, suffixLock, suffixFloor, cooldownSuffix(cooldownKeys[0]), cooldownSuffix(cooldownKeys[len(cooldownKeys)-1])},
		stampText(unusable.stamp), nonce, lockTTL.Milliseconds(), maxRawSize, unusable.foreignPrefix,
		floorText(floor.Gen), max(1, floor.TTL.Milliseconds()),
		rejectedID, c.Due, c.Confirmed, backend.PaceMargin.Milliseconds(),
		r.channelName(), r.changeMessage(key), genText(r.local.MaxCredible(key)), unusable.hint)
	if err != nil {
		return keySnapshot{}, err
	}
	fields, _ := reply.([]any)
	return r.parseSnapshot(key, fields, r.clock.Now()-sent)
}

// parseSnapshot turns a reply into a view. What remains is aged by the whole round trip.
func (r *Redis) parseSnapshot(key string, reply []any, trip time.Duration) (keySnapshot, error) {
	if len(reply) != 10 {
		return keySnapshot{}, fmt.Errorf("%w: %d fields", errForeign, len(reply))
	}
	text := func(i int) string { s, _ := reply[i].(string); return s }
	number := func(i int) int64 { n, _ := reply[i].(int64); return n }
	left := func(i int) time.Duration { return time.Duration(number(i))*time.Millisecond - trip }

	v := keySnapshot{locked: number(4) > 0, serverMillis: number(6), receivedAt: r.clock.Now(), cooldown: left(9)}
	if floor := parseFloor(text(7)); r.local.Credible(key, floor) {
		r.local.Raise(key, backend.Floor{Gen: floor, TTL: left(8)})
	}
	r.mergeValue(key, &v, text(0), left(1), number(1) != noExpiry)
	if text(2) != "" {
		v.refusal = r.parseRefusal(text(2), left(3))
	}
	switch {
	case v.locked:
		r.health.recordWrite()
		if number(4) == 2 {
			r.health.countError(reasonLock)
			r.health.log.Warn("redis lock without expiry found, taking it over", "key", key[:min(8, len(key))])
		}
	case number(4) < 0:
		v.lockErr = replyError(text(5))
		r.health.recordFailure(key, v.lockErr, true)
	}
	return v, nil
}

// mergeValue reads what is held into v. What is foreign or corrupt is a miss, and so is
// what would live longer than any acquisition.
func (r *Redis) mergeValue(key string, v *keySnapshot, raw string, ttl time.Duration, expires bool) {
	if raw == "" {
		return
	}
	e, err := decode([]byte(raw))
	if err != nil || ttl > backend.MaxTTL || !expires || !r.isGenerationCredible(key, e) {
		r.health.countError(reasonForeign)
		v.foreignPrefix = raw[:min(len(raw), stampOffset+stampLen)]
		return
	}
	v.storedStamp, e.TTL = e.Stamp, ttl
	// Not servable where it is older than what this node holds, which Redis has lost.
	if r.local.Merge(key, e) {
		v.entry = e
	} else {
		r.local.Saw(key, e.Gen)
	}
}

// isGenerationCredible reports whether e may be of the generation it claims. Whoever can write
// to Redis can claim the last one, above which nothing could be acquired; who can
// seal would not.
func (r *Redis) isGenerationCredible(key string, e backend.Entry) bool {
	credentials := r.creds.Load()
	return r.local.Credible(key, e.Gen) || credentials != nil && (*credentials).Vet(key, e) == nil
}

func (r *Redis) parseRefusal(raw string, left time.Duration) *sharedRefusal {
	s, err := decodeRefusal(raw)
	if err != nil {
		r.health.countError(reasonForeign)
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
