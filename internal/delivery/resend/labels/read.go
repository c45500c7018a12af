package labels

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/labelsearch"
)

// labelReading is what one refresh has found. It is only a hint: an instance enters or leaves the backlog
// after its own lookup.
type labelReading struct {
	labels []string // These labels of the backlog are in use, on any resource.
	refs   []backlog.LabelRef

	hasSearched bool // All instances were searched, which took searchTime.
	searchTime  time.Duration
	studies     map[string]bool // Without a search, only the instances of these studies were read.
	studiesAsOf time.Time       // See Sync.labelledStudiesAsOf.
}

// covers reports whether the reading has all labelled instances of a study.
func (r labelReading) covers(study string) bool {
	return len(r.labels) == 0 || r.hasSearched || r.studies[study]
}

// explainsLabels reports whether each label in use was found on an instance or is on one of the studies.
func (r labelReading) explainsLabels(onStudies map[studyLabel]bool) bool {
	found := map[string]bool{}
	for _, ref := range r.refs {
		found[ref.Label] = true
	}
	for ref := range onStudies {
		found[ref.label] = true
	}
	return !slices.ContainsFunc(r.labels, func(label string) bool { return !found[label] })
}

// readLabelled looks for the instances that carry those of the labels that belong to the backlog.
func (l *Sync) readLabelled(namesInUse []string, isRewound bool) (labelReading, error) {
	var reading labelReading
	reading.labels = slices.DeleteFunc(slices.Clone(namesInUse), func(name string) bool { return !backlog.IsLabel(name) })
	if len(reading.labels) == 0 {
		return reading, nil
	}
	plan := l.rt.WithLockValue(func() labelsearch.Plan {
		return l.planner.Plan(time.Now(), labelsearch.Situation{IsShared: l.rt.CapabilitiesLocked().SharedDatabase, IsStopping: l.rt.IsStoppingLocked(), IsRewound: isRewound})
	})
	if plan.StudyTime > 0 {
		if inTime, err := l.readStudies(&reading, plan.StudyTime); inTime || err != nil {
			return reading, err
		}
		l.rt.WithLock(func() { plan.Search = plan.Search && !l.rt.IsStoppingLocked() }) // The stop may have begun meanwhile.
	}
	if !plan.Search {
		return reading, nil
	}
	err := l.searchAllInstances(&reading)
	return reading, err
}

func (l *Sync) searchAllInstances(reading *labelReading) error {
	startedAt := time.Now()
	reading.refs = nil
	for _, label := range reading.labels {
		ids, err := l.rt.Client.LabelledInstances(label)
		if err != nil {
			return err
		}
		for _, id := range ids {
			reading.refs = append(reading.refs, backlog.LabelRef{Label: label, Instance: id})
		}
	}
	reading.hasSearched = true
	reading.searchTime = time.Since(startedAt)
	return nil
}

// readStudies reads the instances of the studies that are listed or labelled, until the timeout is over.
func (l *Sync) readStudies(reading *labelReading, timeout time.Duration) (inTime bool, err error) {
	deadline := time.Now().Add(timeout)
	reading.studies = map[string]bool{}
	l.rt.WithLock(func() { reading.studiesAsOf = l.labelledStudiesAsOf })
	for study := range l.studiesToRead() {
		if time.Now().After(deadline) {
			return false, nil
		}
		instances, err := l.rt.Client.LabelsInStudy(study)
		if err != nil {
			return false, err
		}
		for _, instance := range instances {
			for _, label := range instance.Labels {
				if backlog.IsLabel(label) {
					reading.refs = append(reading.refs, backlog.LabelRef{Label: label, Instance: instance.ID})
				}
			}
		}
		reading.studies[study] = true
	}
	return true, nil
}

func (l *Sync) studiesToRead() map[string]bool {
	l.rt.Lock()
	defer l.rt.Unlock()
	studies := map[string]bool{}
	for g := range l.backlog.Groups() {
		if !g.IsLost() {
			studies[g.Key().Study] = true
		}
	}
	for ref := range l.labelledStudies {
		studies[ref.study] = true
	}
	return studies
}

// recordReadingLocked tells the planner about the refresh that began at a time. It returns how long the
// next refresh is likely to take.
func (l *Sync) recordReadingLocked(reading labelReading, startedAt time.Time) (nextCost time.Duration) {
	hasReadStudies := reading.studies != nil
	switch {
	case len(reading.labels) == 0:
		l.planner.RecordNoLabels(startedAt)
	case reading.hasSearched:
		l.planner.RecordSearch(startedAt, reading.searchTime)
	case hasReadStudies:
		l.readStudiesAsOf = reading.studiesAsOf
		l.planner.RecordStudies(startedAt, l.labelledStudiesAsOf, reading.explainsLabels(l.labelledStudies))
	}
	if isRareSearch := l.planner.IsSlow() && !hasReadStudies; isRareSearch {
		return time.Since(startedAt) - reading.searchTime
	}
	return time.Since(startedAt)
}
