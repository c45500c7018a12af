// Package doctor looks at everything that a transfer needs, and says of each thing what
// was seen and, where that is not right, how to fix it.
//
// A check is data: who makes them knows servers and backends, and this package does not.
// What every network and every machine has, it looks at itself: see Way, Disk and Files.
package doctor

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// State is what a thing is like.
type State string

// The states of a thing.
const (
	Right State = "right"
	Note  State = "note" // works, or could not be looked at
	Wrong State = "wrong"
)

// Finding is what was seen of one thing. It holds no secret.
type Finding struct {
	Name  string `json:"name"`
	State State  `json:"state"`
	Seen  string `json:"seen"`
	Do    string `json:"do,omitempty"` // the mend, where there is something to do
}

// Check looks at one thing, or at several that depend on each other.
type Check struct {
	Group string // the heading under which its findings stand
	Name  string // of what it looks at
	Run   func(ctx context.Context) []Finding
}

// Group is what was found under one heading.
type Group struct {
	Name     string    `json:"name"`
	Findings []Finding `json:"findings"`
}

// Report is the doctor's answer.
type Report struct {
	Right  bool      `json:"right"` // nothing is wrong
	Time   time.Time `json:"time"`
	Groups []Group   `json:"groups"`
}

const (
	// checkTime is what a check has: a token and the archive's answer take up to 10 s each,
	// and an operator waits for the whole, 15 s at most.
	checkTime = 13 * time.Second
	// lateTime is for checks that heed no context, as a file system that hangs.
	lateTime = checkTime + time.Second
	// keepTime is how long an answer is good: each costs traffic to providers and archives,
	// and who mends something asks again soon.
	keepTime = 5 * time.Second
)

// ErrClosed says that the doctor has gone.
var ErrClosed = errors.New("this instance is stopping")

// Doctor carries out checks, one run at a time.
type Doctor struct {
	log    *slog.Logger
	checks func() []Check
	life   *taskgroup.Group

	mu   sync.Mutex
	last *run
}

// run is one time of carrying out all checks.
type run struct {
	over   chan struct{} // closed when report is there
	report Report
}

// New returns a doctor. Each run asks for the checks anew.
func New(log *slog.Logger, checks func() []Check) *Doctor {
	return &Doctor{log: log, checks: checks, life: taskgroup.New(log)}
}

// Close ends a run that is under way, and waits no longer than ctx allows.
func (d *Doctor) Close(ctx context.Context) error { return d.life.Close(ctx) }

// Examine returns what is right and what is wrong, within 15 s. Who asks while a run is
// under way gets the answer of that one, and so does who asks within keepTime of its end.
func (d *Doctor) Examine(ctx context.Context) (Report, error) {
	r := d.current()
	select {
	case <-r.over:
		return r.report, nil
	case <-ctx.Done():
		return Report{}, context.Cause(ctx)
	case <-d.life.Context().Done():
		return Report{}, ErrClosed
	}
}

// current returns the run to wait for, and begins one if need be. Once the doctor has gone,
// that one never ends.
func (d *Doctor) current() *run {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.last == nil || d.last.isOld() {
		r := &run{over: make(chan struct{})}
		d.life.Go("doctor", func(ctx context.Context) {
			defer close(r.over)
			r.report = d.Now(ctx)
		})
		d.last = r
	}
	return d.last
}

func (r *run) isOld() bool {
	select {
	case <-r.over:
		return time.Since(r.report.Time) >= keepTime
	default:
		return false
	}
}

// Now carries out all checks at once, whatever was answered a moment ago.
func (d *Doctor) Now(ctx context.Context) (report Report) {
	checks := d.checks()
	late, giveUp := context.WithTimeout(ctx, lateTime)
	defer giveUp()
	found := make([]chan []Finding, len(checks))
	for i, c := range checks {
		found[i] = make(chan []Finding, 1) // nobody may be left to take it
		d.life.Go("check "+c.Group+", "+c.Name, func(ctx context.Context) { found[i] <- c.look(ctx, d.log) })
	}
	report.Right = true
	for i, c := range checks {
		report.add(c.Group, c.await(late, found[i]))
	}
	report.Time = time.Now()
	return report
}

// look runs a check in its time. One that panics has found nothing.
func (c Check) look(ctx context.Context, log *slog.Logger) (found []Finding) {
	ctx, cancel := context.WithTimeout(ctx, checkTime)
	defer cancel()
	found = []Finding{{c.Name, Note, "could not be looked at: an internal error", "report it with what the log has of it"}}
	defer taskgroup.Recover(log, "check "+c.Name)
	return c.Run(ctx)
}

// await returns what a check finds, until it is late.
func (c Check) await(late context.Context, found <-chan []Finding) []Finding {
	select {
	case f := <-found:
		return f
	case <-late.Done():
	}
	select {
	case f := <-found: // in time, while another one was waited for
		return f
	default:
		return []Finding{{c.Name, Wrong, "no answer within " + lateTime.String(), "look for a file system or a host that hangs"}}
	}
}

// add puts findings under their heading. Headings stand in the order of the checks.
func (r *Report) add(group string, found []Finding) {
	r.Right = r.Right && !slices.ContainsFunc(found, func(f Finding) bool { return f.State == Wrong })
	for i := range r.Groups {
		if r.Groups[i].Name == group {
			r.Groups[i].Findings = append(r.Groups[i].Findings, found...)
			return
		}
	}
	if len(found) > 0 {
		r.Groups = append(r.Groups, Group{group, found})
	}
}
