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
	// awayAfter is how many operations of a flight may fail before the node
	// acquires for itself: with the timeout of each, 0.5 s.
	awayAfter = 2
	// storeTries bounds how often an acquisition is stored anew because it has been
	// deleted before it was there.
	storeTries = 3
	renewEvery = time.Second // of the lock
	// settleTime bounds the way back of an acquisition: it is served all the same.
	settleTime = 500 * time.Millisecond
	// Waiters poll fast while a healthy provider would answer, then slowly.
	fastPoll = 20 * time.Millisecond
	fastFor  = time.Second
	slowPoll = 200 * time.Millisecond
)

// Fill implements backend.Backend: it gets what this node wants from Redis, or from the
// provider under the lock of the key.
func (r *Redis) Fill(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
	if err := r.usable(ctx); err != nil {
		return backend.Entry{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, backend.FlightBudget)
	defer cancel()
	return r.flights.Ask(ctx, r.local, key, want, func(ctx context.Context) (backend.Entry, error) {
		f := flight{r: r, key: key, want: want, fill: fill, nonce: backend.NewID().String()}
		return f.run(ctx)
	})
}

// A flight is one node's way to an acquisition that want takes.
type flight struct {
	r     *Redis
	key   string
	want  backend.Want
	fill  backend.FillFunc
	nonce string // names this flight as the holder of the lock
}

// run looks, competes for the lock, and waits while another node holds it.
func (f *flight) run(ctx context.Context) (backend.Entry, error) {
	r, woken := f.r, make(chan struct{}, 1)
	r.waiting.Store(f.key, woken) // no message from here on is missed
	defer r.waiting.Delete(f.key)
	began, low := r.clock.Now(), below{want: f.want, stamp: f.want.Stale}
	if f.want.Refused != nil {
		low.hint = r.hint(f.key, f.want)
	}
	for failures := 0; ; { // of operations in a row
		nonce := f.nonce
		if f.barred() != nil {
			nonce = "" // this node may adopt what others acquire, and must not acquire
		}
		v, err := r.enter(ctx, f.key, low, nonce)
		switch {
		case ctx.Err() != nil:
			return backend.Entry{}, ctx.Err()
		case errors.Is(err, errAway), err != nil && failures+1 >= awayAfter:
			return f.alone(ctx)
		case err != nil:
			failures++
			continue
		}
		failures, low.hint = 0, "" // said once
		if e, err := f.decide(ctx, v); err != nil && !backend.IsOpening(err) || !e.IsZero() {
			return e, err
		}
		low.judged = v.judged
		if v.seen.Newer(low.stamp) {
			low.stamp = v.seen
		}
		f.pause(ctx, woken, began)
	}
}

// barred returns what keeps this node from asking the provider, whatever the others
// do: it was refused, or has no way there.
func (f *flight) barred() *backend.Refusal {
	return cmp.Or(f.r.local.Bars(f.key, f.want), f.r.ways.Lost(f.key))
}

// decide ends the flight on what Redis said, if it can: else it returns neither an
// entry nor an error.
func (f *flight) decide(ctx context.Context, v view) (backend.Entry, error) {
	e, err := f.answer(ctx, v)
	switch {
	case err != nil || !e.IsZero():
		if v.locked {
			f.release(ctx, v, nil)
		}
		return e, err
	case v.locked:
		return f.lead(ctx, v)
	case v.paced > 0:
		return backend.Entry{}, &backend.CooldownError{By: *f.want.Refused, Left: v.paced}
	case v.denied != nil:
		return f.alone(ctx)
	}
	return backend.Entry{}, nil
}

// answer returns what can be had without asking the provider: an entry that want
// takes, or why the provider must not be asked; neither when it must.
func (f *flight) answer(ctx context.Context, v view) (backend.Entry, error) {
	if f.want.Takes(v.entry) {
		return v.entry, nil
	}
	if e, ok := f.r.offer(ctx, f.key, f.want, v); ok {
		return e, nil
	}
	if v.refusal != nil && v.refusal.binding() {
		// Noted here too, so that it holds if Redis goes away.
		f.r.local.AdoptRefusal(f.key, &v.refusal.Refusal)
	}
	if why := f.barred(); why != nil {
		return backend.Entry{}, why
	}
	return backend.Entry{}, nil
}

// pause waits for the next look.
func (f *flight) pause(ctx context.Context, woken <-chan struct{}, began time.Duration) {
	poll := fastPoll
	if f.r.clock.Now()-began > fastFor {
		poll = slowPoll
	}
	ctx, cancel := context.WithTimeout(ctx, poll)
	defer cancel()
	select {
	case <-ctx.Done():
	case <-woken:
	}
}

// lead acquires under the lock, and tells the fleet what came of it.
func (f *flight) lead(ctx context.Context, v view) (backend.Entry, error) {
	answered := false
	defer func() {
		if !answered { // the fill panicked
			f.release(ctx, v, nil)
		}
	}()
	holding, stop := context.WithCancel(ctx)
	defer stop()
	f.r.life.Go("renew lock", func(context.Context) { f.keepLock(holding) }) // the flight ends first
	fill := f.fill
	if f.r.local.Silent(f.key) || v.refusal != nil && v.refusal.Reach == backend.Unanswered {
		fill = fill.Second()
	}
	a, err := f.r.local.AskFor(ctx, f.key, f.want, fill)
	answered = true
	f.r.ways.Ended(f.key, err)
	if err != nil {
		f.release(ctx, v, err)
		return backend.Entry{}, err
	}
	return f.settle(ctx, a, v)
}

// settle stores an acquisition. Whatever comes of that, it is served: a lost
// lock or a lost Redis does not make it worse, and something newer is better, also if it was
// acquired while a slow provider kept this node waiting.
// Where the floor has risen above it meanwhile it is given a higher generation.
func (f *flight) settle(ctx context.Context, a backend.Acquisition, v view) (backend.Entry, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleTime)
	defer cancel()
	if f.r.clock.Now()-v.at > lockTTL {
		_, _ = f.r.look(ctx, f.key) // who holds nothing newer is told so by save
	}
	if e, overtaken := f.r.local.Overtaken(f.key, f.want, a); overtaken {
		f.release(ctx, v, nil)
		return e, nil
	}
	var e backend.Entry
	for range storeTries {
		e = f.r.local.Propose(f.key, f.want, a)
		stored, err := f.r.save(ctx, f.key, f.nonce, e, v, f.want.Refused)
		if err != nil {
			f.r.owe(f.key, f.want, e)
			break
		}
		if stored != isSaved {
			// Whoever was first is merged by the look, and so is the floor; an error
			// changes nothing.
			_, _ = f.r.look(ctx, f.key)
		}
		if stored != isBuried {
			break
		}
	}
	// Here only now: what this node shows may be deleted, and must not be sealed
	// above that floor.
	e, paced := f.r.local.AdmitAs(f.key, f.want, a, e.Gen)
	if newer, err := f.r.local.Decide(f.key, backend.Want{Stale: e.Stamp}); err == nil {
		e = newer // this node was overtaken while it waited
	}
	if paced != nil && !f.want.Takes(e) {
		return backend.Entry{}, paced
	}
	return e, nil
}

// alone acquires without Redis, under this node's own flight and backoff, if that cannot
// wait.
func (f *flight) alone(ctx context.Context) (backend.Entry, error) {
	if e, ok := f.r.held(f.key, f.want); ok {
		return e, nil
	}
	if f.want.Patient {
		return backend.Entry{}, backend.ErrAlone
	}
	e, err := f.r.local.AcquireAlone(ctx, f.key, f.want, f.fill)
	f.r.owe(f.key, f.want, e)
	if err != nil {
		return backend.Entry{}, err
	}
	return e, nil
}

// release gives up the lock, and shares why the provider refused.
func (f *flight) release(ctx context.Context, v view, cause error) {
	shared, px, pxat := "", int64(0), int64(0)
	if cause != nil && !backend.IsShutdown(cause) && !backend.IsOpening(cause) {
		why := backend.AsRefusal(cause)
		s := sharedRefusal{Refusal: *why, tries: 1}
		if v.refusal != nil && v.refusal.Own() && why.Own() {
			s.tries = v.refusal.tries + 1
		}
		shared = s.encode()
		pause := why.RetryAfter
		if longer := f.r.local.Backoff(f.key); longer != nil {
			pause = max(pause, longer.RetryAfter)
		}
		px, pxat = f.r.expiry(v, pause)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleTime)
	defer cancel()
	// An error is counted and logged by health; the lock then ends by itself.
	_, _ = f.r.run(ctx, f.key, release, []string{ofBackoff, ofLock},
		f.nonce, shared, px, pxat, f.r.channel(), f.r.message(f.key))
}

// keepLock renews the lock until ctx ends, so that a slow provider is told
// from a dead holder. A lost lock is not taken back: what is acquired without it is
// not stored over anything newer.
func (f *flight) keepLock(ctx context.Context) {
	for held := any(nil); held != int64(0) && taskgroup.Sleep(ctx, renewEvery); {
		held, _ = f.r.run(ctx, f.key, renew, []string{ofLock}, f.nonce, lockTTL.Milliseconds())
	}
}
