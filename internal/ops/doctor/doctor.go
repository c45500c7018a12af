// Package doctor runs diagnostic checks on everything that a transfer needs. Each check reports
// what it observed and, if it failed, how to fix the problem.
//
// The package knows nothing about servers or backends; the caller supplies those checks. It
// provides the generic checks of the network and the machine: see [Target], [DiskChecks] and
// [OpenFileChecks].
package doctor

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/taskgroup"
)

// State is the outcome of a finding.
type State string

// The states of a finding.
const (
	StateOK     State = "right"
	StateNote   State = "note" // works with a caveat, or could not be checked
	StateFailed State = "wrong"
)

// Finding is one result of a check. It never contains a secret.
type Finding struct {
	Name     string `json:"name"`
	State    State  `json:"state"`
	Observed string `json:"seen"`
	Fix      string `json:"do,omitempty"` // what the operator should do, if anything

	// Commands lists the commands in Fix that have to be sent to this instance, and so accept its address.
	Commands []hint.Command `json:"commands,omitempty"`
	// Steps holds the parts of Fix, unless that is plain advice.
	Steps *hint.Steps `json:"steps,omitempty"`
	// Cause is Observed without the details that differ between instances, if it has any.
	Cause string `json:"cause,omitempty"`
	// IfRunning replaces Observed if a peer that it calls offline turns out to be running.
	IfRunning string `json:"if_running,omitempty"`
	// Server names the server whose settings differ, in a FindingOtherSettings.
	Server string `json:"server,omitempty"`
	// CausedBy names the failed finding of the same group that explains this one.
	CausedBy string `json:"caused_by,omitempty"`
	// NeedsAttention marks a note about studies of this instance that have failed or are delayed.
	NeedsAttention bool `json:"needs_attention,omitempty"`
	// IsOff marks a finding that passes only because the feature is turned off.
	IsOff bool `json:"off,omitempty"`
	// Brief states a note in one line, which a summary shows even if it has no room for the other notes.
	Brief string `json:"brief,omitempty"`
	// IsMinor marks a note whose Fix is not needed at present, so that a summary shows only Brief.
	IsMinor bool `json:"minor,omitempty"`
	// Peers lists the other instances that the finding is about.
	Peers []Peer `json:"peers,omitempty"`

	// Subject identifies a problem that the status has too, so that a report names it once.
	Subject string `json:"-"`

	tlsFix string // what to do about a failed TLS handshake, which later findings need not repeat
}

// WithFix returns the finding with the given advice.
func (f Finding) WithFix(r hint.Remedy) Finding {
	f.Fix = r.Advice
	f.Commands = r.Mentions
	return f
}

// WithSteps is like WithFix, and also keeps the parts of the advice.
func (f Finding) WithSteps(s hint.Steps) Finding {
	if len(s.Commands) > 0 || s.ListCommand != nil || s.NoAction {
		f.Steps = &s
	}
	return f.WithFix(s.InOneLine())
}

// Peer identifies another instance, so that a reader of several reports can tell that they mean the same one.
type Peer struct {
	Name      string `json:"name"`
	ID        string `json:"id,omitempty"`         // It is empty unless the instance is a member now.
	Address   string `json:"address,omitempty"`    // its gossip address, if that is known
	Attention string `json:"attention,omitempty"`  // the problems that a member reports, or that the instance is offline
	IfRunning string `json:"if_running,omitempty"` // replaces Attention, as in Finding

	hasResponded bool // it has left the fleet, but is running
}

// Check tests one thing, or several things that depend on each other.
type Check struct {
	Group string // heading under which the findings are reported
	Name  string // names the finding if Run panics or times out
	Run   func(ctx context.Context) []Finding
}

// Group holds the findings under one heading.
type Group struct {
	Name     string    `json:"name"`
	Findings []Finding `json:"findings"`
}

// Report is the result of running all checks.
type Report struct {
	OK     bool      `json:"right"` // true if no finding has failed
	Time   time.Time `json:"time"`
	Groups []Group   `json:"groups"`
	// IsCached says that the checks had ended before they were asked for.
	IsCached bool `json:"cached,omitempty"`

	// SharedTokens lets a caller compare instances that use Redis. It is not set by package doctor.
	SharedTokens []SharedToken `json:"shared_tokens,omitempty"`
}

// SharedToken identifies the token that an instance finds in Redis for a server. Both identifiers are
// hashes under a key that is derived from the credential, so they do not help to guess the token.
type SharedToken struct {
	Server    string `json:"server"`
	KeyPrefix string `json:"key_prefix"` // equal on instances that have the same credential
	TokenID   string `json:"token_id"`
}

// GroupSharing is the heading of the findings about token sharing.
const GroupSharing = "sharing"

// FindingNotShared is the name of a note in GroupSharing that says that a token is not shared.
const FindingNotShared = "tokens"

// FindingOtherSettings is the name of a finding in GroupSharing about members that lack a server's cache key.
const FindingOtherSettings = "configuration"

// GroupFleet is the heading of the findings about the studies of other instances.
const GroupFleet = "other instances"

// FindingLastUpload is the name of a note that says that the last upload to a server has failed.
const FindingLastUpload = "last upload"

// FindingAttention is the name of a note in GroupFleet that says that an instance has a problem.
const FindingAttention = "attention"

// FindingTooOld is the name of a note in GroupFleet that says that an instance is too old to work with this one.
const FindingTooOld = "too old"

// FindingForwardDiffers is the name of a note that says that only some instances have Forward.
const FindingForwardDiffers = "forward differs"

const (
	// checkTimeout is the time limit of one check. The token request and the archive's response can
	// take up to 10 s each, but an operator should wait at most 15 s for the whole report.
	checkTimeout = 13 * time.Second
	// hardTimeout is when a run stops waiting for checks that ignore their context, for example
	// because a file system hangs.
	hardTimeout = checkTimeout + time.Second
	// reportTTL is how long a report is reused. Every run causes traffic to providers and archives,
	// but an operator who has fixed something soon runs the doctor again.
	reportTTL = 5 * time.Second
)

// ErrClosed is returned by Diagnose after the Doctor has been closed.
var ErrClosed = errors.New("this instance is stopping")

// Doctor runs checks. Concurrent callers of Diagnose share one run.
type Doctor struct {
	log    *slog.Logger
	checks func() []Check
	tasks  *taskgroup.Group

	mu      sync.Mutex
	lastRun *checkRun
}

// checkRun is one execution of all checks.
type checkRun struct {
	done   chan struct{} // closed once report is set
	report Report
}

// New returns a Doctor that calls checks at the start of every run to get the current list.
func New(log *slog.Logger, checks func() []Check) *Doctor {
	return &Doctor{log: log, checks: checks, tasks: taskgroup.New(log)}
}

// Close cancels a run in progress and waits for it until ctx is done.
func (d *Doctor) Close(ctx context.Context) error { return d.tasks.Close(ctx) }

// Diagnose returns a report within 15 s. If a run is in progress, or finished less than reportTTL
// ago, Diagnose returns the report of that run.
func (d *Doctor) Diagnose(ctx context.Context) (Report, error) {
	askedAt := time.Now()
	r := d.currentRun()
	select {
	case <-r.done:
		report := r.report
		report.IsCached = report.Time.Before(askedAt)
		return report, nil
	case <-ctx.Done():
		return Report{}, context.Cause(ctx)
	case <-d.tasks.Context().Done():
		return Report{}, ErrClosed
	}
}

// ForgetReport makes the next Diagnose start a new run. Callers that already wait for a run still
// get its report.
func (d *Doctor) ForgetReport() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastRun = nil
}

// currentRun returns the run to wait for, and starts a new run if the last one is stale. After
// Close, a new run never finishes.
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

// RunChecks runs all checks concurrently. Unlike Diagnose, it never reuses a recent report.
func (d *Doctor) RunChecks(ctx context.Context) (report Report) {
	checks := d.checks()
	deadline, cancel := context.WithTimeout(ctx, hardTimeout)
	defer cancel()
	results := make([]chan []Finding, len(checks))
	for i, c := range checks {
		results[i] = make(chan []Finding, 1) // buffered, because the receiver may have given up
		d.tasks.Go("check "+c.Group+", "+c.Name, func(ctx context.Context) { results[i] <- c.runWithTimeout(ctx, d.log) })
	}
	report.OK = true
	for i, c := range checks {
		report.AddFindings(c.Group, c.awaitFindings(deadline, results[i]))
	}
	for _, g := range report.Groups {
		linkConsequences(g.Findings)
	}
	report.rewordRespondingPeers()
	report.Time = time.Now()
	return report
}

// connectionOf names the check of the connection without which a finding has to fail. The table is read-only.
var connectionOf = map[string]string{"token": "provider connection", "archive": "archive connection"}

// linkConsequences sets CausedBy on the findings that fail because an earlier one does. It also shortens
// their advice if the finding about a certificate already gives it.
func linkConsequences(findings []Finding) {
	for i, f := range findings {
		for _, earlier := range findings[:i] {
			if f.State != StateFailed || earlier.State != StateFailed {
				continue
			}
			if earlier.Name == connectionOf[f.Name] {
				findings[i].CausedBy = earlier.Name
			}
			if f.Fix != "" && f.Fix == earlier.tlsFix {
				findings[i].CausedBy = earlier.Name
				findings[i].Fix = "see \"" + earlier.Name + "\" above"
			}
		}
	}
}

// runWithTimeout runs the check within checkTimeout. A panic is reported as a note.
func (c Check) runWithTimeout(ctx context.Context, log *slog.Logger) (findings []Finding) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	findings = []Finding{{Name: c.Name, State: StateNote, Observed: "not checked because of an internal error", Fix: "report this as a bug, and include the error from the log"}}
	defer taskgroup.Recover(log, "check "+c.Name)
	return c.Run(ctx)
}

// awaitFindings waits for the check's result. If deadline is done first, it returns a failed
// finding.
func (c Check) awaitFindings(deadline context.Context, result <-chan []Finding) []Finding {
	select {
	case f := <-result:
		return f
	case <-deadline.Done():
	}
	select {
	case f := <-result: // arrived in time, while the run was waiting for another check
		return f
	default:
		return []Finding{{Name: c.Name, State: StateFailed, Observed: "the check did not finish within " + hardTimeout.String(), Fix: "check for a network mount or a remote host that does not respond"}}
	}
}

// AddFindings appends findings to their group. Groups keep the order of the checks.
func (r *Report) AddFindings(group string, findings []Finding) {
	r.OK = r.OK && !slices.ContainsFunc(findings, func(f Finding) bool { return f.State == StateFailed })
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
