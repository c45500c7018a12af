package labels

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/labelsearch"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/domain/orthanc"
)

const (
	// sharedRefreshInterval is how soon an Orthanc sees the backlog of others on its database.
	sharedRefreshInterval = 2 * time.Second
	// localRefreshInterval applies otherwise, when only a user can have changed the labels.
	localRefreshInterval = time.Minute
	// refreshPauseFactor lengthens the interval after a slow refresh, so that a large backlog
	// takes only a small share of the database's time.
	refreshPauseFactor = 20
	// slowRefresh is the duration from which a refresh is too costly to repeat for each request.
	slowRefresh = labelsearch.SlowAfter
	// importChunk is the number of foreign labels that are looked up together.
	importChunk = 100
)

// Sync keeps the backlog and the labels in the database in agreement.
type Sync struct {
	rt      *runloop.Runtime
	backlog *backlog.Backlog
	leases  *Leases
	// endedJobs counts the jobs that wait to be settled. It is all that this package knows of jobs.
	endedJobs func() int

	refreshAt        time.Time          // The next refresh is due then. It is zero if one is awaited.
	refreshRestUntil time.Time          // Until then, even an operator's request does not cause a refresh.
	foreign          []backlog.LabelRef // These labels are in the database, but not yet in the backlog.
	suspects         map[string]suspicion

	refreshedAt time.Time // The last successful refresh began then.
	namesInUse  []string  // That refresh found these labels, including those of users.

	planner labelsearch.Planner
	// labelledStudies tell a refresh where to look if a search is slow. The studyLabeller has found them with
	// the namesInUse of the refresh that began at labelledStudiesAsOf.
	labelledStudies     map[studyLabel]bool
	labelledStudiesAsOf time.Time
	readStudiesAsOf     time.Time // It is the labelledStudiesAsOf of the studies that a refresh has last read.
	// announced belongs to the worker, which has written these labels since the last refresh.
	announced map[studyLabel]bool

	handledRewinds int  // The refreshes have dealt with this many of journal.Rewinds.
	holdsForeign   bool // The foreign labels were found just after the database had gone back in time.
}

// NewSync returns a Sync whose first refresh is due. EndedJobs counts the jobs that wait to be settled.
func NewSync(rt *runloop.Runtime, b *backlog.Backlog, leases *Leases, endedJobs func() int) *Sync {
	return &Sync{
		rt: rt, backlog: b, leases: leases, endedJobs: endedJobs,
		suspects: map[string]suspicion{}, announced: map[studyLabel]bool{},
	}
}

// ApplySharedWrites brings the labels and the metadata in line with the backlog.
func (l *Sync) ApplySharedWrites(ctx context.Context) error {
	if l.rt.Capabilities().UsesLeases() && l.rt.WithLockValue(l.backlog.HasLabelWrites) {
		// A database that loses a label also loses the checkpoint after it. The checkpoint before it
		// covers a failover that comes before the other one is written.
		l.rt.Journal.RequestCheckpoint()
		_ = l.rt.FlushJournal() // The labels are useful without a journal, whose writer warns.
		defer l.rt.Journal.RequestCheckpoint()
	}
	// A job that ends meanwhile goes first, so that the labels do not delay the next upload.
	for endedJobs := l.endedJobs(); ctx.Err() == nil && l.endedJobs() <= endedJobs; {
		l.rt.Lock()
		write, found := l.backlog.NextWrite()
		l.rt.Unlock()
		if !found {
			break
		}
		if err := l.applyWrite(write); err != nil {
			return err
		}
	}
	return nil
}

func (l *Sync) applyWrite(write backlog.Write) (err error) {
	var isGone bool
	switch {
	case write.Put.Instance != "":
		if err = l.announceStudy(studyLabel{write.Put.Label, write.Group.Study}); err == nil {
			isGone, err = l.writeLabel(http.MethodPut, orthanc.InstanceURI(write.Put.Instance), write.Put.Label)
		}
	case write.Delete.Instance != "":
		_, err = l.writeLabel(http.MethodDelete, orthanc.InstanceURI(write.Delete.Instance), write.Delete.Label)
	case write.Group != backlog.Key{}:
		err = l.leases.WriteGroupDetails(write.Group)
	}
	if err != nil {
		return err
	}
	l.rt.Lock()
	defer l.rt.Unlock()
	if isGone {
		l.suspects[write.Put.Instance] = suspicion{dueAt: time.Now().Add(deletionDelay), deletedHere: true}
	}
	l.backlog.FinishWrite(write, isGone)
	return nil
}

// writeLabel puts or deletes a label of an instance or a study. It is no error if that has been deleted.
func (l *Sync) writeLabel(method, uri, label string) (isGone bool, err error) {
	err = l.rt.Client.Call(method, uri+"/labels/"+label, nil, nil)
	if errors.Is(err, orthanc.ErrNotFound) {
		return true, nil
	}
	return false, err
}

// announceStudy labels a study before its instances, so that other Orthancs find those without a search even
// if this one stops or crashes.
func (l *Sync) announceStudy(ref studyLabel) error {
	if l.announced[ref] || !l.rt.Capabilities().SharedDatabase {
		return nil
	}
	if _, err := l.writeLabel(http.MethodPut, orthanc.StudyURI(ref.study), ref.label); err != nil {
		return err
	}
	l.announced[ref] = true
	return nil
}

// Refresh compares the backlog with the labels in the database, which other Orthancs change.
func (l *Sync) Refresh(context.Context) error {
	startedAt := time.Now()
	l.rt.Lock()
	// Before the journal is loaded, the labels of dropped instances would bring them back.
	rewinds := l.rt.Journal.Rewinds()
	rewound := rewinds != l.handledRewinds
	if rewound {
		l.refreshAt = time.Time{}
		l.foreign = nil
	}
	due := l.rt.CapabilitiesLocked().Labels && l.rt.IsLoadedLocked() && len(l.foreign) == 0 && !startedAt.Before(l.refreshAt)
	due = due && (!l.rt.IsStoppingLocked() || l.refreshAt.IsZero()) // A stop has time only for a refresh that it awaits.
	l.rt.Unlock()
	if !due {
		return nil
	}
	var labels []string
	if err := l.rt.Client.Get("/tools/labels", &labels); err != nil {
		return err
	}
	if err := l.takeOffers(labels); err != nil {
		return err
	}
	reading, err := l.readLabelled(labels, rewound)
	if err != nil {
		return err
	}
	if err := l.rt.Journal.Verify(); err != nil {
		return err
	}
	if l.rt.Journal.Rewinds() != rewinds {
		return nil // The labels may have been read before the database went back, so the next round reads them again.
	}
	l.rt.Lock()
	defer l.rt.Unlock()
	if rewound {
		l.rt.Log.Warn("the database went back to an earlier state; the list of unsent studies is written again",
			"hint", "run orthanc-oauth unsent to see the studies that are held because of this, and orthanc-oauth verify SERVER to check the archive, with a --since that covers the time that was lost")
	}
	l.handledRewinds = rewinds
	l.refreshedAt = startedAt
	l.namesInUse = labels
	clear(l.announced)
	l.compareLocked(reading, rewound)
	l.scheduleRefreshLocked(l.recordReadingLocked(reading, startedAt))
	return nil
}

// compareLocked notes the differences between the backlog and the labels in the database.
func (l *Sync) compareLocked(reading labelReading, rewound bool) {
	l.holdsForeign = rewound
	found := make(map[backlog.LabelRef]bool, len(reading.refs))
	for _, ref := range reading.refs {
		found[ref] = true
		if l.backlog.IsUnknown(ref) {
			l.foreign = append(l.foreign, ref)
		}
	}
	for _, id := range l.backlog.FindMissingLabels(found, reading.covers, rewound) {
		if _, suspected := l.suspects[id]; !suspected {
			l.suspects[id] = suspicion{}
		}
	}
}

func (l *Sync) scheduleRefreshLocked(cost time.Duration) {
	interval := localRefreshInterval
	if l.rt.CapabilitiesLocked().SharedDatabase {
		interval = sharedRefreshInterval
	}
	now := time.Now()
	l.refreshAt = now.Add(max(interval, refreshPauseFactor*cost))
	l.refreshRestUntil = now
	if cost > slowRefresh {
		l.refreshRestUntil = l.refreshAt
	}
}

// MayLackStudiesLocked reports whether other Orthancs may have listed studies by some time that the backlog
// does not have yet. In a large database, that lasts until the labelled studies have been searched and read.
func (l *Sync) MayLackStudiesLocked(at time.Time) bool {
	hasRead := l.planner.IsCompleteSince(at) || l.readStudiesAsOf.After(at)
	return l.rt.CapabilitiesLocked().UsesLeases() && l.planner.IsSlow() && !hasRead
}

// IsCatchingUpLocked reports whether the database holds unsent instances that the backlog lacks.
func (l *Sync) IsCatchingUpLocked() bool {
	return !l.rt.IsLoadedLocked() || l.rt.CapabilitiesLocked().Labels && l.refreshAt.IsZero() || len(l.foreign) > 0
}

// RequestRefresh makes a refresh due, unless the last one was slow.
func (l *Sync) RequestRefresh() {
	l.rt.Lock()
	if !time.Now().Before(l.refreshRestUntil) {
		l.refreshAt = time.Time{}
	}
	l.rt.Unlock()
}

// RefreshAtLocked sets the time of the next refresh. The zero time forces one, even during a stop.
func (l *Sync) RefreshAtLocked(at time.Time) { l.refreshAt = at }

// IsCurrentLocked reports whether no refresh is awaited, and no instance has yet to be looked up.
func (l *Sync) IsCurrentLocked() bool { return !l.refreshAt.IsZero() && len(l.suspects) == 0 }

// IsImportingLocked reports whether a refresh has found labels that are not yet in the backlog.
func (l *Sync) IsImportingLocked() bool { return len(l.foreign) > 0 }

// NamesInUseLocked returns the labels that the last refresh found, including those of users.
func (l *Sync) NamesInUseLocked() []string { return slices.Clone(l.namesInUse) }
