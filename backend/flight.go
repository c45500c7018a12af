package backend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/singleflight"

	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
)

// Flights runs at most one flight per key. A flight lives on the Flights' own
// context, so a caller who gives up takes nobody else down with it.
type Flights struct {
	group   singleflight.Group
	tasks   *taskgroup.Group
	timeout time.Duration
}

// NewFlights returns an empty set of flights; Close ends it.
func NewFlights() *Flights {
	return &Flights{tasks: taskgroup.New(nil), timeout: flightTimeout} // logs nothing: a panic is the waiters' error
}

// Short ends each flight after FlightBudget: those that ask others, and are to ask again with
// what is known by then. It returns f.
func (f *Flights) Short() *Flights {
	f.timeout = FlightBudget
	return f
}

// Do joins the flight of key or starts it with run, and waits for its result
// under ctx. Run gets a context that ends with Close, or when the flight has taken too
// long. A panic in it becomes an error for every waiter. A flight is forgotten before
// its result is published, so whoever saw the result starts a new one. Own
// reports that it was this caller's run.
func (f *Flights) Do(ctx context.Context, key string, run func(context.Context) (Entry, error)) (e Entry, own bool, err error) {
	ran := false // written by the flight, read after its end
	done := f.group.DoChan(key, func() (any, error) { ran = true; return f.runGuarded(requestid.Keep(f.tasks.Context(), ctx), run) })
	select {
	case <-ctx.Done():
		return Entry{}, false, ctx.Err()
	case r := <-done:
		e, _ = r.Val.(Entry) // the zero Entry beside an error
		return e, ran, r.Err
	}
}

func (f *Flights) runGuarded(ctx context.Context, run func(context.Context) (Entry, error)) (_ any, err error) {
	leave, ok := f.tasks.Enter("flight")
	if !ok {
		return Entry{}, ErrClosed
	}
	defer leave()
	// singleflight would re-panic in a goroutine of its own, beyond any recover.
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic in flight: %s", taskgroup.Panic(v))
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	return run(ctx)
}

// Answer returns an entry of key that want takes: the one that s holds, or what
// flights bring.
func (f *Flights) Answer(ctx context.Context, s *Store, key string, want Want, run func(context.Context) (Entry, error)) (Entry, error) {
	if e, err := s.Decide(key, want); err == nil && f.Usable(ctx) == nil {
		return e, nil
	}
	return f.Ask(ctx, s, key, want, run)
}

// Ask joins flights of key, or starts them with run, until one of them answers the
// question. It is Answer where s may be behind: an arbiter outside of this process
// decides what is newest, and the flights ask it.
func (f *Flights) Ask(ctx context.Context, s *Store, key string, want Want, run func(context.Context) (Entry, error)) (Entry, error) {
	for w := (waiter{store: s, key: key, want: want}); ; {
		if err := f.Usable(ctx); err != nil {
			return Entry{}, err
		}
		e, own, err := f.Do(ctx, key, run)
		done := w.acceptsResult(e, err, own)
		if done && err == nil {
			return e, nil
		}
		// What came by another way meanwhile is as good.
		if e, err := s.Decide(key, want); err == nil {
			return e, nil
		}
		if done {
			return Entry{}, err
		}
	}
}

// waiter is what one caller asks, over all the flights it takes to be answered.
type waiter struct {
	store             *Store
	key               string
	want              Want
	joinedOlderFlight bool // for the end of a flight that had begun before
}

// acceptsResult reports whether the end of a flight answers the question. Own says that the
// flight was started for this question. A flight that the caller joined does not answer it
//   - with an entry that the caller does not take, or that has been deleted since,
//   - with *CooldownError, which concerns only those who complain of the same server,
//   - with ErrAlone, which concerns only the patient,
//   - the first time, with a refusal or a timeout: that may be older than the question.
func (w *waiter) acceptsResult(e Entry, err error, own bool) bool {
	if err == nil {
		return w.want.Takes(e) && e.Gen > w.store.Floor(w.key).Gen
	}
	if errors.Is(err, ErrAlone) {
		return w.want.Patient
	}
	_, refused := errors.AsType[*Refusal](err)
	if (refused || errors.Is(err, context.DeadlineExceeded)) && !own && !w.joinedOlderFlight {
		w.joinedOlderFlight = true
		return false
	}
	p, inCooldown := errors.AsType[*CooldownError](err)
	return !inCooldown || own || w.want.Refused != nil && *w.want.Refused == p.By
}

// Close cancels all flights and waits for them, no longer than ctx allows. Do
// fails with ErrClosed from then on.
func (f *Flights) Close(ctx context.Context) error { return f.tasks.Close(ctx) }

// Usable reports why a method of the backend must not go on: it has been closed, or
// ctx has ended.
func (f *Flights) Usable(ctx context.Context) error {
	if f.tasks.Closed() {
		return ErrClosed
	}
	return ctx.Err()
}
