package backend

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestCooldown_DoublesUntilItsServerConfirms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		id := byte(1)
		held := s.mustAcquire(t, Want{}, id)
		replace := func() {
			t.Helper()
			id++
			held = s.mustAcquire(t, rejectedBy(held.Stamp, 'x'), id)
		}
		replace()
		for _, pause := range []time.Duration{30, 60, 120, 240, 480, 600, 600} {
			pause *= time.Second
			if p := s.mustHitCooldown(t, rejectedBy(held.Stamp, 'x')); p.Left != pause {
				t.Fatalf("cooldown %v, want %v", p.Left, pause)
			}
			time.Sleep(pause - time.Millisecond)
			s.mustHitCooldown(t, rejectedBy(held.Stamp, 'x'))
			time.Sleep(time.Millisecond)
			replace()
		}
		s.Confirm(testKey, Stamp{Gen: held.Gen - 1, ID: ID{255}}, Server{'x'}) // an older token
		s.Confirm(testKey, held.Stamp, Server{'y'})                            // another server
		s.mustHitCooldown(t, rejectedBy(held.Stamp, 'x'))
		s.Confirm(testKey, held.Stamp, Server{'x'})
		replace()
		if p := s.mustHitCooldown(t, rejectedBy(held.Stamp, 'x')); p.Left != MinCooldown {
			t.Errorf("the cooldown after a confirmation is %v, want %v", p.Left, MinCooldown)
		}
	})
}

func TestCooldown_NextRejectionRepeatsALostConfirmation(t *testing.T) {
	s := NewStore(NewClock(nil))
	first := s.mustAcquire(t, Want{}, 1)
	second := s.mustAcquire(t, rejectedBy(first.Stamp, 'x'), 2)
	want := rejectedBy(second.Stamp, 'x')
	s.mustHitCooldown(t, want)
	want.Rejection.Confirmed = true
	s.mustAcquire(t, want, 3)
}

func TestCooldown_CountsReplacementsAndNotFailedAttempts(t *testing.T) {
	clock := newManualClock()
	s := NewStore(clock.Clock)
	first := s.mustAcquire(t, Want{}, 1)
	refusal := &Refusal{Code: "AUTH-003", RetryAfter: time.Minute}
	_, err := s.Acquire(t.Context(), testKey, rejectedBy(first.Stamp, 'x'), func(context.Context) (Seal, error) { return nil, refusal })
	if !errors.As(err, new(*Refusal)) {
		t.Fatalf("got %v", err)
	}
	clock.advance(time.Minute)
	second := s.mustAcquire(t, rejectedBy(first.Stamp, 'x'), 2)
	s.mustHitCooldown(t, rejectedBy(second.Stamp, 'x'))
}

// An archive that rejects everything has long cooldowns. They affect only that archive and others
// that have accepted no token either.
func TestCooldown_IsSharedOnlyByServersThatAcceptedNoToken(t *testing.T) {
	s := NewStore(NewClock(nil))
	neverAccepted := func(stale Stamp, server byte) Want {
		w := rejectedBy(stale, server)
		w.Rejection.Accepted = false
		return w
	}
	e := s.mustAcquire(t, Want{}, 1)
	e = s.mustAcquire(t, neverAccepted(e.Stamp, 'x'), 2)
	s.mustHitCooldown(t, neverAccepted(e.Stamp, 'y'))
	s.mustHitCooldown(t, rejectedBy(e.Stamp, 'x'))
	e = s.mustAcquire(t, rejectedBy(e.Stamp, 'y'), 3)
	s.mustHitCooldown(t, rejectedBy(e.Stamp, 'y'))
	s.Confirm(testKey, e.Stamp, Server{'x'}) // resets the archive's own cooldown, not the shared one
	s.mustHitCooldown(t, neverAccepted(e.Stamp, 'x'))
	s.mustAcquire(t, rejectedBy(e.Stamp, 'x'), 4)
}

func TestCooldown_IsSeparateForAmbiguousRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		ambiguous := func(stale Stamp) Want {
			w := rejectedBy(stale, 'x')
			w.Rejection.Ambiguous = true
			return w
		}
		e, id := s.mustAcquire(t, Want{}, 1), byte(1)
		for range 7 {
			id++
			e = s.mustAcquire(t, ambiguous(e.Stamp), id)
			if id < 8 {
				time.Sleep(s.mustHitCooldown(t, ambiguous(e.Stamp)).Left)
			}
		}
		if p := s.mustHitCooldown(t, ambiguous(e.Stamp)); p.Left != 32*time.Minute {
			t.Errorf("the seventh cooldown is %v, want 32 min, which is above the limit for a 401", p.Left)
		}
		e = s.mustAcquire(t, rejectedBy(e.Stamp, 'x'), 9) // a plain 401 has its own cooldown
		if p := s.mustHitCooldown(t, rejectedBy(e.Stamp, 'x')); p.Left != MinCooldown {
			t.Errorf("its cooldown is %v", p.Left)
		}
		s.Confirm(testKey, e.Stamp, Server{'x'}) // resets both cooldowns
		s.mustAcquire(t, ambiguous(e.Stamp), 10)
	})
}

func TestCooldown_LimitIsTheTokenLifetimeForAmbiguousRejections(t *testing.T) {
	for _, c := range []struct {
		ambiguous  bool
		life, want time.Duration
	}{
		{false, time.Hour, maxCooldown},
		{false, time.Minute, maxCooldown},
		{true, time.Hour, time.Hour},
		{true, time.Minute, maxCooldown},
	} {
		if got := (Rejection{Ambiguous: c.ambiguous}).MaxCooldown(c.life); got != c.want {
			t.Errorf("ambiguous %v, life %v: %v", c.ambiguous, c.life, got)
		}
	}
}

func TestCooldown_DoesNotApplyToATokenDueForRenewal(t *testing.T) {
	s := NewStore(NewClock(nil))
	e := s.mustAcquire(t, Want{}, 1)
	e = s.mustAcquire(t, rejectedBy(e.Stamp, 'x'), 2)
	want := rejectedBy(e.Stamp, 'x')
	want.Rejection.Due = true
	s.mustAcquire(t, want, 3)
}

// A token that was requested before the last replacement is exempt from the cooldown, because its
// rejection does not show that the replacement was useless.
func TestCooldown_DoesNotApplyToATokenOlderThanTheReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		time.Sleep(time.Minute)
		e := s.mustAcquire(t, Want{}, 1)
		e = s.mustAcquire(t, rejectedBy(e.Stamp, 'x'), 2)
		next := e.Gen
		mergeAged := func(age time.Duration) Entry {
			next++
			e := withAge(makeEntry(next, byte(next), time.Hour), age)
			s.Merge(testKey, e)
			return e
		}
		for name, age := range map[string]time.Duration{"of the same time": 0, "hardly older": CooldownMargin} {
			t.Log(name)
			s.mustHitCooldown(t, rejectedBy(mergeAged(age).Stamp, 'x'))
		}
		from := mergeAged(CooldownMargin + time.Millisecond)
		s.mustAcquire(t, rejectedBy(from.Stamp, 'x'), 200)
		// The store does not know the age of a token that it does not hold, so the cooldown
		// applies.
		s.mustHitCooldown(t, rejectedBy(Stamp{Gen: 99, ID: ID{99}}, 'x'))
	})
}

// A process that has just started receives entries that are older than the process.
func TestCooldown_StartsAfterReplacingATokenOlderThanTheProcess(t *testing.T) {
	s := NewStore(NewClock(nil))
	e := withAge(makeEntry(1, 1, time.Hour), time.Hour)
	s.Merge(testKey, e)
	e = s.mustAcquire(t, rejectedBy(e.Stamp, 'x'), 2)
	s.mustHitCooldown(t, rejectedBy(e.Stamp, 'x'))
}

// The provider grants A, A, A. Each rejection gets a cooldown error, and no backoff starts.
func TestCooldown_RepeatedTokenCountsAndStaysInService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		e := s.mustAcquire(t, Want{}, 1)
		for _, pause := range []time.Duration{MinCooldown, 2 * MinCooldown, 4 * MinCooldown} {
			want := rejectedBy(e.Stamp, 'x')
			got, err := s.Acquire(t.Context(), testKey, want, fillWithID(1, time.Hour))
			if p, ok := errors.AsType[*CooldownError](err); !ok || p.Left != pause || p.By != *want.Rejection {
				t.Fatalf("got %v and %v, want a cooldown of %v", got.Stamp, err, pause)
			}
			held, ok := s.Get(testKey)
			if !ok || held.Gen != e.Gen+1 || held.ID != e.ID {
				t.Fatalf("holds %v, want the same bytes as %v", held.Stamp, e.Stamp)
			}
			if r := s.Backoff(testKey); r != nil {
				t.Fatalf("a backoff: %v", r)
			}
			time.Sleep(pause)
			e = held
		}
	})
}

// The provider grants A, B, A. After B is rejected, A counts as a different token.
func TestCooldown_RejectedTokenMayReturnAfterAnother(t *testing.T) {
	s := NewStore(NewClock(nil))
	a := s.mustAcquire(t, Want{}, 1)
	b := s.mustAcquire(t, rejectedBy(a.Stamp, 'x'), 2)
	if e := s.mustAcquire(t, rejectedBy(b.Stamp, 'y'), 1); e.ID != a.ID || e.Gen != b.Gen+1 {
		t.Errorf("got %v", e.Stamp)
	}
}

func TestCooldown_DoesNotApplyToRenewals(t *testing.T) {
	s := NewStore(NewClock(nil))
	e := s.mustAcquire(t, Want{}, 1)
	e = s.mustAcquire(t, rejectedBy(e.Stamp, 'x'), 2)
	s.mustHitCooldown(t, rejectedBy(e.Stamp, 'x'))
	s.mustAcquire(t, Want{Stale: e.Stamp}, 3)
}

func TestCooldown_TableIsBoundedAndEvictsTheOldest(t *testing.T) {
	var p cooldownTable
	for i := range maxCooldowns + 10 {
		c := Rejection{Server: Server{byte(i), 1}, Accepted: true}
		p.recordReplacement(c, time.Duration(i)*time.Second, time.Hour, uint64(i))
	}
	if len(p) != maxCooldowns {
		t.Errorf("%d cooldowns, want %d", len(p), maxCooldowns)
	}
	if _, ok := p[CooldownKey{Server: Server{9, 1}}]; ok {
		t.Error("the oldest cooldown was not evicted")
	}
	if _, ok := p[CooldownKey{Server: Server{10, 1}}]; !ok {
		t.Error("a newer cooldown was evicted")
	}
}
