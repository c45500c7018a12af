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

// Flights runs at most one call per key at a time (singleflight). A flight runs with the context of
// the Flights, so a caller that gives up does not cancel it for the others.
//
// Flights exists for backend implementations and for package tokens. Other programs do not need it.
type Flights struct {
	group   singleflight.Group
	tasks   *taskgroup.Group
	timeout time.Duration
}

// NewFlights returns an empty set of flights. Call Close to release it.
func NewFlights() *Flights {
	return &Flights{tasks: taskgroup.New(nil), timeout: flightTimeout} // It needs no logger, because a panic is returned to the waiters as an error.
}

// Short limits each flight to [FlightBudget] and returns f. It suits flights that only wait for other
// nodes or flights, and should start over with fresh information after that time.
func (f *Flights) Short() *Flights {
	f.timeout = FlightBudget
	return f
}

// Do joins the flight of key, or starts one with run, and waits for its result until ctx ends. The
// result own reports whether the result is from a flight that this call started.
//
// The context passed to run ends on Close or when the flight times out. A panic in run becomes an
// error for every waiter. A flight is removed before its result is published, so a caller that has
// seen the result starts a new flight with its next call.
func (f *Flights) Do(ctx context.Context, key string, run func(context.Context) (Entry, error)) (e Entry, own bool, err error) {
	ran := false // written by the flight, read only after it has ended
	done := f.group.DoChan(key, func() (any, error) {
		ran = true
		return f.runTrackedWithTimeout(requestid.Inherit(f.tasks.Context(), ctx), run)
	})
	select {
	case <-ctx.Done():
		return Entry{}, false, ctx.Err()
	case r := <-done:
		e, _ = r.Val.(Entry) // the zero Entry if there is an error
		return e, ran, r.Err
	}
}

// runTrackedWithTimeout calls run with the flight timeout, registers it so that Close waits for it, and turns
// a panic into an error.
func (f *Flights) runTrackedWithTimeout(ctx context.Context, run func(context.Context) (Entry, error)) (_ any, err error) {
	leave, ok := f.tasks.Track("flight")
	if !ok {
		return Entry{}, ErrClosed
	}
	defer leave()
	// singleflight would re-panic in a goroutine of its own, where nothing can recover.
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("internal error while getting a token; please report this bug: panic: %s", taskgroup.DescribePanic(v))
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	return run(ctx)
}

// RestartTimeout returns the context for a token request within the flight whose context is ctx. It
// has the flight's request ID and ends on Close, but its timeout starts now. A flight that has
// waited for another node would otherwise cut its own request short, and lose the token.
func (f *Flights) RestartTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(requestid.Inherit(f.tasks.Context(), ctx), f.timeout)
}

// Answer returns an entry of key that satisfies want. It returns the entry in s if that is
// suitable, and otherwise calls [Flights.Ask].
func (f *Flights) Answer(ctx context.Context, s *Store, key string, want Want, run func(context.Context) (Entry, error)) (Entry, error) {
	if e, err := s.Decide(key, want); err == nil && f.Usable(ctx) == nil {
		return e, nil
	}
	return f.Ask(ctx, s, key, want, run)
}

// Ask returns an entry of key that satisfies want. It joins the running flight of key, or starts
// one with run, and repeats that until a flight's result applies to want.
//
// Unlike [Flights.Answer], Ask does not check s first. Use it if s is only a copy of external
// storage and may be out of date.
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
		// An entry that reached the store by another route in the meantime is just as good.
		if e, err := s.Decide(key, want); err == nil {
			return e, nil
		}
		if done {
			return Entry{}, err
		}
	}
}

// waiter is the state of one caller, across all the flights that it waits for.
type waiter struct {
	store             *Store
	key               string
	want              Want
	hasIgnoredFailure bool // the caller has already ignored the failure of one flight that another caller started
}

// acceptsResult reports whether the result of a flight is final for this caller. The parameter own
// says whether the caller started the flight. The caller needs another flight after:
//   - an entry that does not satisfy its want, or that has been deleted since;
//   - ErrAlone, unless the caller is patient;
//   - a *CooldownError of a joined flight, unless the caller reports the same rejection;
//   - the first refusal or timeout of a joined flight, which may predate the call.
func (w *waiter) acceptsResult(e Entry, err error, own bool) bool {
	if err == nil {
		return w.want.Accepts(e) && e.Gen > w.store.Floor(w.key).Gen
	}
	if errors.Is(err, ErrAlone) {
		return w.want.Patient
	}
	if own {
		return true
	}
	_, refused := errors.AsType[*Refusal](err)
	mayBeOutdated := refused || errors.Is(err, context.DeadlineExceeded)
	if mayBeOutdated && !w.hasIgnoredFailure {
		w.hasIgnoredFailure = true
		return false
	}
	if cooldown, ok := errors.AsType[*CooldownError](err); ok {
		return w.reportsRejection(cooldown.By)
	}
	return true
}

// reportsRejection reports whether the caller needs a new token because of r. A cooldown for r says
// nothing about a renewal or about another rejection.
func (w *waiter) reportsRejection(r Rejection) bool {
	return w.want.Rejection != nil && *w.want.Rejection == r
}

// Close cancels all flights and waits for them, until ctx ends. Afterwards Do fails with ErrClosed.
func (f *Flights) Close(ctx context.Context) error { return f.tasks.Close(ctx) }

// Usable returns ErrClosed if f has been closed, and otherwise ctx.Err(). Backends call it at the
// start of each method.
func (f *Flights) Usable(ctx context.Context) error {
	if f.tasks.Closed() {
		return ErrClosed
	}
	return ctx.Err()
}
