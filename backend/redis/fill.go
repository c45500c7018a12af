package redis

import (
	"cmp"
	"context"
	"errors"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// maxFlightFailures is how many operations of a flight may fail before the node
	// acquires for itself: with the timeout of each, 0.5 s.
	maxFlightFailures = 2
	// maxStoreAttempts bounds how often an acquisition is stored anew because it has been
	// deleted before it was there.
	maxStoreAttempts  = 3
	lockRenewInterval = time.Second // of the lock
	// writeBackTimeout bounds the way back of an acquisition: it is served all the same.
	writeBackTimeout = 500 * time.Millisecond
	// Waiters poll fast while a healthy provider would answer, then slowly.
	fastPollInterval = 20 * time.Millisecond
	fastPollPeriod   = time.Second
	slowPollInterval = 200 * time.Millisecond
)

// Fill implements backend.Backend: it gets what this node wants from Redis, or from the
// provider under the lock of the key.
func (r *Redis) Fill(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
	if err := r.ensureRunning(ctx); err != nil {
		return backend.Entry{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, backend.FlightBudget)
	defer cancel()
	return r.flights.Ask(ctx, r.local, key, want, func(ctx context.Context) (backend.Entry, error) {
		f := lockFlight{r: r, key: key, want: want, fill: fill, nonce: backend.NewID().String()}
		return f.run(ctx)
	})
}

// A flight is one node's way to an acquisition that want takes.
type lockFlight struct {
	r     *Redis
	key   string
	want  backend.Want
	fill  backend.FillFunc
	nonce string // names this flight as the holder of the lock
}

// run looks, competes for the lock, and waits while another node holds it.
func (f *lockFlight) run(ctx context.Context) (backend.Entry, error) {
	r, woken := f.r, make(chan struct{}, 1)
	r.wakeups.Store(f.key, woken) // no message from here on is missed
	defer r.wakeups.Delete(f.key)
	startedAt, unusable := r.clock.Now(), unusableValue{want: f.want, stamp: f.want.Stale}
	if f.want.Refused != nil {
		unusable.hint = r.rejectionHint(f.key, f.want)
	}
	for failures := 0; ; { // of operations in a row
		nonce := f.nonce
		if f.localRefusal() != nil {
			nonce = "" // this node may adopt what others acquire, and must not acquire
		}
		v, err := r.readAndLock(ctx, f.key, unusable, nonce)
		switch {
		case ctx.Err() != nil:
			return backend.Entry{}, ctx.Err()
		case errors.Is(err, errBreakerOpen), err != nil && failures+1 >= maxFlightFailures:
			return f.acquireWithoutRedis(ctx)
		case err != nil:
			failures++
			continue
		}
		failures, unusable.hint = 0, "" // said once
		if e, err := f.handleSnapshot(ctx, v); err != nil && !backend.IsOpening(err) || !e.IsZero() {
			return e, err
		}
		unusable.foreignPrefix = v.foreignPrefix
		if v.storedStamp.Newer(unusable.stamp) {
			unusable.stamp = v.storedStamp
		}
		f.awaitNextPoll(ctx, woken, startedAt)
	}
}

// localRefusal returns what keeps this node from asking the provider, whatever the others
// do: it was refused, or has no way there.
func (f *lockFlight) localRefusal() *backend.Refusal {
	return cmp.Or(f.r.local.Bars(f.key, f.want), f.r.reachability.Lost(f.key))
}

// handleSnapshot ends the flight on what Redis said, if it can: else it returns neither an
// entry nor an error.
func (f *lockFlight) handleSnapshot(ctx context.Context, v keySnapshot) (backend.Entry, error) {
	e, err := f.resolveWithoutProvider(ctx, v)
	switch {
	case err != nil || !e.IsZero():
		if v.locked {
			f.releaseLock(ctx, v, nil)
		}
		return e, err
	case v.locked:
		return f.acquireUnderLock(ctx, v)
	case v.cooldown > 0:
		return backend.Entry{}, &backend.CooldownError{By: *f.want.Refused, Left: v.cooldown}
	case v.lockErr != nil:
		return f.acquireWithoutRedis(ctx)
	}
	return backend.Entry{}, nil
}

// resolveWithoutProvider returns what can be had without asking the provider: an entry that want
// takes, or why the provider must not be asked; neither when it must.
func (f *lockFlight) resolveWithoutProvider(ctx context.Context, v keySnapshot) (backend.Entry, error) {
	if f.want.Takes(v.entry) {
		return v.entry, nil
	}
	if e, ok := f.r.writeBackLocalEntry(ctx, f.key, f.want, v); ok {
		return e, nil
	}
	if v.refusal != nil && v.refusal.bindsFleet() {
		// Noted here too, so that it holds if Redis goes away.
		f.r.local.AdoptRefusal(f.key, &v.refusal.Refusal)
	}
	if refusal := f.localRefusal(); refusal != nil {
		return backend.Entry{}, refusal
	}
	return backend.Entry{}, nil
}

// awaitNextPoll waits for the next look.
func (f *lockFlight) awaitNextPoll(ctx context.Context, woken <-chan struct{}, startedAt time.Duration) {
	poll := fastPollInterval
	if f.r.clock.Now()-startedAt > fastPollPeriod {
		poll = slowPollInterval
	}
	ctx, cancel := context.WithTimeout(ctx, poll)
	defer cancel()
	select {
	case <-ctx.Done():
	case <-woken:
	}
}

// acquireUnderLock acquires under the lock, and tells the fleet what came of it.
func (f *lockFlight) acquireUnderLock(ctx context.Context, v keySnapshot) (backend.Entry, error) {
	returned := false
	defer func() {
		if !returned { // the fill panicked
			f.releaseLock(ctx, v, nil)
		}
	}()
	holding, stop := context.WithCancel(ctx)
	defer stop()
	f.r.tasks.Go("renew lock", func(context.Context) { f.keepLockAlive(holding) }) // the flight ends first
	fill := f.fill
	if f.r.local.Silent(f.key) || v.refusal != nil && v.refusal.Reach == backend.Unanswered {
		fill = fill.Second()
	}
	a, err := f.r.local.AskFor(ctx, f.key, f.want, fill)
	returned = true
	f.r.reachability.Ended(f.key, err)
	if err != nil {
		f.releaseLock(ctx, v, err)
		return backend.Entry{}, err
	}
	return f.storeAcquisition(ctx, a, v)
}

// storeAcquisition stores an acquisition. Whatever comes of that, it is served: a lost
// lock or a lost Redis does not make it worse, and something newer is better, also if it was
// acquired while a slow provider kept this node waiting.
// Where the floor has risen above it meanwhile it is given a higher generation.
func (f *lockFlight) storeAcquisition(ctx context.Context, a backend.Acquisition, v keySnapshot) (backend.Entry, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeBackTimeout)
	defer cancel()
	if f.r.clock.Now()-v.receivedAt > lockTTL {
		_, _ = f.r.readKey(ctx, f.key) // who holds nothing newer is told so by save
	}
	if e, overtaken := f.r.local.Overtaken(f.key, f.want, a); overtaken {
		f.releaseLock(ctx, v, nil)
		return e, nil
	}
	var e backend.Entry
	for range maxStoreAttempts {
		e = f.r.local.Propose(f.key, f.want, a)
		stored, err := f.r.saveEntry(ctx, f.key, f.nonce, e, v, f.want.Refused)
		if err != nil {
			f.r.deferCooldown(f.key, f.want, e)
			break
		}
		if stored != saveOK {
			// Whoever was first is merged by the look, and so is the floor; an error
			// changes nothing.
			_, _ = f.r.readKey(ctx, f.key)
		}
		if stored != saveBelowFloor {
			break
		}
	}
	// Here only now: what this node shows may be deleted, and must not be sealed
	// above that floor.
	e, admitErr := f.r.local.AdmitAs(f.key, f.want, a, e.Gen)
	if newer, err := f.r.local.Decide(f.key, backend.Want{Stale: e.Stamp}); err == nil {
		e = newer // this node was overtaken while it waited
	}
	if admitErr != nil && !f.want.Takes(e) {
		return backend.Entry{}, admitErr
	}
	return e, nil
}

// acquireWithoutRedis acquires without Redis, under this node's own flight and backoff, if that cannot
// wait.
func (f *lockFlight) acquireWithoutRedis(ctx context.Context) (backend.Entry, error) {
	if e, ok := f.r.localEntry(f.key, f.want); ok {
		return e, nil
	}
	if f.want.Patient {
		return backend.Entry{}, backend.ErrAlone
	}
	e, err := f.r.local.AcquireAlone(ctx, f.key, f.want, f.fill)
	f.r.deferCooldown(f.key, f.want, e)
	if err != nil {
		return backend.Entry{}, err
	}
	return e, nil
}

// releaseLock gives up the lock, and shares why the provider refused.
func (f *lockFlight) releaseLock(ctx context.Context, v keySnapshot, cause error) {
	shared, px, pxat := "", int64(0), int64(0)
	if cause != nil && !backend.IsShutdown(cause) && !backend.IsOpening(cause) {
		refusal := backend.AsRefusal(cause)
		s := sharedRefusal{Refusal: *refusal, tries: 1}
		if v.refusal != nil && v.refusal.Own() && refusal.Own() {
			s.tries = v.refusal.tries + 1
		}
		shared = s.encode()
		delay := refusal.RetryAfter
		if longer := f.r.local.Backoff(f.key); longer != nil {
			delay = max(delay, longer.RetryAfter)
		}
		px, pxat = f.r.expiryArgs(v, delay)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeBackTimeout)
	defer cancel()
	// An error is counted and logged by health; the lock then ends by itself.
	_, _ = f.r.runScript(ctx, f.key, releaseScript, []string{suffixBackoff, suffixLock},
		f.nonce, shared, px, pxat, f.r.channelName(), f.r.changeMessage(f.key))
}

// keepLockAlive renews the lock until ctx ends, so that a slow provider is told
// from a dead holder. A lost lock is not taken back: what is acquired without it is
// not stored over anything newer.
func (f *lockFlight) keepLockAlive(ctx context.Context) {
	for held := any(nil); held != int64(0) && taskgroup.Sleep(ctx, lockRenewInterval); {
		held, _ = f.r.runScript(ctx, f.key, renewScript, []string{suffixLock}, f.nonce, lockTTL.Milliseconds())
	}
}
