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
	StateOK     State = "right"
	StateNote   State = "note" // works, or could not be looked at
	StateFailed State = "wrong"
)

// Finding is what was seen of one thing. It holds no secret.
type Finding struct {
	Name     string `json:"name"`
	State    State  `json:"state"`
	Observed string `json:"seen"`
	Fix      string `json:"do,omitempty"` // the mend, where there is something to do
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
	// checkTimeout is what a check has: a token and the archive's answer take up to 10 s each,
	// and an operator waits for the whole, 15 s at most.
	checkTimeout = 13 * time.Second
	// hardTimeout is for checks that heed no context, as a file system that hangs.
	hardTimeout = checkTimeout + time.Second
	// reportTTL is how long an answer is good: each costs traffic to providers and archives,
	// and who mends something asks again soon.
	reportTTL = 5 * time.Second
)

// ErrClosed says that the doctor has gone.
var ErrClosed = errors.New("this instance is stopping")

// Doctor carries out checks, one run at a time.
type Doctor struct {
	log    *slog.Logger
	checks func() []Check
	tasks  *taskgroup.Group

	mu      sync.Mutex
	lastRun *checkRun
}

// checkRun is one time of carrying out all checks.
type checkRun struct {
	done   chan struct{} // closed when report is there
	report Report
}

// New returns a doctor. Each run asks for the checks anew.
func New(log *slog.Logger, checks func() []Check) *Doctor {
	return &Doctor{log: log, checks: checks, tasks: taskgroup.New(log)}
}

// Close ends a run that is under way, and waits no longer than ctx allows.
func (d *Doctor) Close(ctx context.Context) error { return d.tasks.Close(ctx) }

// Diagnose returns what is right and what is wrong, within 15 s. Who asks while a run is
// under way gets the answer of that one, and so does who asks within reportTTL of its end.
func (d *Doctor) Diagnose(ctx context.Context) (Report, error) {
	r := d.currentRun()
	select {
	case <-r.done:
		return r.report, nil
	case <-ctx.Done():
		return Report{}, context.Cause(ctx)
	case <-d.tasks.Context().Done():
		return Report{}, ErrClosed
	}
}

// currentRun returns the run to wait for, and begins one if need be. Once the doctor has gone,
// that one never ends.
func (d *Doctor) currentRun() *checkRun {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lastRun == nil || d.lastRun.isStale() {
		r := &checkRun{done: make(chan struct{})}
		d.tasks.Go("doctor", func(ctx context.Context) {
			defer close(r.done)
			r.report = d.RunChecks(ctx)
		})
		d.lastRun = r
	}
	return d.lastRun
}

func (r *checkRun) isStale() bool {
	select {
	case <-r.done:
		return time.Since(r.report.Time) >= reportTTL
	default:
		return false
	}
}

// RunChecks carries out all checks at once, whatever was answered a moment ago.
func (d *Doctor) RunChecks(ctx context.Context) (report Report) {
	checks := d.checks()
	deadline, cancel := context.WithTimeout(ctx, hardTimeout)
	defer cancel()
	results := make([]chan []Finding, len(checks))
	for i, c := range checks {
		results[i] = make(chan []Finding, 1) // nobody may be left to take it
		d.tasks.Go("check "+c.Group+", "+c.Name, func(ctx context.Context) { results[i] <- c.runWithTimeout(ctx, d.log) })
	}
	report.Right = true
	for i, c := range checks {
		report.addFindings(c.Group, c.awaitFindings(deadline, results[i]))
	}
	report.Time = time.Now()
	return report
}

// runWithTimeout runs a check in its time. One that panics has found nothing.
func (c Check) runWithTimeout(ctx context.Context, log *slog.Logger) (findings []Finding) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	findings = []Finding{{c.Name, StateNote, "could not be looked at: an internal error", "report it with what the log has of it"}}
	defer taskgroup.Recover(log, "check "+c.Name)
	return c.Run(ctx)
}

// awaitFindings returns what a check finds, until it is late.
func (c Check) awaitFindings(deadline context.Context, result <-chan []Finding) []Finding {
	select {
	case f := <-result:
		return f
	case <-deadline.Done():
	}
	select {
	case f := <-result: // in time, while another one was waited for
		return f
	default:
		return []Finding{{c.Name, StateFailed, "no answer within " + hardTimeout.String(), "look for a file system or a host that hangs"}}
	}
}

// addFindings puts findings under their heading. Headings stand in the order of the checks.
func (r *Report) addFindings(group string, findings []Finding) {
	r.Right = r.Right && !slices.ContainsFunc(findings, func(f Finding) bool { return f.State == StateFailed })
	for i := range r.Groups {
		if r.Groups[i].Name == group {
			r.Groups[i].Findings = append(r.Groups[i].Findings, findings...)
			return
		}
	}
	if len(findings) > 0 {
		r.Groups = append(r.Groups, Group{group, findings})
	}
}
