// Package usage counts what a fleet has asked for, by many that share no memory and
// may not reach each other for a while.
//
// Each process counts for itself, by day, and tells all that it has heard of. What two
// say of the same process and day is merged by the greater count, so it does not matter
// how often, in which order or by which way it comes: halves of a divided fleet are
// added up when they meet. Days are those of UTC, by each process's own clock.
//
// A tally is kept in memory only. It knows since when it has been counted.
package usage

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	// maxProcesses bounds the processes of one day that are told apart. Of more, the
	// least busy are left out of what is counted later.
	maxProcesses = 64
	// maxCount bounds the count of a day, of one process and of all: 24 a second.
	maxCount = 1<<21 - 1
	// maxInMinute bounds what it can have counted in a minute.
	maxInMinute = 1<<7 - 1
)

// Counter is the count of one process and of all that it has heard of. It is safe for
// concurrent use.
type Counter struct {
	clock     func() time.Time
	createdAt time.Time
	processID uint32 // random: two of 64 processes have the same once in two million days

	mu         sync.Mutex
	peersSince time.Time // what has been heard of goes back to
	days       map[int]*dayCounts
}

// dayCounts is what is known of one.
type dayCounts struct {
	lowerBound requestCounts            // that it was in all, whoever it was
	byProcess  map[uint32]processCounts // processes, until the day after is over
}

// requestCounts is of requests made, and of what would have been made by processes that do
// not share. Both only grow.
type requestCounts struct{ requested, used uint32 }

// processCounts is what one process has counted in a day.
type processCounts struct {
	requestCounts
	minute   uint32 // of the day: the last one with a request
	inMinute uint32
}

// New returns an empty Tally that goes by clock.
func New(clock func() time.Time) *Counter {
	return &Counter{clock: clock, createdAt: clock(), processID: rand.Uint32(), days: make(map[int]*dayCounts)}
}

// AddRequest counts a request of this process.
func (t *Counter) AddRequest() {
	t.updateOwnCounts(func(w *processCounts, minute uint32) {
		w.requested = min(w.requested+1, maxCount)
		if minute > w.minute {
			w.minute, w.inMinute = minute, 0
		}
		w.inMinute = min(w.inMinute+1, maxInMinute)
	})
}

// AddTokenUsed counts what this process would have asked for if it had shared with nobody.
func (t *Counter) AddTokenUsed() {
	t.updateOwnCounts(func(w *processCounts, _ uint32) { w.used = min(w.used+1, maxCount) })
}

func (t *Counter) updateOwnCounts(update func(w *processCounts, minute uint32)) {
	now := t.clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pruneLocked(now)
	d := t.ensureDay(dayOf(now))
	w := d.byProcess[t.processID]
	update(&w, minuteOfDay(now))
	d.byProcess[t.processID] = w
	d.limitProcesses(t.processID)
}

func (t *Counter) ensureDay(n int) *dayCounts {
	d := t.days[n]
	if d == nil {
		d = &dayCounts{byProcess: make(map[uint32]processCounts)}
		t.days[n] = d
	}
	return d
}

// Counts is what a fleet has asked for, as far as this process knows.
type Counts struct {
	Minute, Day, Month int // the present ones
	// Alone is what Month would be if its processes did not share, at the least.
	Alone int
	// Since is when counting began, if that was within this month; else the zero Time.
	Since time.Time
}

// Counts returns what is known now.
func (t *Counter) Counts() (c Counts) {
	now := t.clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	today, first := dayOf(now), firstDayOfMonth(now)
	for n := first; n <= today; n++ {
		if d := t.days[n]; d != nil {
			sum := d.sum()
			c.Month += int(sum.requested)
			c.Alone += int(sum.used)
		}
	}
	c.Alone = max(c.Alone, c.Month)
	if d := t.days[today]; d != nil {
		c.Day = int(d.sum().requested)
		for _, w := range d.byProcess {
			if w.minute == minuteOfDay(now) {
				c.Minute += int(w.inMinute)
			}
		}
	}
	if since := t.countingSinceLocked(now); since.After(startOfDay(first)) {
		c.Since = since
	}
	return c
}

// countingSinceLocked is when the count began, under mu. The clock may have been set right since
// this process did: what has passed is true all the same.
func (t *Counter) countingSinceLocked(now time.Time) time.Time {
	own := now.Add(-now.Sub(t.createdAt))
	if t.peersSince.IsZero() || own.Before(t.peersSince) {
		return own
	}
	return t.peersSince
}

// pruneLocked forgets what no count needs any more, under mu: days of another month but for
// yesterday, of which news may still be on its way, and who asked on days whose next day
// is over, as everybody has heard of it by then.
func (t *Counter) pruneLocked(now time.Time) {
	today := dayOf(now)
	for n, d := range t.days {
		switch {
		case n < min(firstDayOfMonth(now), today-1), n > today:
			delete(t.days, n)
		case n < today-1 && len(d.byProcess) > 0:
			d.lowerBound, d.byProcess = d.sum(), make(map[uint32]processCounts)
		}
	}
}

// sum is the count of a day: of its processes, unless more has been heard of.
func (d *dayCounts) sum() requestCounts {
	var all requestCounts
	for _, w := range d.byProcess {
		all.requested = min(all.requested+w.requested, maxCount)
		all.used = min(all.used+w.used, maxCount)
	}
	return d.lowerBound.merge(all)
}

func (c requestCounts) merge(o requestCounts) requestCounts {
	return requestCounts{max(c.requested, o.requested), max(c.used, o.used)}
}

// merge takes in what somebody says of a process.
func (w processCounts) merge(o processCounts) processCounts {
	out := processCounts{requestCounts: w.requestCounts.merge(o.requestCounts), minute: w.minute, inMinute: w.inMinute}
	switch cmp.Compare(o.minute, w.minute) {
	case 0:
		out.inMinute = max(w.inMinute, o.inMinute)
	case 1:
		out.minute, out.inMinute = o.minute, o.inMinute
	}
	return out
}

// limitProcesses leaves out the least busy processes where there are too many, and never self.
// What they have counted so far stays in the sum.
func (d *dayCounts) limitProcesses(self uint32) {
	if len(d.byProcess) <= maxProcesses {
		return
	}
	d.lowerBound = d.sum()
	ids := slices.SortedFunc(maps.Keys(d.byProcess), func(a, b uint32) int {
		return cmp.Or(cmp.Compare(d.byProcess[b].requested, d.byProcess[a].requested), cmp.Compare(d.byProcess[b].used, d.byProcess[a].used), cmp.Compare(a, b))
	})
	for _, id := range slices.Backward(ids) {
		if len(d.byProcess) > maxProcesses && id != self {
			delete(d.byProcess, id)
		}
	}
}

const secondsPerDay = 24 * 60 * 60

// dayOf numbers the days of UTC since 1970.
func dayOf(t time.Time) int { return int(t.Unix() / secondsPerDay) }

func firstDayOfMonth(t time.Time) int { return dayOf(t) - t.UTC().Day() + 1 }

func startOfDay(day int) time.Time { return time.Unix(int64(day)*secondsPerDay, 0) }

func minuteOfDay(t time.Time) uint32 { return uint32(t.Unix() % secondsPerDay / 60) }
