// Package labelsearch decides when and how the resend engine looks for labelled instances. Orthanc reads
// every stored instance to find those with a label, which takes a minute in a large database. Checking only
// the listed instances would miss the failures of other Orthancs, and a search in another goroutine would
// still hold SQLite's lock. The package takes no lock, and never calls Orthanc.
package labelsearch

import (
	"cmp"
	"time"
)

const (
	// SlowAfter is the duration above which a search is too costly for each refresh.
	SlowAfter = 100 * time.Millisecond
	// routinePauseFactor and maxRoutinePause space the slow searches that have no particular reason.
	routinePauseFactor = 1000
	maxRoutinePause    = 6 * time.Hour
	// neededPauseFactor keeps the searches for unexplained labels to a small share of the database's time.
	neededPauseFactor = 20
	// stopBudget is how long a stop may read labels.
	stopBudget = 2 * time.Second
)

// Situation describes the Orthanc at the start of a refresh.
type Situation struct {
	IsShared   bool // Other Orthancs may use the database.
	IsStopping bool
	IsRewound  bool // The database has gone back to an earlier state since the last refresh.
}

// Plan says what one refresh reads. The zero value reads no instance.
type Plan struct {
	// StudyTime is how long the refresh may read the instances of the listed and the labelled studies.
	StudyTime time.Duration
	// Search says that all instances are searched, unless those studies were read within StudyTime.
	Search bool
}

// Planner chooses the Plan of each refresh. Its zero value is ready to use. It has no lock and makes no calls.
type Planner struct {
	// cost is the duration of the shorter of the last two searches, so that one stall does not make a
	// small database count as large. It is zero before the first search.
	cost, lastDuration time.Duration

	completeAt    time.Time // The last refresh that saw all labelled instances began then.
	searchEndedAt time.Time
	unexplainedAt time.Time // Since this refresh, a label has been in use that no known study accounts for.
	studiesAsOf   time.Time // See RecordStudies.
}

// Plan returns what a refresh reads if some label of the backlog is in use.
func (p *Planner) Plan(now time.Time, situation Situation) Plan {
	switch {
	case situation.IsRewound: // A dropped instance that has come back is held only if it is found now.
		return Plan{Search: true}
	case situation.IsStopping && p.cost > 0 && p.cost <= stopBudget:
		return Plan{Search: true}
	case !situation.IsStopping && p.isDue(now):
		return Plan{Search: true}
	case !situation.IsShared: // Only this Orthanc writes labels, and it hears of each deletion.
		return Plan{}
	case situation.IsStopping:
		return Plan{StudyTime: stopBudget}
	}
	return Plan{StudyTime: p.cost / 2, Search: true} // A search is faster for a long list.
}

// IsSlow reports whether most refreshes do without a search.
func (p *Planner) IsSlow() bool { return p.cost > SlowAfter }

// IsCompleteSince reports whether a refresh that began after a time has seen all labelled instances.
func (p *Planner) IsCompleteSince(t time.Time) bool { return p.completeAt.After(t) }

// RecordSearch notes that the refresh that began at startedAt has searched all instances.
func (p *Planner) RecordSearch(startedAt time.Time, duration time.Duration) {
	duration = max(duration, time.Nanosecond) // A coarse clock can measure zero.
	p.cost = min(duration, cmp.Or(p.lastDuration, duration))
	p.lastDuration = duration
	p.searchEndedAt = startedAt.Add(duration)
	p.completeAt = startedAt
	p.unexplainedAt = time.Time{}
}

// RecordNoLabels notes that a refresh has found no label of the backlog in use, which is as good as a search.
func (p *Planner) RecordNoLabels(startedAt time.Time) {
	p.completeAt = startedAt
	p.unexplainedAt = time.Time{}
}

// RecordStudies notes whether the studies that a refresh has read account for all labels in use. The
// labelled studies were found with the labels of the refresh that began at studiesAsOf. If a label is on
// none of them either, an older version has not labelled the study, and only a search finds the instance.
func (p *Planner) RecordStudies(startedAt, studiesAsOf time.Time, explainsLabels bool) {
	p.studiesAsOf = studiesAsOf
	switch {
	case explainsLabels:
		p.unexplainedAt = time.Time{}
	case p.unexplainedAt.IsZero():
		p.unexplainedAt = startedAt
	}
}

func (p *Planner) isDue(now time.Time) bool {
	isRoutineDue := now.Sub(p.completeAt) >= min(routinePauseFactor*p.cost, maxRoutinePause)
	isNeeded := !p.unexplainedAt.IsZero() && !p.studiesAsOf.Before(p.unexplainedAt)
	isNeededNow := isNeeded && now.Sub(p.searchEndedAt) >= neededPauseFactor*p.cost
	return !p.IsSlow() || isRoutineDue || isNeededNow
}
