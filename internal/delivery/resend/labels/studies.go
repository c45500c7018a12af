package labels

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// studyLabelInterval is the shortest pause between two passes over the labels of studies.
	studyLabelInterval = 2 * time.Second
	// studyLabelWriteTime is how long one pass may write. With the pause, it leaves the database to
	// other work for at least two thirds of the time.
	studyLabelWriteTime = time.Second
	// idlePauseFactor and maxIdlePause apply in a large database while all labels are right, because each pass
	// reads all studies. They decide how soon an Orthanc there sees the failures of the others.
	idlePauseFactor = 100
	maxIdlePause    = 30 * time.Second
)

// studyLabel names one label on one study.
type studyLabel struct{ label, study string }

// studyLabeller gives each study the labels of its unsent instances, because Orthanc Explorer 2
// counts and lists only studies. These labels only tell a refresh where to look, and nothing about
// them is in the journal. The labeller has a goroutine of its own, so the worker never waits for it.
// Its fields belong to that goroutine.
type studyLabeller struct {
	rt      *runloop.Runtime
	backlog *backlog.Backlog
	labels  *Sync

	stored       map[studyLabel]bool      // The database had these at the end of the last pass.
	refreshedAt  time.Time                // See backlogView.refreshedAt, as of the last pass.
	differsSince map[studyLabel]time.Time // A pass has first found these labels missing or left over.
}

// backlogView is what a pass needs to know of the backlog.
type backlogView struct {
	wanted      map[studyLabel]bool
	labelNames  []string  // The last refresh found these labels, on any resource.
	refreshedAt time.Time // The backlog includes the labels that other Orthancs had written by then.
	isShared    bool
}

// LabelStudies copies the labels of instances to their studies until ctx ends. A failure does not count as a Fault,
// because resending works without these labels.
func (l *Sync) LabelStudies(ctx context.Context) {
	labeller := &studyLabeller{rt: l.rt, backlog: l.backlog, labels: l}
	pause := studyLabelInterval
	for failing := false; taskgroup.Sleep(ctx, pause); {
		var readTime time.Duration
		err := l.rt.RunRecovering("label unsent studies", func() (err error) {
			readTime, err = labeller.reconcile(ctx)
			return err
		})
		pause = labeller.pauseAfter(readTime)
		if err != nil {
			pause = runloop.ErrorPause
			if !failing && ctx.Err() == nil {
				l.rt.Log.Warn("cannot update the labels of unsent studies; resending is not affected; retrying automatically", "error", err)
			}
		}
		failing = err != nil
	}
}

func (l *studyLabeller) pauseAfter(readTime time.Duration) time.Duration {
	l.rt.Lock()
	defer l.rt.Unlock()
	pause := max(studyLabelInterval, refreshPauseFactor*readTime)
	if l.labels.planner.IsSlow() && len(l.differsSince) == 0 {
		return max(pause, min(idlePauseFactor*readTime, maxIdlePause))
	}
	return pause
}

// reconcile makes one pass. It calls Orthanc only after the backlog has changed or has been
// refreshed, and only if some label is in use.
func (l *studyLabeller) reconcile(ctx context.Context) (readTime time.Duration, err error) {
	view, ok := l.viewBacklog()
	isUnchanged := view.refreshedAt.Equal(l.refreshedAt) && maps.Equal(view.wanted, l.stored)
	if !ok || isUnchanged {
		return 0, nil
	}
	startedAt := time.Now()
	if err := l.readStored(view); err != nil {
		return 0, err
	}
	readTime = time.Since(startedAt)
	l.refreshedAt = view.refreshedAt
	l.rt.WithLock(func() { // This comes first, so that a refresh reads each study before it loses its label.
		l.labels.labelledStudies = maps.Clone(l.stored)
		l.labels.labelledStudiesAsOf = view.refreshedAt
	})
	l.noteDifferences(view.wanted)
	ctx, cancel := context.WithTimeout(ctx, studyLabelWriteTime)
	defer cancel()
	return readTime, l.correctDifferences(ctx, view)
}

// viewBacklog returns false while the backlog is incomplete, and during a stop. A study needs a label
// only once one of its instances has it, so that other Orthancs can find the reason for the label.
func (l *studyLabeller) viewBacklog() (view backlogView, ok bool) {
	l.rt.Lock()
	defer l.rt.Unlock()
	if l.rt.IsStoppingLocked() || l.labels.refreshedAt.IsZero() || len(l.labels.foreign) > 0 {
		return view, false
	}
	view = backlogView{
		wanted:      make(map[studyLabel]bool, l.backlog.GroupCount()),
		labelNames:  l.labels.namesInUse,
		refreshedAt: l.labels.refreshedAt,
		isShared:    l.rt.CapabilitiesLocked().SharedDatabase,
	}
	isTrusted := func(instance string) bool {
		_, isSuspected := l.labels.suspects[instance]
		return !isSuspected
	}
	for g := range l.backlog.Groups() {
		if key := g.Key(); !g.IsLost() && key.Study != "" && g.HasLabel(isTrusted) {
			view.wanted[studyLabel{key.Label(), key.Study}] = true
		}
	}
	return view, true
}

// readStored searches for the studies of each label that may be in use.
func (l *studyLabeller) readStored(view backlogView) error {
	names := map[string]bool{}
	for _, name := range view.labelNames {
		names[name] = true
	}
	for _, set := range []map[studyLabel]bool{view.wanted, l.stored} {
		for ref := range set {
			names[ref.label] = true
		}
	}
	stored := map[studyLabel]bool{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if !backlog.IsLabel(name) { // This leaves users' labels and offers of losses alone.
			continue
		}
		studies, err := l.rt.Client.LabelledStudies(name)
		if err != nil {
			return err
		}
		for _, study := range studies {
			stored[studyLabel{name, study}] = true
		}
	}
	l.stored = stored
	return nil
}

func (l *studyLabeller) noteDifferences(wanted map[studyLabel]bool) {
	now := time.Now()
	differsSince := map[studyLabel]time.Time{}
	for _, set := range []map[studyLabel]bool{wanted, l.stored} {
		for ref := range set {
			if wanted[ref] != l.stored[ref] {
				differsSince[ref] = cmp.Or(l.differsSince[ref], now)
			}
		}
	}
	l.differsSince = differsSince
}

// correctDifferences writes until ctx ends. On a shared database, a difference must have outlasted a
// refresh. Otherwise this Orthanc would undo the work of one that knows more. The order of a map is
// random, so Orthancs that write at the same time share the work of a large backlog.
func (l *studyLabeller) correctDifferences(ctx context.Context, view backlogView) error {
	for ref, since := range l.differsSince {
		if ctx.Err() != nil {
			break
		}
		if view.isShared && !view.refreshedAt.After(since) {
			continue
		}
		method := http.MethodDelete
		if view.wanted[ref] {
			method = http.MethodPut
		}
		if _, err := l.labels.writeLabel(method, orthanc.StudyURI(ref.study), ref.label); err != nil {
			return err
		}
		delete(l.differsSince, ref)
		if view.wanted[ref] {
			l.stored[ref] = true
		} else {
			delete(l.stored, ref)
		}
	}
	return nil
}
