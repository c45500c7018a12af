package labels

import (
	"context"
	"errors"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/orthanc"
)

// A study's metadata describes its groups to the other Orthancs on the database, and says which
// Orthanc is sending them. It is only advice: if it is lost, the labels still lose no instance. A fixed
// owner for each study would need a second mechanism to replace an owner that is gone.
const studyMetadataID = "7946"

// Leases reads and writes the descriptions and leases of groups.
type Leases struct {
	rt      *runloop.Runtime
	backlog *backlog.Backlog
	store   orthanc.StudyMetadata[studyRecord]
}

// NewLeases returns the leases for the groups of a backlog.
func NewLeases(rt *runloop.Runtime, b *backlog.Backlog) *Leases {
	return &Leases{rt: rt, backlog: b, store: orthanc.StudyMetadata[studyRecord]{Client: rt.Client, ID: studyMetadataID}}
}

// studyRecord describes one group.
type studyRecord struct {
	backlog.SharedGroup
	orthanc.Lease
}

// studyRecords is the metadata of a study, by label.
type studyRecords = map[string]studyRecord

// isLeasedByOther reports whether another running Orthanc is sending the group.
func (l *Leases) isLeasedByOther(record studyRecord) bool {
	return record.IsHeldByOther(l.rt.Process) && !l.rt.HasEnded(record.LeaseHolder)
}

// mayHaveCrashed reports whether the writer of a record that nobody is sending may have crashed. A stop leaves its
// lease behind too if the database is slow, but its closed journal tells the difference.
func (l *Leases) mayHaveCrashed(record studyRecord) bool {
	return record.LeaseHolder != l.rt.Process && !l.rt.HasStopped(record.LeaseHolder)
}

// nextRecordLocked returns what replaces the record of a group that no other Orthanc is sending.
func (l *Leases) nextRecordLocked(g *backlog.Group, previous studyRecord) studyRecord {
	shared, needsLease := g.Share(previous.SharedGroup, l.mayHaveCrashed(previous))
	if !needsLease {
		return studyRecord{SharedGroup: shared}
	}
	return studyRecord{SharedGroup: shared, Lease: orthanc.NewLease(l.rt.Process)}
}

// WriteGroupDetails stores the description of a group, or deletes that of a group that is gone.
// A study that another Orthanc is sending is left to that Orthanc.
func (l *Leases) WriteGroupDetails(key backlog.Key) error {
	if !l.rt.Capabilities().UsesLeases() {
		return nil
	}
	err := l.store.Update(key.Study, func(records studyRecords) bool {
		l.rt.Lock()
		defer l.rt.Unlock()
		g := l.backlog.BeginDetailsWrite(key)
		record, exists := records[key.Label()]
		switch {
		case l.isLeasedByOther(record):
			return false
		case g == nil:
			delete(records, key.Label())
			return exists
		}
		records[key.Label()] = l.nextRecordLocked(g, record)
		return true
	})
	if errors.Is(err, orthanc.ErrConflict) {
		return nil
	}
	return err
}

// Acquire reports whether this Orthanc may send a batch now.
func (l *Leases) Acquire(batch *backlog.Batch, turn schedule.Turn) (maySend bool) {
	g := batch.Group()
	acquired, err := orthanc.AcquireLease(l.store, g.Key().Study, g.Key().Label(), l.rt.Process, func(record *studyRecord) bool {
		l.rt.Lock()
		defer l.rt.Unlock()
		if l.isLeasedByOther(*record) || !batch.CatchUp(record.SharedGroup, l.mayHaveCrashed(*record), turn) {
			return false
		}
		*record = l.nextRecordLocked(g, *record)
		return true
	})
	if acquired {
		l.rt.WithLock(batch.NoteLease)
	}
	return acquired || err != nil // Duplicates are better than a backlog that is never sent.
}

// Renew has the leases of the open batches written again. It must be called every orthanc.LeaseRenewal.
func (l *Leases) Renew(context.Context) error {
	l.rt.WithLock(l.backlog.RenewLeases)
	return nil
}

// IsSentByOther reports whether another Orthanc has the lease for the waiting images of a study.
func (l *Leases) IsSentByOther(key progress.Study) bool {
	records, _ := l.store.Read(key.ID) // After an error, no lease is known.
	return records[backlog.Key{Hash: key.Destination}.Label()].IsHeldByOther(l.rt.Process)
}
