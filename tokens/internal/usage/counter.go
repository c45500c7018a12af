// Package usage counts the token requests of a fleet, whose processes share no memory and may be
// unable to reach each other for a while.
//
// A Counter is a grow-only distributed counter. Each process counts its own requests per day, and
// sends its peers all the counts that it knows. Two counts for the same process and day are merged
// by taking the greater one, so duplicates, order and route do not matter, and the two sides of a
// network partition add up when they meet again. Days are UTC days by each process's own clock.
//
// Counts are kept in memory only. A Counter records when counting began.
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
	// maxProcesses limits how many processes are tracked per day. Beyond it, the least busy
	// processes are left out of later counts.
	maxProcesses = 64
	// maxCount limits a day's count, per process and in total. It allows 24 requests per second.
	maxCount = 1<<21 - 1
	// maxInMinute limits the count of one process in one minute.
	maxInMinute = 1<<7 - 1
)

// Counter holds the counts of this process and those received from its peers. It is safe for
// concurrent use.
type Counter struct {
	clock     func() time.Time
	createdAt time.Time
	processID uint32 // random; among 64 processes, two collide once in two million days

	mu         sync.Mutex
	peersSince time.Time // the earliest start of counting that a peer has reported
	days       map[int]*dayCounts
}

// dayCounts holds the counts of one day.
type dayCounts struct {
	lowerBound requestCounts            // the total is at least this, including processes that are no longer listed
	byProcess  map[uint32]processCounts // by process ID; kept until the end of the following day
}

// requestCounts holds the number of token requests made, and the number of tokens used, which is
// how many requests would have been made without sharing. Both only grow.
type requestCounts struct{ requested, used uint32 }

// processCounts holds the counts of one process on one day.
type processCounts struct {
	requestCounts
	minute   uint32 // the last minute of the day with a request
	inMinute uint32
}

// New returns an empty Counter that reads the time from clock.
func New(clock func() time.Time) *Counter {
	return &Counter{clock: clock, createdAt: clock(), processID: rand.Uint32(), days: make(map[int]*dayCounts)}
}

// AddRequest counts a token request of this process.
func (co *Counter) AddRequest() {
	co.updateOwnCounts(func(counts *processCounts, minute uint32) {
		counts.requested = min(counts.requested+1, maxCount)
		if minute > counts.minute {
			counts.minute, counts.inMinute = minute, 0
		}
		counts.inMinute = min(counts.inMinute+1, maxInMinute)
	})
}

// AddTokenUsed counts a token that this process used, and would have had to request itself without
// sharing.
func (co *Counter) AddTokenUsed() {
	co.updateOwnCounts(func(counts *processCounts, _ uint32) { counts.used = min(counts.used+1, maxCount) })
}

func (co *Counter) updateOwnCounts(update func(counts *processCounts, minute uint32)) {
	now := co.clock()
	co.mu.Lock()
	defer co.mu.Unlock()
	co.pruneLocked(now)
	d := co.ensureDay(dayOf(now))
	counts := d.byProcess[co.processID]
	update(&counts, minuteOfDay(now))
	d.byProcess[co.processID] = counts
	d.limitProcesses(co.processID)
}

func (co *Counter) ensureDay(n int) *dayCounts {
	d := co.days[n]
	if d == nil {
		d = &dayCounts{byProcess: make(map[uint32]processCounts)}
		co.days[n] = d
	}
	return d
}

// Counts is the number of token requests that a fleet has made, as far as this process knows.
type Counts struct {
	Minute, Day, Month int // requests in the current UTC minute, day and month
	// Alone is a lower bound of what Month would be if the processes did not share tokens.
	Alone int
	// Since is when counting began, if that was during this month. Otherwise it is the zero Time.
	Since time.Time
}

// Counts returns the current totals.
func (co *Counter) Counts() (c Counts) {
	now := co.clock()
	co.mu.Lock()
	defer co.mu.Unlock()
	today, first := dayOf(now), firstDayOfMonth(now)
	for n := first; n <= today; n++ {
		if d := co.days[n]; d != nil {
			sum := d.sum()
			c.Month += int(sum.requested)
			c.Alone += int(sum.used)
		}
	}
	c.Alone = max(c.Alone, c.Month)
	if d := co.days[today]; d != nil {
		c.Day = int(d.sum().requested)
		for _, counts := range d.byProcess {
			if counts.minute == minuteOfDay(now) {
				c.Minute += int(counts.inMinute)
			}
		}
	}
	if since := co.countingSinceLocked(now); since.After(startOfDay(first)) {
		c.Since = since
	}
	return c
}

// countingSinceLocked returns when this process or any peer began counting. The start of this
// process is computed from the elapsed time, which stays correct if the wall clock has been set
// since. The caller holds co.mu.
func (co *Counter) countingSinceLocked(now time.Time) time.Time {
	own := now.Add(-now.Sub(co.createdAt))
	if co.peersSince.IsZero() || own.Before(co.peersSince) {
		return own
	}
	return co.peersSince
}

// pruneLocked drops data that is no longer needed. It deletes future days and the days of earlier
// months, except yesterday, for which counts may still arrive. For days before yesterday it keeps
// only the total, because all peers have received the counts by then. The caller holds co.mu.
func (co *Counter) pruneLocked(now time.Time) {
	today := dayOf(now)
	for n, d := range co.days {
		switch {
		case n < min(firstDayOfMonth(now), today-1), n > today:
			delete(co.days, n)
		case n < today-1 && len(d.byProcess) > 0:
			d.lowerBound, d.byProcess = d.sum(), make(map[uint32]processCounts)
		}
	}
}

// sum returns the day's total: the sum over its processes, or the lower bound if that is greater.
func (d *dayCounts) sum() requestCounts {
	var all requestCounts
	for _, counts := range d.byProcess {
		all.requested = min(all.requested+counts.requested, maxCount)
		all.used = min(all.used+counts.used, maxCount)
	}
	return d.lowerBound.merge(all)
}

func (c requestCounts) merge(o requestCounts) requestCounts {
	return requestCounts{max(c.requested, o.requested), max(c.used, o.used)}
}

// merge combines two reports about the same process.
func (c processCounts) merge(o processCounts) processCounts {
	out := processCounts{requestCounts: c.requestCounts.merge(o.requestCounts), minute: c.minute, inMinute: c.inMinute}
	switch cmp.Compare(o.minute, c.minute) {
	case 0:
		out.inMinute = max(c.inMinute, o.inMinute)
	case 1:
		out.minute, out.inMinute = o.minute, o.inMinute
	}
	return out
}

// limitProcesses drops the least busy processes, but never self, until at most maxProcesses remain.
// Their counts so far stay in the total.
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

// dayOf returns the number of UTC days between 1970 and t.
func dayOf(t time.Time) int { return int(t.Unix() / secondsPerDay) }

func firstDayOfMonth(t time.Time) int { return dayOf(t) - t.UTC().Day() + 1 }

func startOfDay(day int) time.Time { return time.Unix(int64(day)*secondsPerDay, 0) }

func minuteOfDay(t time.Time) uint32 { return uint32(t.Unix() % secondsPerDay / 60) }
