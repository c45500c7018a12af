package usage

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// A bubble begins at midnight of the first of January 2000, UTC.
func inJanuary(t *testing.T, story func(t *testing.T)) { t.Helper(); synctest.Test(t, story) }

func hear(t *testing.T, to *Tally, from ...*Tally) {
	t.Helper()
	for _, other := range from {
		told := other.Tell()
		if err := to.Hear(told); err != nil || len(told) > MaxTold {
			t.Fatalf("%d bytes: %v", len(told), err)
		}
	}
}

func (t *Tally) ask(n int) {
	for range n {
		t.Asked()
	}
}

// is compares all but Since.
func is(t *testing.T, who string, of *Tally, minute, day, month, alone int) {
	t.Helper()
	got := of.Counts()
	got.Since = time.Time{}
	if want := (Counts{Minute: minute, Day: day, Month: month, Alone: alone}); got != want {
		t.Errorf("%s: %+v, want %+v", who, got, want)
	}
}

func TestCounts_BeginAnewWithMinuteDayAndMonth(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a := New(time.Now)
		a.ask(2)
		time.Sleep(59 * time.Second)
		is(t, "a minute's last second", a, 2, 2, 2, 2)
		time.Sleep(time.Second)
		is(t, "the next minute", a, 0, 2, 2, 2)
		a.ask(1)
		is(t, "a request in it", a, 1, 3, 3, 3)
		time.Sleep(24*time.Hour - time.Minute - time.Second)
		is(t, "a day's last second", a, 0, 3, 3, 3)
		time.Sleep(time.Second)
		is(t, "the next day", a, 0, 0, 3, 3)
		a.ask(1)
		time.Sleep(30*24*time.Hour - time.Second)
		is(t, "a month's last second", a, 0, 0, 4, 4)
		time.Sleep(time.Second)
		is(t, "the next month", a, 0, 0, 0, 0)
		a.ask(1)
		is(t, "a request in it", a, 1, 1, 1, 1)
	})
}

// Halves of a fleet that could not hear each other are added up when they can, also
// when that is the day after, and however often each is told.
func TestHear_AddsUpHalvesThatMeetAgain(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a, b, c := New(time.Now), New(time.Now), New(time.Now)
		a.ask(1)
		hear(t, b, a)
		a.ask(2)
		b.ask(3)
		time.Sleep(36 * time.Hour)
		b.ask(1)
		for range 3 {
			hear(t, a, b, a)
			hear(t, b, a)
			hear(t, c, b, a)
		}
		for name, one := range map[string]*Tally{"a": a, "b": b, "a third": c} {
			is(t, name, one, 1, 1, 7, 7)
		}
	})
}

// A longer division counts the days before yesterday by the half that asked more.
func TestHear_OfLongDivisionsKnowsTheLargerHalf(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a, b := New(time.Now), New(time.Now)
		a.ask(2)
		b.ask(3)
		time.Sleep(48 * time.Hour)
		hear(t, a, b)
		hear(t, b, a)
		is(t, "a", a, 0, 0, 3, 3)
		is(t, "b", b, 0, 0, 3, 3)
	})
}

func TestCounts_SayWhatItWouldBeWithoutSharing(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a, b := New(time.Now), New(time.Now)
		a.ask(1)
		a.Used()
		b.Used()
		hear(t, a, b)
		is(t, "both used the token of one", a, 1, 1, 1, 2)
		a.ask(5)
		is(t, "never less than was asked for", a, 6, 6, 6, 6)
	})
}

// What begins in the midst of a month says so, unless somebody has counted since before.
func TestCounts_SaySinceWhen(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		old := New(time.Now)
		time.Sleep(10 * 24 * time.Hour)
		began := time.Now()
		young := New(time.Now)
		time.Sleep(time.Hour)
		if since := young.Counts().Since; !since.Equal(began) {
			t.Errorf("counted since %v, want %v", since, began)
		}
		hear(t, young, old)
		hear(t, old, young)
		if a, b := young.Counts().Since, old.Counts().Since; !a.IsZero() || !b.IsZero() {
			t.Errorf("counted since %v and %v, want the whole month", a, b)
		}
		time.Sleep(21 * 24 * time.Hour)
		if since := New(time.Now).Counts().Since; since.IsZero() {
			t.Error("a new one in a new month has counted all of it")
		}
	})
}

// A clock that is put right, or back, costs what was counted under the wrong date.
func TestTally_SurvivesItsClock(t *testing.T) {
	now := time.Date(2099, 5, 5, 5, 5, 0, 0, time.UTC)
	a := New(func() time.Time { return now })
	a.ask(3)
	now = time.Date(2026, 3, 31, 23, 59, 59, 0, time.UTC)
	is(t, "put right", a, 0, 0, 0, 0)
	a.ask(1)
	b := New(func() time.Time { return now.Add(2 * time.Second) })
	b.ask(1)
	hear(t, a, b)
	hear(t, b, a)
	is(t, "still in March", a, 1, 1, 1, 1)
	is(t, "in April already", b, 1, 1, 1, 1)
	now = now.Add(2 * time.Second)
	hear(t, a, b)
	is(t, "in April as well", a, 1, 1, 1, 1)
}

// However large the fleet and however often it is restarted, what is told is bounded,
// and what is left out by that does not take back what was counted.
func TestTell_IsBounded(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a := New(time.Now)
		for n := range 31 {
			for range 2 * maxProcesses {
				other := New(time.Now)
				other.days[dayOf(time.Now())] = &day{by: map[uint32]work{other.self: {count{maxCount, maxCount}, 1439, maxInMinute}}}
				before := a.Counts().Month
				hear(t, a, other)
				if after := a.Counts().Month; after < before {
					t.Fatalf("day %d: %d after %d", n, after, before)
				}
			}
			if n < 30 {
				time.Sleep(24 * time.Hour)
			}
		}
		t.Logf("%d bytes", len(a.Tell()))
	})
}

// Any number of processes that tell each other anything in any order agree.
func TestTally_AgreesWhateverTheOrder(t *testing.T) {
	for seed := range uint64(50) {
		inJanuary(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			all := make([]*Tally, 5)
			for i := range all {
				all[i] = New(time.Now)
			}
			asked := 0
			for range 200 {
				a, b := all[r.IntN(len(all))], all[r.IntN(len(all))]
				switch r.IntN(3) {
				case 0:
					a.Asked()
					asked++
				case 1:
					hear(t, a, b)
				case 2:
					time.Sleep(time.Duration(r.IntN(600)) * time.Second) // 16 h in all
				}
			}
			for range all {
				for i := range all {
					hear(t, all[i], all[(i+1)%len(all)])
				}
			}
			for i, one := range all {
				if got := one.Counts().Month; got != asked {
					t.Fatalf("seed %d: %d knows of %d, want %d", seed, i, got, asked)
				}
			}
		})
	}
}

func FuzzHear(f *testing.F) {
	now := time.Date(2026, 12, 10, 12, 0, 0, 0, time.UTC)
	clock := func() time.Time { return now }
	a := New(clock)
	a.ask(3)
	a.Used()
	f.Add(a.Tell())
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, told []byte) {
		b := New(clock)
		b.Asked()
		err := b.Hear(told)
		got := b.Counts()
		if got.Month < 1 || got.Month < got.Day || got.Alone < got.Month || err != nil && got.Month != 1 {
			t.Fatalf("%+v, %v", got, err)
		}
		again := b.Tell()
		c := New(clock)
		if err := c.Hear(again); err != nil || len(again) > MaxTold {
			t.Fatalf("cannot read its own %d bytes: %v", len(again), err)
		}
		if fmt.Sprint(c.Counts()) != fmt.Sprint(b.Counts()) {
			t.Fatalf("%+v became %+v", b.Counts(), c.Counts())
		}
	})
}
