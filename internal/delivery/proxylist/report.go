package proxylist

import (
	"cmp"
	"context"
	"slices"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/domain/cause"
)

// This file and actions.go implement admin.Backlog. The methods of resend.Engine document them.

// noteIncomplete ends the cause of an incomplete entry.
const noteIncomplete = "; only a part of the upload was read, so more images of the study may be missing"

// causeSeenArrived is shown for an incomplete entry whose images have been confirmed piece by piece.
var causeSeenArrived = cause.Text("the images that are known to have failed have arrived")

// destinations holds the hash of each configured server, by name.
type destinations map[string]string

func (l *List) destinations() destinations {
	all := destinations{}
	for _, server := range l.cfg.Servers() {
		all[server.Name] = server.Hash()
	}
	return all
}

// describe returns what operators are told about an entry.
func (d destinations) describe(e *entry) resend.Entry {
	described := resend.Entry{
		ID: e.id, Server: e.To.Server, Study: e.shownStudy(), State: resend.StateHeld, Hold: e.Hold, Cause: e.Cause, Since: e.Since,
		Unnamed: e.Images.Len(), Attempts: e.Uploads - 1, IsIncomplete: e.IsIncomplete, HasSharedUID: e.SharesUID, WasDropped: e.WasDropped(),
	}
	if e.OrthancID == "" {
		described.StudyUID = uint64(e.StudyUID)
	}
	hash, isConfigured := d[e.To.Server]
	switch {
	case e.IsUnchecked():
		return resend.Entry{ID: e.id, Server: e.To.Server, State: resend.StateUnchecked, Cause: e.Cause, Since: e.Since, PartialUploads: e.Uploads, IsGap: true}
	case e.isLoss():
		return resend.Entry{Server: e.To.Server, State: resend.StateLost, Cause: e.Cause, Since: e.Since, UnknownJobs: e.Uploads, IsGap: true}
	case !isConfigured:
		described.Hold = resend.HoldServerRemoved
		described.Cause = e.Cause.After(backlog.CauseServerRemoved)
	case hash != e.To.Hash:
		described.Hold = resend.HoldURLChanged
		described.Cause = e.Cause.After(backlog.CauseURLChanged)
	case e.IsLeftOut():
		described.Hold = resend.HoldLeftOut
	case e.Hold == "" && e.Images.Len() == 0 && e.Confirmed.Len() > 0 && e.Cause != causeOfJob: // Of a failed job's study, no image was seen.
		described.State = resend.StateUnchecked
		described.Cause = causeSeenArrived
	case e.Hold == "":
		described.State = resend.StateWaiting
	}
	return described
}

// describeAll returns the entries that operators see.
func (l *List) describeAll() []resend.Entry {
	configured := l.destinations()
	l.mu.Lock()
	list := make([]resend.Entry, 0, len(l.entries))
	for _, e := range l.entries {
		list = append(list, configured.describe(e))
	}
	l.mu.Unlock()
	return slices.DeleteFunc(list, func(e resend.Entry) bool { return l.isBehindEngine(e, configured) })
}

// List returns the entries, the oldest first.
func (l *List) List(ctx context.Context) []resend.Entry {
	l.awaitLoading(ctx)
	var list []resend.Entry
	if l.cfg.Engine != nil {
		list = l.cfg.Engine.List(ctx)
	}
	if !l.isInUse() {
		return list
	}
	list = append(list, l.describeAll()...)
	for i := range list {
		if list[i].IsIncomplete {
			list[i].Cause.Text += noteIncomplete
		}
	}
	slices.SortFunc(list, func(a, b resend.Entry) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Study, b.Study), cmp.Compare(a.ID, b.ID), cmp.Compare(a.Server, b.Server))
	})
	return list
}

// Summary counts the entries.
func (l *List) Summary() resend.Summary {
	summary := resend.Summary{Servers: map[string]resend.ServerSummary{}, IsLoaded: true}
	if l.cfg.Engine != nil {
		unlocated := l.unlocatedDrops.Load() // A drop moves from this count to the engine's, so the other order could miss it.
		summary = l.cfg.Engine.Summary()
		summary.UnrecordedDrops += int(unlocated)
	}
	if summary.IsLoading = l.isLoading(); summary.IsLoading {
		summary.Fault = &resend.Fault{Activity: "load the list of unsent studies"}
	}
	isInUse := l.isInUse()
	configured := l.destinations()
	entries := l.describeAll()
	for name, hash := range configured {
		server := summary.Servers[name]
		if isInUse && server.Waiting.Studies == 0 && !l.forwards(hash) { // The setting Resend covers only the engine's entries.
			server.IsAutomatic = false
			summary.Servers[name] = server
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	summary.Fault = cmp.Or(summary.Fault, l.fault)
	summary.IsLoaded = summary.IsLoaded && l.isLoaded
	if !isInUse {
		summary.JobsBeingRead += len(l.entries) // They have yet to move.
		return summary
	}
	summary.JobsBeingRead = 0
	for name, hash := range configured {
		server := summary.Servers[name]
		if outage, isRestored := l.restoredOutages[hash]; isRestored {
			server.Outage = cmp.Or(server.Outage, &outage)
		}
		summary.Servers[name] = server
	}
	for _, e := range entries {
		summary.Add(e)
	}
	return summary
}

// UnsentStudies returns the studies of the engine. The failures of this list have an upload.Listing instead.
func (l *List) UnsentStudies() map[string]map[string]bool {
	if l.cfg.Engine == nil {
		return nil
	}
	return l.cfg.Engine.UnsentStudies()
}

// ServersQueuing returns the servers to which Forward will send images of a study that are not in the list.
func (l *List) ServersQueuing(study string) []string {
	if l.cfg.Engine == nil {
		return nil
	}
	return l.cfg.Engine.ServersQueuing(study)
}

// Progress returns the state of the engine's resends. The command shows that of its own.
func (l *List) Progress() resend.Progress {
	if l.cfg.Engine != nil {
		return l.cfg.Engine.Progress()
	}
	return resend.Progress{}
}

// IsConfigured reports whether a name belongs to one of the servers.
func (l *List) IsConfigured(server string) bool {
	if !l.isInUse() {
		return l.cfg.Engine.IsConfigured(server)
	}
	return l.destinations()[server] != ""
}

// AwaitLoaded waits for a moment until the stored list has been read after a start.
func (l *List) AwaitLoaded(ctx context.Context) {
	if l.cfg.Engine != nil {
		l.cfg.Engine.AwaitLoaded(ctx)
	}
	l.awaitLoading(ctx)
}
