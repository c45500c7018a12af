package backlog

import (
	"cmp"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// State says what will happen to unsent instances.
type State string

// The states that operators see.
const (
	StateWaiting State = "waiting" // They are sent by the next resend, automatic or requested.
	StateHeld    State = "held"    // A person has to resend or drop them.
	StateLost    State = "lost"    // They can no longer be sent. A person has to acknowledge that.
	// StateUnchecked occurs only in the proxy's list. Nothing is known to be unsent, but only a comparison can rule it out.
	StateUnchecked State = "unchecked"
)

// Status is a copy of what operators are told about a group.
type Status struct {
	State State
	Hold  Hold // It is empty unless the state is StateHeld.
	Cause cause.Cause
	Since time.Time // The first failure happened then, or a queued group was due.

	Instances   int
	UnknownJobs int // It counts the lost jobs whose instances are not known.
	Attempts    schedule.Attempts

	IsSending bool // A resend is requested or under way.
	IsQueued  bool // The group counts as part of the queue of Forward.
	IsAtFault bool // See schedule.Retry.IsAtFault.
	IsGap     bool // The group comes from RecordGap.
}

// Status describes a group.
func (b *Backlog) Status(g *Group) Status {
	state, hold := b.stateOf(g)
	return Status{
		State: state, Hold: hold, Cause: b.causeOf(g), Since: g.details.Since,
		Instances: len(g.items), UnknownJobs: g.details.UnknownJobs, Attempts: g.retry.Attempts(),
		IsSending: g.isBeingSent(), IsQueued: b.isQueued(g), IsAtFault: g.retry.IsAtFault(), IsGap: g.isGap(),
	}
}

// stateOf differs from the stored state if the group's destination is no longer configured, in which case
// the group is held.
func (b *Backlog) stateOf(g *Group) (State, Hold) {
	switch hold := g.key.Hold; {
	case hold == holdLost:
		return StateLost, NotHeld
	case g.isLeftOut():
		return StateHeld, HoldLeftOut
	case hold.NeedsDecision():
		return StateHeld, hold
	case !b.servers.Has(g.details.To):
		return StateHeld, b.holdOfUnconfigured(g)
	case hold == HoldRefused:
		return StateHeld, HoldRefused
	}
	return StateWaiting, NotHeld
}

func (b *Backlog) holdOfUnconfigured(g *Group) Hold {
	if _, nameExists := b.servers.Named(g.details.To.Server); nameExists {
		return HoldURLChanged
	}
	return HoldServerRemoved
}

// These precede the cause of a study whose destination is no longer configured.
const (
	CauseURLChanged    = "the server's Url has changed, so the study is not sent automatically; original failure: "
	CauseServerRemoved = "the server is no longer configured, so the study cannot be sent; original failure: "
)

// causeOf says why a group is listed.
func (b *Backlog) causeOf(g *Group) cause.Cause {
	switch cause := cmp.Or(g.details.Cause, upload.CauseUnconfirmed); {
	case g.IsLost(), b.servers.Has(g.details.To):
		return cause
	case b.holdOfUnconfigured(g) == HoldURLChanged:
		return cause.After(CauseURLChanged)
	default:
		return cause.After(CauseServerRemoved)
	}
}

func (b *Backlog) isQueued(g *Group) bool {
	return g.hasPlace() && g.key.Hold == NotHeld && b.servers.Forwards(g.key.Hash)
}

// VisitQueued describes each group of a destination that counts as part of the queue of Forward.
func (b *Backlog) VisitQueued(hash string, visit func(images int, arrivedAt, dueAt time.Time)) {
	for _, g := range b.groups {
		if g.key.Hash == hash && b.isQueued(g) {
			visit(len(g.items), g.details.Queued.ArrivedAt, g.details.Since)
		}
	}
}

// WaitsOnlyForArchive reports whether Forward is going to send a group, and nothing shows that the
// study itself is at fault. That includes the studies whose failures have revealed an outage.
func (b *Backlog) WaitsOnlyForArchive(g *Group) bool {
	if g.key.Hold != NotHeld || !b.servers.Forwards(g.key.Hash) {
		return false
	}
	isAtFault := g.retry.IsAtFault() || g.details.Cause.Is(cause.NoUpload)
	return b.isQueued(g) || b.scheduleOf(g).IsDown() || !isAtFault
}

// UnsentJobs returns the ids of the failed jobs that a Selection can name for a resend.
func (b *Backlog) UnsentJobs() map[string]bool {
	jobs := map[string]bool{}
	for _, g := range b.groups {
		for _, it := range g.items {
			if it.details.Job != "" && !g.IsLost() && b.isIdle(it) {
				jobs[it.details.Job] = true
			}
		}
	}
	return jobs
}
