package backend

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestPace_DoublesUntilItsServerConfirms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		id := byte(1)
		held := s.mustAcquire(t, Want{}, id)
		replaced := func() {
			t.Helper()
			id++
			held = s.mustAcquire(t, complains(held.Stamp, 'x'), id)
		}
		replaced()
		for _, pause := range []time.Duration{30, 60, 120, 240, 480, 600, 600} {
			pause *= time.Second
			if p := s.mustBePaced(t, complains(held.Stamp, 'x')); p.Left != pause {
				t.Fatalf("pause %v, want %v", p.Left, pause)
			}
			time.Sleep(pause - time.Millisecond)
			s.mustBePaced(t, complains(held.Stamp, 'x'))
			time.Sleep(time.Millisecond)
			replaced()
		}
		s.Confirm(testKey, Stamp{Gen: held.Gen - 1, ID: ID{255}}, Server{'x'}) // an older one
		s.Confirm(testKey, held.Stamp, Server{'y'})                            // another server
		s.mustBePaced(t, complains(held.Stamp, 'x'))
		s.Confirm(testKey, held.Stamp, Server{'x'})
		replaced()
		if p := s.mustBePaced(t, complains(held.Stamp, 'x')); p.Left != MinPace {
			t.Errorf("the pause after a confirmation is %v, want %v", p.Left, MinPace)
		}
	})
}

func TestPace_LostConfirmationIsSaidByTheNextComplaint(t *testing.T) {
	s := NewStore(NewClock(nil))
	first := s.mustAcquire(t, Want{}, 1)
	second := s.mustAcquire(t, complains(first.Stamp, 'x'), 2)
	want := complains(second.Stamp, 'x')
	s.mustBePaced(t, want)
	want.Refused.Confirmed = true
	s.mustAcquire(t, want, 3)
}

func TestPace_CountsReplacementsAndNotFailedTries(t *testing.T) {
	clock := newClockwork()
	s := NewStore(clock.Clock)
	first := s.mustAcquire(t, Want{}, 1)
	why := &Refusal{Code: "AUTH-003", RetryAfter: time.Minute}
	_, err := s.Acquire(t.Context(), testKey, complains(first.Stamp, 'x'), func(context.Context) (Seal, error) { return nil, why })
	if !errors.As(err, new(*Refusal)) {
		t.Fatalf("got %v", err)
	}
	clock.on(time.Minute)
	second := s.mustAcquire(t, complains(first.Stamp, 'x'), 2)
	s.mustBePaced(t, complains(second.Stamp, 'x'))
}

// A server that refuses everything has long pauses. They are its own, and those of
// servers like it.
func TestPace_IsOfItsServerAndOfThoseThatHaveNotBeenTakingTokens(t *testing.T) {
	s := NewStore(NewClock(nil))
	stranger := func(stale Stamp, server byte) Want {
		w := complains(stale, server)
		w.Refused.Accepted = false
		return w
	}
	e := s.mustAcquire(t, Want{}, 1)
	e = s.mustAcquire(t, stranger(e.Stamp, 'x'), 2)
	s.mustBePaced(t, stranger(e.Stamp, 'y'))
	s.mustBePaced(t, complains(e.Stamp, 'x'))
	e = s.mustAcquire(t, complains(e.Stamp, 'y'), 3)
	s.mustBePaced(t, complains(e.Stamp, 'y'))
	s.Confirm(testKey, e.Stamp, Server{'x'}) // its own, not the shared one
	s.mustBePaced(t, stranger(e.Stamp, 'x'))
	s.mustAcquire(t, complains(e.Stamp, 'x'), 4)
}

func TestPace_DoubtfulComplaintsHaveTheirOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		doubtful := func(stale Stamp) Want {
			w := complains(stale, 'x')
			w.Refused.Doubtful = true
			return w
		}
		e, id := s.mustAcquire(t, Want{}, 1), byte(1)
		for range 7 {
			id++
			e = s.mustAcquire(t, doubtful(e.Stamp), id)
			if id < 8 {
				time.Sleep(s.mustBePaced(t, doubtful(e.Stamp)).Left)
			}
		}
		if p := s.mustBePaced(t, doubtful(e.Stamp)); p.Left != 32*time.Minute {
			t.Errorf("the seventh pause is %v, want 32 min: beyond that of a 401", p.Left)
		}
		e = s.mustAcquire(t, complains(e.Stamp, 'x'), 9) // a 401 is another matter
		if p := s.mustBePaced(t, complains(e.Stamp, 'x')); p.Left != MinPace {
			t.Errorf("its pause is %v", p.Left)
		}
		s.Confirm(testKey, e.Stamp, Server{'x'}) // ends both
		s.mustAcquire(t, doubtful(e.Stamp), 10)
	})
}

func TestPace_IsNoLongerThanTheTokensLifeWhereItCostsNoMoreThan(t *testing.T) {
	for _, c := range []struct {
		doubtful   bool
		life, want time.Duration
	}{
		{false, time.Hour, MaxPace},
		{false, time.Minute, MaxPace},
		{true, time.Hour, time.Hour},
		{true, time.Minute, MaxPace},
	} {
		if got := (Rejection{Doubtful: c.doubtful}).MaxPause(c.life); got != c.want {
			t.Errorf("doubtful %v, life %v: %v", c.doubtful, c.life, got)
		}
	}
}

func TestPace_DoesNotHoldForATokenThatIsDue(t *testing.T) {
	s := NewStore(NewClock(nil))
	e := s.mustAcquire(t, Want{}, 1)
	e = s.mustAcquire(t, complains(e.Stamp, 'x'), 2)
	want := complains(e.Stamp, 'x')
	want.Refused.Due = true
	s.mustAcquire(t, want, 3)
}

// A replacement has not cost what was asked for before it.
func TestPace_EntryFromBeforeTheReplacementNeedNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		time.Sleep(time.Minute)
		e := s.mustAcquire(t, Want{}, 1)
		e = s.mustAcquire(t, complains(e.Stamp, 'x'), 2)
		next := e.Gen
		comes := func(age time.Duration) Entry {
			next++
			e := aged(entry(next, byte(next), time.Hour), age)
			s.Merge(testKey, e)
			return e
		}
		for name, age := range map[string]time.Duration{"of the same time": 0, "hardly older": PaceMargin} {
			t.Log(name)
			s.mustBePaced(t, complains(comes(age).Stamp, 'x'))
		}
		from := comes(PaceMargin + time.Millisecond)
		s.mustAcquire(t, complains(from.Stamp, 'x'), 200)
		// What the arbiter does not hold it knows nothing of.
		s.mustBePaced(t, complains(Stamp{Gen: 99, ID: ID{99}}, 'x'))
	})
}

// A process that has just started hears of entries older than itself.
func TestPace_AgeCountsForNothingWithoutAPause(t *testing.T) {
	s := NewStore(NewClock(nil))
	e := aged(entry(1, 1, time.Hour), time.Hour)
	s.Merge(testKey, e)
	e = s.mustAcquire(t, complains(e.Stamp, 'x'), 2)
	s.mustBePaced(t, complains(e.Stamp, 'x'))
}

// A, A, A: for the complaint it is paced, and no backoff arises.
func TestPace_RepeatedBytesCountAndStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		e := s.mustAcquire(t, Want{}, 1)
		for _, pause := range []time.Duration{MinPace, 2 * MinPace, 4 * MinPace} {
			want := complains(e.Stamp, 'x')
			got, err := s.Acquire(t.Context(), testKey, want, sealing(1, time.Hour))
			if p, ok := errors.AsType[*CooldownError](err); !ok || p.Left != pause || p.By != *want.Refused {
				t.Fatalf("got %v and %v, want a pause of %v", got.Stamp, err, pause)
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

// A, B, A: for the second complaint A is another token.
func TestPace_RefusedBytesMayComeBackAfterOthers(t *testing.T) {
	s := NewStore(NewClock(nil))
	a := s.mustAcquire(t, Want{}, 1)
	b := s.mustAcquire(t, complains(a.Stamp, 'x'), 2)
	if e := s.mustAcquire(t, complains(b.Stamp, 'y'), 1); e.ID != a.ID || e.Gen != b.Gen+1 {
		t.Errorf("got %v", e.Stamp)
	}
}

func TestPace_BindsNobodyWhoDoesNotComplain(t *testing.T) {
	s := NewStore(NewClock(nil))
	e := s.mustAcquire(t, Want{}, 1)
	e = s.mustAcquire(t, complains(e.Stamp, 'x'), 2)
	s.mustBePaced(t, complains(e.Stamp, 'x'))
	s.mustAcquire(t, Want{Stale: e.Stamp}, 3)
}

func TestPace_ServersAreBoundedAndTheOldestIsForgotten(t *testing.T) {
	var p paces
	for i := range maxPaces + 10 {
		c := Rejection{Server: Server{byte(i), 1}, Accepted: true}
		p.replaced(c, time.Duration(i)*time.Second, time.Hour, uint64(i))
	}
	if len(p) != maxPaces {
		t.Errorf("%d pauses, want %d", len(p), maxPaces)
	}
	if _, ok := p[PaceKey{Server: Server{9, 1}}]; ok {
		t.Error("an old one is remembered")
	}
	if _, ok := p[PaceKey{Server: Server{10, 1}}]; !ok {
		t.Error("a younger one is forgotten")
	}
}
