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

// Tally is the count of one process and of all that it has heard of. It is safe for
// concurrent use.
type Tally struct {
	clock func() time.Time
	born  time.Time
	self  uint32 // random: two of 64 processes have the same once in two million days

	mu    sync.Mutex
	since time.Time // what has been heard of goes back to
	days  map[int]*day
}

// day is what is known of one.
type day struct {
	least count           // that it was in all, whoever it was
	by    map[uint32]work // processes, until the day after is over
}

// count is of requests made, and of what would have been made by processes that do
// not share. Both only grow.
type count struct{ asked, used uint32 }

// work is what one process has counted in a day.
type work struct {
	count
	minute   uint32 // of the day: the last one with a request
	inMinute uint32
}

// New returns an empty Tally that goes by clock.
func New(clock func() time.Time) *Tally {
	return &Tally{clock: clock, born: clock(), self: rand.Uint32(), days: make(map[int]*day)}
}

// Asked counts a request of this process.
func (t *Tally) Asked() {
	t.add(func(w *work, minute uint32) {
		w.asked = min(w.asked+1, maxCount)
		if minute > w.minute {
			w.minute, w.inMinute = minute, 0
		}
		w.inMinute = min(w.inMinute+1, maxInMinute)
	})
}

// Used counts what this process would have asked for if it had shared with nobody.
func (t *Tally) Used() {
	t.add(func(w *work, _ uint32) { w.used = min(w.used+1, maxCount) })
}

func (t *Tally) add(one func(w *work, minute uint32)) {
	now := t.clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tidy(now)
	d := t.day(dayOf(now))
	w := d.by[t.self]
	one(&w, minuteOf(now))
	d.by[t.self] = w
	d.bound(t.self)
}

func (t *Tally) day(n int) *day {
	d := t.days[n]
	if d == nil {
		d = &day{by: make(map[uint32]work)}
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
func (t *Tally) Counts() (c Counts) {
	now := t.clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	today, first := dayOf(now), firstOf(now)
	for n := first; n <= today; n++ {
		if d := t.days[n]; d != nil {
			sum := d.sum()
			c.Month += int(sum.asked)
			c.Alone += int(sum.used)
		}
	}
	c.Alone = max(c.Alone, c.Month)
	if d := t.days[today]; d != nil {
		c.Day = int(d.sum().asked)
		for _, w := range d.by {
			if w.minute == minuteOf(now) {
				c.Minute += int(w.inMinute)
			}
		}
	}
	if since := t.began(now); since.After(midnight(first)) {
		c.Since = since
	}
	return c
}

// began is when the count began, under mu. The clock may have been set right since
// this process did: what has passed is true all the same.
func (t *Tally) began(now time.Time) time.Time {
	own := now.Add(-now.Sub(t.born))
	if t.since.IsZero() || own.Before(t.since) {
		return own
	}
	return t.since
}

// tidy forgets what no count needs any more, under mu: days of another month but for
// yesterday, of which news may still be on its way, and who asked on days whose next day
// is over, as everybody has heard of it by then.
func (t *Tally) tidy(now time.Time) {
	today := dayOf(now)
	for n, d := range t.days {
		switch {
		case n < min(firstOf(now), today-1), n > today:
			delete(t.days, n)
		case n < today-1 && len(d.by) > 0:
			d.least, d.by = d.sum(), make(map[uint32]work)
		}
	}
}

// sum is the count of a day: of its processes, unless more has been heard of.
func (d *day) sum() count {
	var all count
	for _, w := range d.by {
		all.asked = min(all.asked+w.asked, maxCount)
		all.used = min(all.used+w.used, maxCount)
	}
	return d.least.merge(all)
}

func (c count) merge(o count) count { return count{max(c.asked, o.asked), max(c.used, o.used)} }

// merge takes in what somebody says of a process.
func (w work) merge(o work) work {
	out := work{count: w.count.merge(o.count), minute: w.minute, inMinute: w.inMinute}
	switch cmp.Compare(o.minute, w.minute) {
	case 0:
		out.inMinute = max(w.inMinute, o.inMinute)
	case 1:
		out.minute, out.inMinute = o.minute, o.inMinute
	}
	return out
}

// bound leaves out the least busy processes where there are too many, and never self.
// What they have counted so far stays in the sum.
func (d *day) bound(self uint32) {
	if len(d.by) <= maxProcesses {
		return
	}
	d.least = d.sum()
	ids := slices.SortedFunc(maps.Keys(d.by), func(a, b uint32) int {
		return cmp.Or(cmp.Compare(d.by[b].asked, d.by[a].asked), cmp.Compare(d.by[b].used, d.by[a].used), cmp.Compare(a, b))
	})
	for _, id := range slices.Backward(ids) {
		if len(d.by) > maxProcesses && id != self {
			delete(d.by, id)
		}
	}
}

const secondsOfDay = 24 * 60 * 60

// dayOf numbers the days of UTC since 1970.
func dayOf(t time.Time) int { return int(t.Unix() / secondsOfDay) }

func firstOf(t time.Time) int { return dayOf(t) - t.UTC().Day() + 1 }

func midnight(day int) time.Time { return time.Unix(int64(day)*secondsOfDay, 0) }

func minuteOf(t time.Time) uint32 { return uint32(t.Unix() % secondsOfDay / 60) }
