package resend

import (
	"cmp"
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
)

// Entry describes the unsent instances of one study that have the same server and state. It holds
// no patient data.
type Entry struct {
	// Server is empty if it is not known.
	Server string
	// Study is Orthanc's id. It is empty for lost instances whose study is not known.
	Study string
	State State
	Hold  Hold // It is empty unless the state is StateHeld.

	Instances []string // Orthanc's ids, sorted
	// Unnamed counts the instances of an entry of the proxy's list, which does not know their ids.
	Unnamed int
	// UnknownJobs counts the lost jobs whose instances are not known.
	UnknownJobs int
	// PartialUploads counts the failures behind an unchecked entry without a study.
	PartialUploads int

	Since    time.Time // The first failure happened at this time.
	Cause    cause.Cause
	Attempts int // The number of resend jobs that have failed.
	// NextAttemptAt is the earliest time of the next attempt. It is zero if none is planned.
	NextAttemptAt time.Time
	Sending       bool // A resend is requested or under way.

	// IsQueued is true if the study waits only for the archive of a server with Forward.
	IsQueued bool
	// IsGap is true for an entry that stands for unknown studies, and whose UnknownJobs are no jobs.
	IsGap bool
	// WasDropped is true if the study is held again after a drop. Only a resend that names the study sends it.
	WasDropped bool
	// HasSharedUID is true if the archive may have kept other images with the same UIDs.
	HasSharedUID bool
	// Label is the label that the study has in Orthanc, or "" if it has none.
	Label string
	// ID is set only in the proxy's list. IsIncomplete says there that more images of the study may be unsent.
	ID           string
	IsIncomplete bool
	// StudyUID is the hash of the study's UID, if Orthanc may know a study of that list under another id.
	StudyUID uint64
}

// Fingerprint returns the key of the entry in Selection.Counted.
func (e Entry) Fingerprint() Fingerprint {
	return backlog.FingerprintOf(e.Server, e.Study, e.Since, e.UnknownJobs+e.PartialUploads+len(e.Instances))
}

// Counts summarizes entries. A study counts once per state.
type Counts struct {
	Studies, Instances int
	OldestAt           time.Time // It is the earliest Since, or zero if there are no studies.
	// UnknownStudies is the part of Studies that stands for entries without a study. Each of those
	// may cover any number of studies.
	UnknownStudies int
	// IsPartial says that more images may be unsent, because an upload was only partly read.
	IsPartial bool
}

// ServerSummary summarizes the backlog of one server.
type ServerSummary struct {
	Waiting, Held, Lost, Unchecked Counts
	// UncheckedCause is the cause of the unchecked entry without a study, if there is one.
	UncheckedCause cause.Cause
	// GapCause is the cause of the lost entry that has IsGap set, or "" if there is none.
	GapCause cause.Cause
	// HeldCause is the cause of the oldest held entry.
	HeldCause cause.Cause
	// HeldByRules counts the part of Held that the server's rules have left out.
	HeldByRules int
	// HasFormerQueue says that the counts are incomplete, because the server has lost its Forward, and some of the
	// images that were queued then are neither delivered nor listed yet. It is not set in Summary.Total.
	HasFormerQueue bool
	// UnfinishedJobs includes the unidentified jobs for each configured server, and once in Summary.Total.
	UnfinishedJobs JobCounts

	// The following fields are set only for a configured server, and not in Summary.Total.

	IsAutomatic bool // Waiting studies are sent without a request, except for those of ByCommand.
	ByCommand   int  // It counts the studies of Waiting that are in the proxy's list.
	// Unlisted counts the due studies of Forward that wait for their turn, and are not in Waiting. The images
	// are all that are not listed. OldestAt is when the first study was due.
	Unlisted Counts
	// Failed counts the part of Waiting that has failed for a reason other than a known outage.
	Failed Counts
	// Stuck counts the part of Failed that fails again although other studies arrive. StuckCause is the
	// cause of the oldest.
	Stuck      Counts
	StuckCause cause.Cause
	// RetryCause says why the latest resend of a study that is in Failed, but not in Stuck, has failed at
	// RetriedAt. It is empty if none has.
	RetryCause cause.Cause
	RetriedAt  time.Time
	// Sending counts the part of Waiting whose resend is requested or under way.
	Sending Counts
	// NextAttemptAt is the time of the next automatic attempt, if studies wait and nothing is sent before then.
	NextAttemptAt time.Time
	// IsListFull is true if the archive is down, and Unlisted stays unlisted because of the list's bound.
	IsListFull bool
	// Outage is nil unless the latest uploads have failed in a way that would have hit any study.
	Outage *Outage
	// SilentSince is zero unless an upload has had no response for a minute, no other makes progress, and studies wait.
	SilentSince time.Time
	// PausedJobs counts the engine's own jobs that a user has paused.
	PausedJobs int
	// IsNotShrinking is true if the queue of Forward is as long as five minutes ago, although uploads work.
	IsNotShrinking bool
}

// Summary is the state of the backlog for gauges and the status.
type Summary struct {
	// Servers has an element for each configured server, and for each other name in the backlog.
	// The name "" stands for unknown servers.
	Servers map[string]ServerSummary
	Total   ServerSummary
	// Unsent counts the transfers that did not arrive and can be sent again, one per study and
	// configured server. It includes held studies, unless they were probably cancelled.
	Unsent int
	// Gaps is the part of Total.Lost.UnknownStudies that stands for entries with IsGap.
	Gaps int
	// JobsBeingRead counts the failed jobs whose instances are not in the backlog yet. While it is
	// not zero, an empty backlog does not mean that nothing is unsent.
	JobsBeingRead int
	// UnrecordedDrops counts the dropped studies that are no longer listed, and whose metadata does not say so yet.
	UnrecordedDrops int
	// Fault is nil unless a part of the engine keeps failing. The counts may then be out of date.
	Fault *Fault
	// IsLoaded is false until the stored backlog has been read after a start.
	IsLoaded bool
	// IsLoading says that the only Fault is that this reading has not ended.
	IsLoading bool
}

// refreshTimeout bounds how long a request of an operator waits for the labels to be read.
const refreshTimeout = time.Second

// List returns the backlog, the oldest entry first. It first looks for changes that other Orthancs
// on the database have made, for at most a second.
func (e *Engine) List(ctx context.Context) []Entry {
	e.awaitRefresh(ctx)
	e.rt.Lock()
	defer e.rt.Unlock()
	entries := make([]Entry, 0, e.backlog.GroupCount())
	for g := range e.backlog.Groups() {
		entries = append(entries, e.entryOfLocked(g))
	}
	slices.SortFunc(entries, func(a, b Entry) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Server, b.Server), cmp.Compare(a.Study, b.Study), cmp.Compare(a.Hold, b.Hold))
	})
	return entries
}

// awaitRefresh brings the backlog up to date, as far as that is possible within refreshTimeout.
func (e *Engine) awaitRefresh(ctx context.Context) {
	e.labels.RequestRefresh()
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if e.rt.Capabilities().TracksFailedJobs {
		e.rt.RunUntil(ctx, "read running jobs", e.tracker.PollRunningJobs)
	}
	e.worker.AwaitRounds(ctx, refreshTimeout, func() bool {
		return !e.sender.isCatchingUpLocked() && len(e.jobs.BeingReadLocked()) == 0 && e.areQueuesKnownLocked()
	})
}

func (e *Engine) entryOfLocked(g *backlog.Group) Entry {
	status := e.backlog.Status(g)
	entry := Entry{
		Server: g.To().Server, Study: g.Key().Study, State: status.State, Hold: status.Hold,
		Instances: slices.Sorted(slices.Values(g.Instances(""))), UnknownJobs: status.UnknownJobs,
		Since: status.Since, Cause: status.Cause, Attempts: status.Attempts.Count,
		Sending: status.IsSending, IsQueued: status.IsQueued, IsGap: status.IsGap, WasDropped: g.WasDropped(),
		HasSharedUID: g.HasSharedUID(),
	}
	if e.rt.CapabilitiesLocked().Labels && !g.IsLost() {
		entry.Label = g.Key().Label()
	}
	if entry.State == StateWaiting && e.servers.IsAutomatic(g.Key().Hash) && !entry.Sending {
		entry.NextAttemptAt = e.backlog.NextAttemptAt(g, e.startedAt)
	}
	return entry
}

// Summary counts the backlog without calling Orthanc.
func (e *Engine) Summary() Summary {
	type studyState struct {
		server, study string
		state         State
	}
	e.rt.Lock()
	defer e.rt.Unlock()
	summary := Summary{Servers: map[string]ServerSummary{}, IsLoaded: e.rt.IsLoadedLocked()}
	unfinished := e.countUnfinishedJobsLocked()
	for hash, to := range e.servers.All() {
		server := e.summarizeArchiveLocked(hash)
		server.UnfinishedJobs = unfinished[to.Server].plus(unfinished[""])
		summary.Servers[to.Server] = server
	}
	for name, counts := range unfinished {
		summary.Total.UnfinishedJobs = summary.Total.UnfinishedJobs.plus(counts)
		if _, isConfigured := summary.Servers[name]; !isConfigured && name != "" { // The server was renamed or removed.
			summary.Servers[name] = ServerSummary{UnfinishedJobs: counts}
		}
	}
	for _, to := range e.sender.formerQueuesLocked("") {
		server := summary.Servers[to.Server]
		server.HasFormerQueue = true
		summary.Servers[to.Server] = server
	}
	counted, unsent := map[studyState]bool{}, map[studyState]bool{}
	for g := range e.backlog.Groups() {
		status := e.backlog.Status(g)
		key := studyState{g.To().Server, g.Key().Study, status.State}
		server := summary.Servers[key.server]
		server.countsOf(key.state).add(key.study, status, !counted[key])
		server.classify(key.study, status)
		summary.Servers[key.server] = server
		summary.Total.countsOf(key.state).add(key.study, status, !counted[key])
		counted[key] = true
		if status.IsGap {
			summary.Gaps++
		}
		if _, configured := e.servers.Named(key.server); configured && key.state != StateLost && status.Hold != HoldCancelled {
			unsent[studyState{server: key.server, study: key.study}] = true
		}
	}
	for hash, to := range e.servers.All() {
		server := summary.Servers[to.Server]
		server.NextAttemptAt = e.endOfPauseLocked(hash, server)
		summary.Servers[to.Server] = server
	}
	summary.Unsent = len(unsent)
	summary.UnrecordedDrops = e.drops.countLocked()
	summary.Fault = e.rt.FaultLocked()
	summary.JobsBeingRead = e.sender.countBeingReadLocked(e.jobs.BeingReadLocked())
	return summary
}

// endOfPauseLocked returns the value of ServerSummary.NextAttemptAt, given the other fields.
func (e *Engine) endOfPauseLocked(hash string, server ServerSummary) (next time.Time) {
	if !server.IsAutomatic || server.Sending.Studies > 0 || server.Waiting.Studies+server.Unlisted.Instances == 0 {
		return time.Time{}
	}
	now := time.Now()
	archive := e.servers.Archive(hash).Schedule()
	studies := slices.Collect(e.backlog.Studies(hash, e.startedAt))
	if server.Unlisted.Instances > 0 {
		studies = append(studies, schedule.Study{IsUntried: true})
	}
	for _, study := range studies {
		at := archive.NextAttemptAt(study)
		if !at.After(now) {
			return time.Time{}
		}
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return next
}

// Add counts an entry of the proxy's list.
func (s *Summary) Add(e Entry) {
	status := backlog.Status{State: e.State, Cause: e.Cause, Since: e.Since, Instances: e.Unnamed, IsGap: e.IsGap}
	server := s.Servers[e.Server]
	counts := server.countsOf(e.State)
	counts.add(e.Study, status, true)
	counts.IsPartial = counts.IsPartial || e.IsIncomplete
	server.classify(e.Study, status)
	if e.State == StateWaiting {
		server.ByCommand++
	}
	s.Servers[e.Server] = server
	s.Total.countsOf(e.State).add(e.Study, status, true)
	switch {
	case e.State == StateUnchecked:
	case e.IsGap:
		s.Gaps++
	case e.Hold != HoldCancelled && e.Hold != HoldServerRemoved:
		s.Unsent++
	}
}

// classify adds a group that has been counted by its state to the causes, and to the counts that are parts of Waiting.
func (s *ServerSummary) classify(study string, status backlog.Status) {
	if status.IsGap && status.State == StateUnchecked {
		s.UncheckedCause = status.Cause
	} else if status.IsGap {
		s.GapCause = status.Cause
	}
	if status.State == StateHeld && s.Held.OldestAt.Equal(status.Since) {
		s.HeldCause = status.Cause
	}
	if status.State == StateHeld && status.Cause.Is(cause.LeftOut) {
		s.HeldByRules++
	}
	if status.State != StateWaiting {
		return
	}
	if status.IsSending {
		s.Sending.add(study, status, true)
	}
	if status.IsQueued {
		return
	}
	s.Failed.add(study, status, true)
	if status.IsAtFault {
		s.Stuck.add(study, status, true)
		if s.Stuck.OldestAt.Equal(status.Since) {
			s.StuckCause = status.Cause
		}
	} else if status.Attempts.Count > 0 && !status.Attempts.LastAt.Before(s.RetriedAt) {
		s.RetryCause = status.Cause
		s.RetriedAt = status.Attempts.LastAt
	}
}

// summarizeArchiveLocked describes a configured destination, except for its groups.
func (e *Engine) summarizeArchiveLocked(hash string) ServerSummary {
	archive := e.servers.Archive(hash)
	server := ServerSummary{IsAutomatic: e.servers.IsAutomatic(hash), IsNotShrinking: archive.IsNotShrinking()}
	server.Outage = archive.Outage()
	studies := map[string]bool{}
	for o := range e.orders.Undelivered(hash) {
		if e.backlog.WaitingCountOfStudy(o.StudyKey()) == 0 {
			studies[o.Study()] = true
		}
		server.Unlisted.Instances += len(o.Images())
		if server.Unlisted.OldestAt.IsZero() || o.Request().DueAt.Before(server.Unlisted.OldestAt) {
			server.Unlisted.OldestAt = o.Request().DueAt
		}
	}
	server.Unlisted.Studies = len(studies)
	server.PausedJobs = e.sender.countPausedLocked(hash)
	server.IsListFull = archive.Schedule().IsDown() && e.isListFullLocked(hash) && e.orders.HasWaiting(hash)
	if since := archive.SilentSince(); !since.IsZero() && time.Since(since) >= schedule.SlowJobAge && e.dispatcher.hasWaitingStudyLocked(hash) {
		server.SilentSince = since
	}
	return server
}

// AwaitLoaded waits for a moment until the stored backlog has been read after a start.
func (e *Engine) AwaitLoaded(ctx context.Context) {
	// If the reading fails, later callers must not wait too.
	needsWait := e.rt.WithLockValue(func() bool { return !e.rt.IsLoadedLocked() && time.Since(e.startedAt) < time.Minute })
	if needsWait {
		e.worker.AwaitRounds(ctx, actionTimeout, e.rt.IsLoadedLocked)
	}
}

// IsLoading reports whether the stored backlog has yet to be read, although nothing has failed.
func (e *Engine) IsLoading() bool { return e.rt.WithLockValue(e.rt.IsLoadingLocked) }

func (s *ServerSummary) countsOf(state State) *Counts {
	switch state {
	case StateWaiting:
		return &s.Waiting
	case StateHeld:
		return &s.Held
	case StateUnchecked:
		return &s.Unchecked
	}
	return &s.Lost
}

func (c *Counts) add(study string, status backlog.Status, isNewStudy bool) {
	if isNewStudy {
		c.Studies++
		if study == "" {
			c.UnknownStudies++
		}
	}
	c.Instances += status.Instances
	if c.OldestAt.IsZero() || status.Since.Before(c.OldestAt) {
		c.OldestAt = status.Since
	}
}

// UnsentJobs returns the ids of the failed jobs that a Selection can name for a resend.
func (e *Engine) UnsentJobs() map[string]bool { return e.rt.WithLockValue(e.backlog.UnsentJobs) }

// UnsentStudies returns Orthanc's ids of the waiting, held and lost studies, by server. The empty
// string stands for an unknown server or study. It does not call Orthanc.
func (e *Engine) UnsentStudies() map[string]map[string]bool {
	e.rt.Lock()
	defer e.rt.Unlock()
	studies := map[string]map[string]bool{}
	for g := range e.backlog.Groups() {
		if studies[g.To().Server] == nil {
			studies[g.To().Server] = map[string]bool{}
		}
		studies[g.To().Server][g.Key().Study] = true
	}
	return studies
}
