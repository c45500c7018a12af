package labels

import (
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
)

// deletionDelay is how long a deleted instance may take to return. Orthanc overwrites or modifies an
// instance by deleting it and storing it again.
const deletionDelay = 500 * time.Millisecond

// suspicion is a reason to check whether an instance of the backlog still exists and is still unsent.
type suspicion struct {
	dueAt       time.Time
	deletedHere bool // This Orthanc has deleted the instance.
}

// VerifySuspects checks the instances that may have been deleted, or settled by another Orthanc.
func (l *Sync) VerifySuspects(ctx context.Context) error {
	var due []string
	ranks := map[string]int{}
	l.rt.WithLock(func() {
		for id, reason := range l.suspects {
			if rank, isListed := l.backlog.Rank(id); !isListed {
				delete(l.suspects, id)
			} else if !time.Now().Before(reason.dueAt) && !l.backlog.MayBeConfirmed(id) {
				due = append(due, id)
				ranks[id] = rank
			}
		}
	})
	slices.SortFunc(due, func(a, b string) int { return ranks[a] - ranks[b] })
	return l.VerifyInstances(ctx, due)
}

// VerifyInstances updates the backlog with what Orthanc now says about instances. It changes nothing
// if the database has just gone back in time, because the next refresh has to deal with that first.
func (l *Sync) VerifyInstances(ctx context.Context, ids []string) error {
	var sightings []backlog.Sighting
	reasons := map[string]suspicion{}
	for part := range slices.Chunk(ids, backlog.MaxBatchSize) {
		if ctx.Err() != nil {
			break
		}
		first := len(sightings)
		l.rt.WithLock(func() {
			for _, id := range part {
				reasons[id] = l.suspects[id]
				sightings = append(sightings, backlog.Sighting{ID: id, DeletedHere: reasons[id].deletedHere})
			}
		})
		instances, err := l.rt.Client.LocateInstances(part)
		if err != nil {
			return err
		}
		for i, id := range part {
			sightings[first+i].Info = instances[id]
		}
	}
	if len(sightings) == 0 {
		return nil
	}
	if err := l.rt.Journal.Verify(); err != nil {
		return err
	}
	l.rt.Lock()
	defer l.rt.Unlock()
	if l.rt.Journal.Rewinds() != l.handledRewinds {
		return nil
	}
	for id, reason := range reasons {
		if l.suspects[id] == reason { // Otherwise the instance was deleted during the call.
			delete(l.suspects, id)
		}
	}
	l.backlog.ApplySightings(sightings)
	return nil
}

// NoteDeletion has an instance of the backlog looked up that this Orthanc has deleted.
func (l *Sync) NoteDeletion(id string) {
	l.rt.Lock()
	defer l.rt.Unlock()
	if _, isListed := l.backlog.Rank(id); isListed {
		l.suspects[id] = suspicion{dueAt: time.Now().Add(deletionDelay), deletedHere: true}
	}
}
