package backend

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fillWithID returns a fill that always grants the token with the given ID.
func fillWithID(id byte, ttl time.Duration) FillFunc {
	return func(context.Context) (Seal, error) {
		return func(gen uint64) Entry { return makeEntry(gen, id, ttl) }, nil
	}
}

// rejectedBy returns the Want of a caller whose token was rejected by an archive that accepted it
// before.
func rejectedBy(stale Stamp, server byte) Want {
	return Want{Stale: stale, Rejection: &Rejection{Server: Server{server}, Accepted: true}}
}

func (s *Store) mustAcquire(t *testing.T, want Want, id byte) Entry {
	t.Helper()
	e, err := s.Acquire(t.Context(), testKey, want, fillWithID(id, time.Hour))
	if err != nil {
		t.Fatalf("acquire for %+v: %v", want, err)
	}
	return e
}

func (s *Store) mustHitCooldown(t *testing.T, want Want) *CooldownError {
	t.Helper()
	_, err := s.Acquire(t.Context(), testKey, want, fillWithID(99, time.Hour))
	p, ok := errors.AsType[*CooldownError](err)
	if !ok || p.By != *want.Rejection {
		t.Fatalf("acquire for %+v: %v, want CooldownError", want, err)
	}
	return p
}

// A caller checked the store just before a flight ended, and then starts a flight of its own.
func TestAcquire_ReturnsAnEntryThatArrivedMeanwhile(t *testing.T) {
	s := NewStore(NewClock(nil))
	first := s.mustAcquire(t, Want{}, 1)
	second := s.mustAcquire(t, rejectedBy(first.Stamp, 'x'), 2)
	for name, want := range map[string]Want{
		"for a rejection":              rejectedBy(first.Stamp, 'x'), // its cooldown is running
		"for a refresh":                {Stale: first.Stamp},
		"for a caller without a token": {},
	} {
		e, err := s.Acquire(t.Context(), testKey, want, func(context.Context) (Seal, error) {
			t.Errorf("%s: asked the provider", name)
			return nil, ErrClosed
		})
		if err != nil || e.Stamp != second.Stamp || s.runningCooldown(testKey, want) != nil {
			t.Errorf("%s: %v, %v", name, e.Stamp, err)
		}
	}
	s.mustHitCooldown(t, rejectedBy(second.Stamp, 'x'))
}

// The generation is chosen after the provider has responded.
func TestAdmit_AssignsAGenerationAboveAllKnownOnes(t *testing.T) {
	for name, meanwhile := range map[string]func(s *Store){
		"the floor rises":                   func(s *Store) { s.Raise(testKey, Floor{Gen: 40, TTL: time.Hour}) },
		"a deletion":                        func(s *Store) { s.Saw(testKey, 40); s.Delete(testKey) },
		"a higher generation is seen":       func(s *Store) { s.Saw(testKey, 40) },
		"another entry has arrived":         func(s *Store) { s.Merge(testKey, makeEntry(40, 40, time.Hour)) },
		"the caller's stale stamp is newer": func(*Store) {},
	} {
		s := NewStore(NewClock(nil))
		s.Merge(testKey, makeEntry(1, 1, time.Hour))
		a, err := s.ask(t.Context(), testKey, fillWithID(2, time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		meanwhile(s)
		e, err := s.AdmitAs(testKey, Want{Stale: Stamp{Gen: 40, ID: ID{200}}}, a, 0)
		if held, ok := s.Get(testKey); err != nil || e.Gen != 41 || !ok || held.Stamp != e.Stamp || e.From != FromIdP {
			t.Errorf("%s: %v and %v, holds %v", name, e.Stamp, err, held.Stamp)
		}
	}
}

// External storage decides whether a proposed entry is accepted.
func TestPropose_IsInvisibleUntilAdmitted(t *testing.T) {
	s := NewStore(NewClock(nil))
	first := s.mustAcquire(t, Want{}, 1)
	h := s.recordChanges()
	want := rejectedBy(first.Stamp, 'x')
	a, err := s.ask(t.Context(), testKey, fillWithID(2, time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if e := s.Propose(testKey, want, a); e.Gen != 2 || e.From != FromIdP {
			t.Fatalf("proposed %+v", e)
		}
	}
	if e, _ := s.Get(testKey); e.Stamp != first.Stamp || len(h.takeChanges()) != 0 || s.runningCooldown(testKey, want) != nil {
		t.Errorf("holds %v; the proposal was stored, reported or counted for the cooldown", e.Stamp)
	}
	s.Saw(testKey, 40) // other nodes have moved on
	if e, err := s.AdmitAs(testKey, want, a, 2); err != nil || e.Gen != 2 || len(h.takeChanges()) != 1 {
		t.Errorf("admitted %v, %v", e.Stamp, err)
	}
	s.mustHitCooldown(t, rejectedBy(Stamp{Gen: 2, ID: ID{2}}, 'x'))
	if e, _ := s.Get(testKey); e.Gen != 2 {
		t.Errorf("holds %v", e.Stamp)
	}
	// The external storage accepted the entry, and then it was deleted.
	a, _ = s.ask(t.Context(), testKey, fillWithID(3, time.Hour))
	s.Raise(testKey, Floor{Gen: 50, TTL: time.Hour})
	if e, err := s.AdmitAs(testKey, Want{}, a, 3); err != nil || e.Gen != 3 || s.Backoff(testKey) != nil {
		t.Errorf("admitted %v, %v", e.Stamp, err)
	}
	if e, ok := s.Get(testKey); ok {
		t.Errorf("holds %v, which has been deleted", e.Stamp)
	}
}

func TestAdmit_CountsAgeFromTheTokenRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		e, err := s.Acquire(t.Context(), testKey, Want{}, func(ctx context.Context) (Seal, error) {
			time.Sleep(3 * time.Second)
			return fillWithID(1, time.Hour)(ctx)
		})
		if held, _ := s.Get(testKey); err != nil || e.Age != 3*time.Second || held.Age != e.Age {
			t.Errorf("%v old and %v old, %v", e.Age, held.Age, err)
		}
	})
}

// There is no generation above MaxGen. A caller that needs a newer entry gets an error, and a
// backoff protects the provider.
func TestStore_LastGenerationIsNotPassed(t *testing.T) {
	s := NewStore(NewClock(nil))
	s.Saw(testKey, 1<<63)
	if got := s.Highest(testKey); got != MaxGen {
		t.Fatalf("highest %d, want %d", got, uint64(MaxGen))
	}
	first := s.mustAcquire(t, Want{}, 5)
	if first.Gen != MaxGen {
		t.Fatalf("generation %d, want %d", first.Gen, uint64(MaxGen))
	}
	if e := s.mustAcquire(t, Want{Stale: first.Stamp}, 6); e.Gen != MaxGen {
		t.Fatalf("generation %d of a newer id, want %d", e.Gen, uint64(MaxGen))
	}
	for name, want := range map[string]Want{
		"an older id":     {Stale: Stamp{Gen: MaxGen, ID: ID{6}}},
		"for a rejection": rejectedBy(Stamp{Gen: MaxGen, ID: ID{6}}, 'x'),
	} {
		_, err := s.Acquire(t.Context(), testKey, want, fillWithID(4, time.Hour))
		if r, ok := errors.AsType[*Refusal](err); !ok || r.RetryAfter <= 0 || !(&waiter{store: s, key: testKey, want: want}).acceptsResult(Entry{}, err, true) {
			t.Errorf("%s: %v, want a refusal with a backoff", name, err)
		}
		if e, ok := s.Get(testKey); !ok || e.ID != (ID{6}) {
			t.Errorf("%s: holds %v, want the previous entry", name, e.Stamp)
		}
		s.update(testKey, func(r *keyState, _ time.Duration) { r.backoff.recordSuccess() })
	}
	s.Delete(testKey)
	if err := s.Set(testKey, []byte("x"), time.Hour); err == nil {
		t.Error("set an entry at or below the floor")
	}
	if _, err := s.Acquire(t.Context(), testKey, Want{}, fillWithID(7, time.Hour)); err == nil {
		t.Error("acquired an entry at or below the floor")
	}
}

// Fill starts flights until one satisfies the caller, which could go on forever at MaxGen.
func TestMemory_FillDoesNotLoopAtTheLastGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(NewClock(nil))
		m.store.Saw(testKey, MaxGen)
		var calls atomic.Int32
		fill := func(ctx context.Context) (Seal, error) {
			if calls.Add(1) > 100 {
				return nil, context.Canceled
			}
			return fillWithID(5, time.Hour)(ctx)
		}
		first, err := m.Fill(t.Context(), testKey, Want{}, fill)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.Fill(t.Context(), testKey, Want{Stale: first.Stamp}, fill); err == nil || calls.Load() != 2 {
			t.Errorf("%v after %d calls", err, calls.Load())
		}
		if e, err := m.Get(t.Context(), testKey); err != nil || e.Stamp != first.Stamp {
			t.Errorf("holds %v, %v", e.Stamp, err)
		}
		if err := m.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestWant_RejectionNeedsADifferentToken(t *testing.T) {
	held := Stamp{Gen: 5, ID: ID{5}}
	for _, c := range []struct {
		stamp                    Stamp
		cold, refresh, rejection bool
	}{
		{Stamp{Gen: 4, ID: ID{9}}, true, false, false},
		{held, true, false, false},
		{Stamp{Gen: 5, ID: ID{6}}, true, true, true},
		{Stamp{Gen: 6, ID: ID{5}}, true, true, false}, // the same token again
		{Stamp{Gen: 6, ID: ID{1}}, true, true, true},
	} {
		e := Entry{Stamp: c.stamp}
		for want, accepts := range map[*Want]bool{
			{}:                                     c.cold,
			{Stale: held}:                          c.refresh,
			{Stale: held, Rejection: &Rejection{}}: c.rejection,
		} {
			if want.Accepts(e) != accepts {
				t.Errorf("%+v accepts %v: %v", *want, c.stamp, !accepts)
			}
		}
	}
}

func TestWaiter_RetriesIfTheJoinedFlightServedAnotherWant(t *testing.T) {
	s := NewStore(NewClock(nil))
	s.Raise(testKey, Floor{Gen: 3, TTL: time.Hour})
	mine := rejectedBy(Stamp{Gen: 5, ID: ID{5}}, 'x')
	ownCooldown, other := &CooldownError{By: *mine.Rejection, Left: 1}, &CooldownError{By: Rejection{Server: Server{'y'}}, Left: 1}
	for _, c := range []struct {
		name string
		want Want
		e    Entry
		err  error
		own  bool
		ends bool
	}{
		{"a newer entry", mine, makeEntry(6, 6, 0), nil, false, true},
		{"the same token", mine, makeEntry(6, 5, 0), nil, false, false},
		{"an entry that satisfies a refresh", Want{Stale: mine.Stale}, makeEntry(6, 5, 0), nil, false, true},
		{"an entry that was deleted since", Want{}, makeEntry(3, 3, 0), nil, false, false},
		{"a deleted entry from its own flight", Want{}, makeEntry(3, 3, 0), nil, true, false},
		{"a refusal", Want{}, Entry{}, fmt.Errorf("fill: %w", &Refusal{}), true, true},
		{"a refusal of a flight that had begun before", Want{}, Entry{}, fmt.Errorf("fill: %w", &Refusal{}), false, false},
		{"timeout of its own flight", Want{}, Entry{}, context.DeadlineExceeded, true, true},
		{"timeout of an older flight", Want{}, Entry{}, context.DeadlineExceeded, false, false},
		{"any other error", mine, Entry{}, ErrClosed, false, true},
		{"its own cooldown", mine, Entry{}, ownCooldown, true, true},
		{"its own flight's cooldown, for another archive", mine, Entry{}, other, true, true},
		{"the cooldown of an equal rejection", mine, Entry{}, fmt.Errorf("fill: %w", ownCooldown), false, true},
		{"the cooldown of another archive", mine, Entry{}, other, false, false},
		{"a cooldown, for a refresh", Want{Stale: mine.Stale}, Entry{}, ownCooldown, false, false},
		{"a cooldown, for a cold caller", Want{}, Entry{}, ownCooldown, false, false},
	} {
		if got := (&waiter{store: s, key: testKey, want: c.want}).acceptsResult(c.e, c.err, c.own); got != c.ends {
			t.Errorf("%s: settled %v", c.name, got)
		}
	}
	q := waiter{store: s, key: testKey}
	if q.acceptsResult(Entry{}, &Refusal{}, false) || !q.acceptsResult(Entry{}, &Refusal{}, false) {
		t.Error("the refusal of a flight that began after the call was not accepted as final")
	}
}

// A panic value may contain a token. It must not appear in the error, which is logged and returned
// to every waiter.
func TestFlights_PanicBecomesAnErrorWithoutItsValue(t *testing.T) {
	f := NewFlights()
	runtimeError := func() (v any) { // A test may recover only from its own call of panic.
		defer func() { v = recover() }()
		return 1 / len(os.Args[len(os.Args):])
	}()
	for want, breaks := range map[string]func(){
		"internal error while getting a token; please report this bug: panic: string":                                func() { panic("canary") },
		"internal error while getting a token; please report this bug: panic: *errors.errorString":                   func() { panic(errors.New("canary")) },
		"internal error while getting a token; please report this bug: panic: runtime error: integer divide by zero": func() { panic(runtimeError) },
	} {
		_, own, err := f.Do(t.Context(), testKey, func(context.Context) (Entry, error) {
			breaks()
			return Entry{}, nil
		})
		if !own || err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	if err := f.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// A patient renewal starts a flight, and a caller whose token was rejected joins it.
func TestAsk_ErrAloneReachesOnlyPatientCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, f := NewStore(NewClock(nil)), NewFlights()
		first := s.mustAcquire(t, Want{}, 1)
		request := func(want Want) (Entry, error) {
			return f.Ask(t.Context(), s, testKey, want, func(ctx context.Context) (Entry, error) {
				if time.Sleep(time.Second); want.Patient {
					return Entry{}, ErrAlone
				}
				return s.Acquire(ctx, testKey, want, fillWithID(2, time.Hour))
			})
		}
		for range 2 {
			go func() {
				if _, err := request(Want{Stale: first.Stamp, Patient: true}); !errors.Is(err, ErrAlone) {
					t.Errorf("the patient caller got %v", err)
				}
			}()
		}
		time.Sleep(time.Second / 2)
		if e, err := request(rejectedBy(first.Stamp, 'x')); err != nil || e.ID != (ID{2}) {
			t.Errorf("the impatient caller got %v, %v", e, err)
		}
		synctest.Wait()
	})
}

// A very slow token request finishes after a later request has already delivered a token. The
// provider may have revoked the slow request's token by then, so that token must not replace the
// newer one. A token that is only slightly late is used as usual.
func TestAcquire_TokenThatComesTooLateDisplacesNothingNewer(t *testing.T) {
	for took, late := range map[time.Duration]bool{FlightBudget - time.Second: false, 2 * FlightBudget: true} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStore(NewClock(nil))
			other := makeEntry(7, 2, time.Hour)
			other.Age = time.Second
			time.AfterFunc(5*time.Second, func() { s.Merge(testKey, other) })
			e, err := s.Acquire(t.Context(), testKey, Want{}, func(ctx context.Context) (Seal, error) {
				time.Sleep(took)
				return fillWithID(3, time.Hour)(ctx)
			})
			held, _ := s.Get(testKey)
			if err != nil || held.Stamp != e.Stamp || (e.Stamp == other.Stamp) != late {
				t.Errorf("after %v: got %v, %v, holds %v", took, e.Stamp, err, held.Stamp)
			}
		})
	}
}
