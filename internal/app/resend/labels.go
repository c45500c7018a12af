package resend

import (
	"context"
	"errors"
	"net/http"
	"time"

	"orthanc-oauth/internal/app/resend/labelsearch"
	"orthanc-oauth/internal/app/resend/orthanc"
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

// labelSync keeps the backlog and the labels in the database in agreement.
type labelSync struct {
	*state
	jobs     *jobTable
	metadata *studyMetadata
	handover *lossHandover

	refreshAt        time.Time  // The next refresh is due then. It is zero if one is awaited.
	refreshRestUntil time.Time  // Until then, even an operator's request does not cause a refresh.
	foreign          []labelRef // These labels are in the database, but not yet in the backlog.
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

func newLabelSync(s *state, jobs *jobTable, metadata *studyMetadata, handover *lossHandover) *labelSync {
	return &labelSync{
		state: s, jobs: jobs, metadata: metadata, handover: handover,
		suspects: map[string]suspicion{}, announced: map[studyLabel]bool{},
	}
}

// applySharedWrites brings the labels and the metadata in line with the backlog.
func (l *labelSync) applySharedWrites(ctx context.Context) error {
	var needsCheckpoints bool
	if l.withLock(func() { needsCheckpoints = l.caps.usesLeases() && l.backlog.hasLabelWrites() }); needsCheckpoints {
		// A database that loses a label also loses the checkpoint after it. The checkpoint before it
		// covers a failover that comes before the other one is written.
		l.journal.RequestCheckpoint()
		_ = l.flushJournal() // The labels are useful without a journal, whose writer warns.
		defer l.journal.RequestCheckpoint()
	}
	// A job that ends meanwhile goes first, so that the labels do not delay the next upload.
	for endedJobs := l.jobs.endedCount(); ctx.Err() == nil && l.jobs.endedCount() <= endedJobs; {
		l.mu.Lock()
		writes := l.backlog.writes
		l.mu.Unlock()
		if len(writes) == 0 {
			break
		}
		var err error
		if writes[0].label.instance != "" {
			err = l.writeLabel(writes[0].label)
		} else {
			err = l.metadata.writeGroupDetails(writes[0].group)
		}
		if err != nil {
			return err
		}
		l.mu.Lock()
		l.backlog.writes = l.backlog.writes[1:]
		l.mu.Unlock()
	}
	return nil
}

func (l *labelSync) writeLabel(ref labelRef) error {
	l.mu.Lock()
	it, stale := l.backlog.find(ref), l.backlog.staleLabels[ref]
	missing := it != nil && !it.Labelled
	l.mu.Unlock()
	if !missing && !stale {
		return nil
	}
	method := http.MethodDelete
	if missing {
		method = http.MethodPut
		if err := l.announceStudy(studyLabel{ref.label, it.group.study}); err != nil {
			return err
		}
	}
	err := l.client.Call(method, "/instances/"+ref.instance+"/labels/"+ref.label, nil, nil)
	if err != nil && !errors.Is(err, orthanc.ErrNotFound) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !missing:
		l.backlog.clearStaleLabel(ref)
	case err != nil:
		l.suspects[ref.instance] = suspicion{dueAt: time.Now().Add(deletionDelay), deletedHere: true}
	case l.backlog.contains(it):
		it.Labelled = true
		l.backlog.saveItem(it)
	}
	return nil
}

// announceStudy labels a study before its instances, so that other Orthancs find those without a search even
// if this one stops or crashes.
func (l *labelSync) announceStudy(ref studyLabel) error {
	if l.announced[ref] || !l.capabilities().SharedDatabase {
		return nil
	}
	if err := ref.write(l.client, http.MethodPut); err != nil {
		return err
	}
	l.announced[ref] = true
	return nil
}

// refresh compares the backlog with the labels in the database, which other Orthancs change.
func (l *labelSync) refresh(context.Context) error {
	startedAt := time.Now()
	l.mu.Lock()
	// Before the journal is loaded, the labels of dropped instances would bring them back.
	rewinds := l.journal.Rewinds()
	rewound := rewinds != l.handledRewinds
	if rewound {
		l.refreshAt = time.Time{}
		l.foreign = nil
	}
	due := l.caps.Labels && l.loaded && len(l.foreign) == 0 && !startedAt.Before(l.refreshAt)
	due = due && (!l.stopping || l.refreshAt.IsZero()) // A stop has time only for a refresh that it awaits.
	l.mu.Unlock()
	if !due {
		return nil
	}
	var labels []string
	if err := l.client.Get("/tools/labels", &labels); err != nil {
		return err
	}
	if err := l.handover.takeOffers(labels); err != nil {
		return err
	}
	reading, err := l.readLabelled(labels, rewound)
	if err != nil {
		return err
	}
	if err := l.journal.Verify(); err != nil {
		return err
	}
	if l.journal.Rewinds() != rewinds {
		return nil // The labels may have been read before the database went back, so the next round reads them again.
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if rewound {
		l.log.Warn("the database went back to an earlier state; the list of unsent studies is written again",
			"hint", "run orthanc-oauth unsent to see the studies that are held because of this, and orthanc-oauth verify SERVER to check the archive")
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
func (l *labelSync) compareLocked(reading labelReading, rewound bool) {
	l.holdsForeign = rewound
	found := make(map[labelRef]bool, len(reading.refs))
	for _, ref := range reading.refs {
		found[ref] = true
		if l.backlog.isUnknown(ref) {
			l.foreign = append(l.foreign, ref)
		}
	}
	for _, g := range l.backlog.groups {
		if !reading.covers(g.study) {
			continue
		}
		label := g.label()
		for id, it := range g.items {
			if !it.Labelled || found[labelRef{label, id}] {
				continue
			}
			it.rewound = it.rewound || rewound
			if _, suspected := l.suspects[id]; !suspected {
				l.suspects[id] = suspicion{}
			}
		}
	}
}

func (l *labelSync) scheduleRefreshLocked(cost time.Duration) {
	interval := localRefreshInterval
	if l.caps.SharedDatabase {
		interval = sharedRefreshInterval
	}
	now := time.Now()
	l.refreshAt = now.Add(max(interval, refreshPauseFactor*cost))
	l.refreshRestUntil = now
	if cost > slowRefresh {
		l.refreshRestUntil = l.refreshAt
	}
}

// mayLackStudiesLocked reports whether other Orthancs may have listed studies by some time that the backlog
// does not have yet. In a large database, that lasts until the labelled studies have been searched and read.
func (l *labelSync) mayLackStudiesLocked(at time.Time) bool {
	hasRead := l.planner.IsCompleteSince(at) || l.readStudiesAsOf.After(at)
	return l.caps.usesLeases() && l.planner.IsSlow() && !hasRead
}

// isCatchingUpLocked reports whether the database holds unsent instances that the backlog lacks.
func (l *labelSync) isCatchingUpLocked() bool {
	return !l.loaded || l.caps.Labels && l.refreshAt.IsZero() || len(l.foreign) > 0 ||
		l.jobs.hasEndedLocked(func(j *job) bool { return j.restored })
}
