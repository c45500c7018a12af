package usage

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// inJanuary runs a test in virtual time, which starts at midnight UTC on January 1, 2000.
func inJanuary(t *testing.T, test func(t *testing.T)) { t.Helper(); synctest.Test(t, test) }

func mergeFrom(t *testing.T, to *Counter, from ...*Counter) {
	t.Helper()
	for _, other := range from {
		encoded := other.Encode()
		if err := to.Merge(encoded); err != nil || len(encoded) > MaxEncodedSize {
			t.Fatalf("%d bytes: %v", len(encoded), err)
		}
	}
}

func (co *Counter) addRequests(n int) {
	for range n {
		co.AddRequest()
	}
}

// checkCounts checks all fields of Counts except Since.
func checkCounts(t *testing.T, label string, counter *Counter, minute, day, month, alone int) {
	t.Helper()
	got := counter.Counts()
	got.Since = time.Time{}
	if want := (Counts{Minute: minute, Day: day, Month: month, Alone: alone}); got != want {
		t.Errorf("%s: %+v, want %+v", label, got, want)
	}
}

func TestCounts_ResetEachMinuteDayAndMonth(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a := New(time.Now)
		a.addRequests(2)
		time.Sleep(59 * time.Second)
		checkCounts(t, "a minute's last second", a, 2, 2, 2, 2)
		time.Sleep(time.Second)
		checkCounts(t, "the next minute", a, 0, 2, 2, 2)
		a.addRequests(1)
		checkCounts(t, "a request in it", a, 1, 3, 3, 3)
		time.Sleep(24*time.Hour - time.Minute - time.Second)
		checkCounts(t, "a day's last second", a, 0, 3, 3, 3)
		time.Sleep(time.Second)
		checkCounts(t, "the next day", a, 0, 0, 3, 3)
		a.addRequests(1)
		time.Sleep(30*24*time.Hour - time.Second)
		checkCounts(t, "a month's last second", a, 0, 0, 4, 4)
		time.Sleep(time.Second)
		checkCounts(t, "the next month", a, 0, 0, 0, 0)
		a.addRequests(1)
		checkCounts(t, "a request in it", a, 1, 1, 1, 1)
	})
}

// The two sides of a network partition add up when they meet again, even on the next day and
// however often they are merged.
func TestMerge_AddsUpBothSidesOfAPartition(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a, b, c := New(time.Now), New(time.Now), New(time.Now)
		a.addRequests(1)
		mergeFrom(t, b, a)
		a.addRequests(2)
		b.addRequests(3)
		time.Sleep(36 * time.Hour)
		b.addRequests(1)
		for range 3 {
			mergeFrom(t, a, b, a)
			mergeFrom(t, b, a)
			mergeFrom(t, c, b, a)
		}
		for name, counter := range map[string]*Counter{"a": a, "b": b, "a third": c} {
			checkCounts(t, name, counter, 1, 1, 7, 7)
		}
	})
}

// After a longer partition, days before yesterday count only the side with more requests.
func TestMerge_KeepsTheLargerSideOfALongPartition(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a, b := New(time.Now), New(time.Now)
		a.addRequests(2)
		b.addRequests(3)
		time.Sleep(48 * time.Hour)
		mergeFrom(t, a, b)
		mergeFrom(t, b, a)
		checkCounts(t, "a", a, 0, 0, 3, 3)
		checkCounts(t, "b", b, 0, 0, 3, 3)
	})
}

func TestCounts_EstimateRequestsWithoutSharing(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a, b := New(time.Now), New(time.Now)
		a.addRequests(1)
		a.AddTokenUsed()
		b.AddTokenUsed()
		mergeFrom(t, a, b)
		checkCounts(t, "both used the token of one", a, 1, 1, 1, 2)
		a.addRequests(5)
		checkCounts(t, "never less than was asked for", a, 6, 6, 6, 6)
	})
}

// A counter that starts during a month reports its start, unless a peer has been counting since
// before the month.
func TestCounts_ReportWhenCountingBegan(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		old := New(time.Now)
		time.Sleep(10 * 24 * time.Hour)
		began := time.Now()
		young := New(time.Now)
		time.Sleep(time.Hour)
		if since := young.Counts().Since; !since.Equal(began) {
			t.Errorf("counted since %v, want %v", since, began)
		}
		mergeFrom(t, young, old)
		mergeFrom(t, old, young)
		if a, b := young.Counts().Since, old.Counts().Since; !a.IsZero() || !b.IsZero() {
			t.Errorf("counted since %v and %v, want the whole month", a, b)
		}
		time.Sleep(21 * 24 * time.Hour)
		if since := New(time.Now).Counts().Since; since.IsZero() {
			t.Error("a counter that started in the middle of a month claims to cover all of it")
		}
	})
}

// If the clock is corrected, only the counts under the wrong date are lost.
func TestCounter_SurvivesClockChanges(t *testing.T) {
	now := time.Date(2099, 5, 5, 5, 5, 0, 0, time.UTC)
	a := New(func() time.Time { return now })
	a.addRequests(3)
	now = time.Date(2026, 3, 31, 23, 59, 59, 0, time.UTC)
	checkCounts(t, "put right", a, 0, 0, 0, 0)
	a.addRequests(1)
	b := New(func() time.Time { return now.Add(2 * time.Second) })
	b.addRequests(1)
	mergeFrom(t, a, b)
	mergeFrom(t, b, a)
	checkCounts(t, "still in March", a, 1, 1, 1, 1)
	checkCounts(t, "in April already", b, 1, 1, 1, 1)
	now = now.Add(2 * time.Second)
	mergeFrom(t, a, b)
	checkCounts(t, "in April as well", a, 1, 1, 1, 1)
}

// The encoded size is bounded for any fleet size and number of restarts, and dropping processes
// never lowers the totals.
func TestEncode_SizeIsBounded(t *testing.T) {
	inJanuary(t, func(t *testing.T) {
		a := New(time.Now)
		for n := range 31 {
			for range 2 * maxProcesses {
				other := New(time.Now)
				other.days[dayOf(time.Now())] = &dayCounts{byProcess: map[uint32]processCounts{other.processID: {requestCounts{maxCount, maxCount}, 1439, maxInMinute}}}
				before := a.Counts().Month
				mergeFrom(t, a, other)
				if after := a.Counts().Month; after < before {
					t.Fatalf("day %d: %d after %d", n, after, before)
				}
			}
			if n < 30 {
				time.Sleep(24 * time.Hour)
			}
		}
		t.Logf("%d bytes", len(a.Encode()))
	})
}

// Processes that merge each other's counts in any order converge.
func TestCounter_ConvergesInAnyMergeOrder(t *testing.T) {
	for seed := range uint64(50) {
		inJanuary(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			all := make([]*Counter, 5)
			for i := range all {
				all[i] = New(time.Now)
			}
			requests := 0
			for range 200 {
				a, b := all[r.IntN(len(all))], all[r.IntN(len(all))]
				switch r.IntN(3) {
				case 0:
					a.AddRequest()
					requests++
				case 1:
					mergeFrom(t, a, b)
				case 2:
					time.Sleep(time.Duration(r.IntN(600)) * time.Second) // 16 h in all
				}
			}
			for range all {
				for i := range all {
					mergeFrom(t, all[i], all[(i+1)%len(all)])
				}
			}
			for i, counter := range all {
				if got := counter.Counts().Month; got != requests {
					t.Fatalf("seed %d: %d knows of %d, want %d", seed, i, got, requests)
				}
			}
		})
	}
}

func FuzzMerge(f *testing.F) {
	now := time.Date(2026, 12, 10, 12, 0, 0, 0, time.UTC)
	clock := func() time.Time { return now }
	a := New(clock)
	a.addRequests(3)
	a.AddTokenUsed()
	f.Add(a.Encode())
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, encoded []byte) {
		b := New(clock)
		b.AddRequest()
		err := b.Merge(encoded)
		got := b.Counts()
		if got.Month < 1 || got.Month < got.Day || got.Alone < got.Month || err != nil && got.Month != 1 {
			t.Fatalf("%+v, %v", got, err)
		}
		again := b.Encode()
		c := New(clock)
		if err := c.Merge(again); err != nil || len(again) > MaxEncodedSize {
			t.Fatalf("cannot read its own %d bytes: %v", len(again), err)
		}
		if fmt.Sprint(c.Counts()) != fmt.Sprint(b.Counts()) {
			t.Fatalf("%+v became %+v", b.Counts(), c.Counts())
		}
	})
}
