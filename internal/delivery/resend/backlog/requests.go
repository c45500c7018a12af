package backlog

import (
	"cmp"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/util/seqs"
)

// Unknown stands for a server, a study or a job that is not known.
const Unknown = "unknown"

// Selection chooses entries of the backlog. An empty field matches everything.
type Selection struct {
	Server string // The name may be an alias, or that of a server that was removed.
	Study  string // Orthanc's id
	Job    string // It matches the instances whose last failure was in this job.
	State  State
	// AlsoFor names further servers, as the list shows them. Their entries of the Study match in any state.
	AlsoFor []string
	// Recorded, if it is not nil, narrows a drop at a sidecar to these entries. It has the time of the last failure
	// by the entry's ID, because a later failure may have added images that the record in Orthanc lacks.
	Recorded map[string]time.Time
	// Counted, if it is not nil, narrows Server and State to the entries that an operator has been asked about.
	Counted map[Fingerprint]bool
	// IsWithheld says that the caller has withheld the Study in Orthanc, so a drop takes all of it, even if it is only queued.
	IsWithheld bool
	// IsImplied says that a drop only follows from another one. It takes the queued images too, but does not withhold the Study.
	IsImplied bool
}

// DropOf says what the drop of a selected entry means, without its images. Only naming a waiting study withholds it. Other
// drops clear the list, or are due to a fault of some images, and must not keep a study's further images from the archive.
func (s Selection) DropOf(state State, hold Hold) droprecord.Drop {
	withholds := s.IsWithheld || s.Study != "" && state == StateWaiting && !s.IsImplied
	return droprecord.Drop{Withholds: withholds, IsGivenUp: hold.DropGivesUp() && !withholds}
}

// IncludesHeld reports whether a person has chosen held entries on purpose. Naming only a server
// is not enough, because scripts do that after each outage.
func (s Selection) IncludesHeld() bool { return s.Study != "" || s.Job != "" || s.State == StateHeld }

// MayOverrideRules reports whether a person has chosen both a study and its archive, which also overrides a drop.
// With several servers, naming only the study may be meant to hurry it to another archive. A selection with Counted
// comes from a button, which is pressed too easily.
func (s Selection) MayOverrideRules(servers int) bool {
	return s.Study != "" && s.Counted == nil && (s.Server != "" || servers == 1)
}

// Select returns the groups that match a selection except for its job, the oldest first.
func (b *Backlog) Select(selection Selection) (groups []*Group) {
	selectsUnknownServer := selection.Server == Unknown && !b.hasServerNamed(Unknown)
	for _, g := range b.groups {
		state, _ := b.stateOf(g)
		studyMatches := selection.Study == "" || selection.Study == cmp.Or(g.key.Study, Unknown)
		serverMatches := b.servers.IsNameOf(selection.Server, g.details.To) || selectsUnknownServer && g.details.To.Server == ""
		stateMatches := selection.State == "" || selection.State == state
		isAdded := slices.Contains(selection.AlsoFor, g.details.To.Server)
		isNamed := serverMatches && stateMatches && (selection.Counted == nil || selection.Counted[g.fingerprint()])
		if studyMatches && (isNamed || isAdded) {
			groups = append(groups, g)
		}
	}
	slices.SortFunc(groups, func(a, b *Group) int { return a.details.Since.Compare(b.details.Since) })
	return groups
}

// hasServerNamed reports whether a name is configured, or belongs to a server in the backlog.
func (b *Backlog) hasServerNamed(name string) bool {
	_, isConfigured := b.servers.Named(name)
	return isConfigured || seqs.Any(b.Groups(), func(g *Group) bool { return g.details.To.Server == name })
}

// Request has the selected instances of a group sent, unless they have been sent since the time of the request, and
// returns their number. It tells the ledger which instances the request waits for. Held instances become waiting
// ones of the server as it is configured now, unless isLeftHeld is true.
func (b *Backlog) Request(g *Group, selection Selection, at time.Time, ledger *progress.Ledger) (count int, isLeftHeld bool) {
	state, hold := b.stateOf(g)
	// The caller ends the pause of the archive instead, so that forwarding's limit of jobs holds.
	keepsSchedule := b.isQueued(g) && g.isUntried() && selection.Study+selection.Job == ""
	items := g.itemsOfJob(selection.Job)
	for _, it := range items {
		if isOnItsWay := keepsSchedule || !it.sending.isIdle(); isOnItsWay && !g.details.Since.After(at) {
			ledger.Await(g.StudyKey(), it.instance, at)
		}
	}
	items = slices.DeleteFunc(items, func(it *item) bool { return !b.awaitsRequest(it, selection, at) })
	to, isConfigured := b.servers.SuccessorOf(g.details.To)
	needsDecision := state == StateHeld && hold.NeedsDecision()
	isDecided := selection.IncludesHeld()
	wasDropped := g.WasDropped()
	if wasDropped { // The study may be withheld, so it must not be sent along with others.
		isDecided = selection.MayOverrideRules(b.servers.Count())
	}
	switch {
	case state == StateLost, len(items) == 0:
		return 0, false
	case !isConfigured, needsDecision && !isDecided:
		return 0, true
	case keepsSchedule:
		return len(items), false
	}
	items = b.move(items, to, NotHeld, g.details.Cause)
	for _, it := range items {
		ledger.Await(it.group.StudyKey(), it.instance, at)
		b.request(it, requestManual)
		it.sending.overridesDrop = it.sending.overridesDrop || wasDropped
	}
	if selection.Study != "" {
		b.prioritize(items[0].group)
		items[0].group.overridesRules = items[0].group.overridesRules || g.isLeftOut() && selection.MayOverrideRules(b.servers.Count())
	}
	return len(items), false
}

// awaitsRequest reports whether a request has yet to act on an item. Naming a study also speeds up the
// items that are already on their way.
func (b *Backlog) awaitsRequest(it *item, selection Selection, at time.Time) bool {
	if it.sentAt.After(at) || !it.wantedAt.Before(at) {
		return false
	}
	isOnItsWay := !it.sending.isIdle() && b.servers.Has(it.group.details.To)
	return b.isIdle(it) || isOnItsWay && selection.Study != ""
}

// RequestInstance has an instance sent for an operator, after Observe has found it to be progress.Idle.
func (b *Backlog) RequestInstance(hash, instance string) {
	b.request(b.findWaiting(hash, instance), requestManual)
}

// request has a waiting item sent as soon as possible.
func (b *Backlog) request(it *item, kind requestKind) {
	it.sending.request(kind)
	if !it.group.isRequested {
		it.group.isRequested = true
		b.requested = append(b.requested, it.group)
	}
}

// prioritize moves a requested group ahead of all others.
func (b *Backlog) prioritize(g *Group) {
	g.isUrgent = true
	b.requested = slices.Insert(slices.DeleteFunc(b.requested, func(other *Group) bool { return other == g }), 0, g)
}

// Observe says where an instance is for which an operator waits. InOrder is its place by the orders alone.
func (b *Backlog) Observe(hash, instance string, inOrder progress.Place) (seen progress.Observation) {
	switch it := b.findWaiting(hash, instance); {
	case it == nil && inOrder == progress.Absent && b.Has(hash, instance):
		seen.Place = progress.Stopped
	case it == nil:
		seen.Place = inOrder
	case it.sending.isIdle() && b.isAlsoCancelled(it):
		seen.Place = progress.Stopped
	case it.sending.isManual():
		seen.Place = progress.Requested
	case it.sending.batch != nil && b.hooks.IsPaused(it.sending.batch):
		seen.Place = progress.Stopped // Nothing says that a paused job will ever be resumed.
	case inOrder != progress.Absent:
		seen.Place = inOrder
	case it.group.isUntried(), !it.sending.isIdle():
		seen.Place = progress.Scheduled
	case b.servers.Has(it.group.details.To):
		seen.Place = progress.Idle
		seen.TriedAt = later(it.sentAt, it.group.retry.Attempts().LastAt)
	default:
		seen.Place = progress.Stopped
	}
	return seen
}

// Drop removes instances of a group at an operator's request, and the unknown jobs of that group.
func (b *Backlog) Drop(g *Group, instances []string) {
	g.details.UnknownJobs = 0
	for _, id := range instances {
		b.remove(g.items[id])
	}
	b.removeIfEmpty(g)
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
