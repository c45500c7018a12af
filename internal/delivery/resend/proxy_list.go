package resend

import (
	"context"
	"slices"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
)

// ProxyEntry is an entry of the proxy's list that moves into the backlog.
type ProxyEntry = backlog.ProxyEntry

// Import adds entries that the proxy has listed before the DICOMweb plugin was upgraded. If it returns nil,
// they are stored. Importing an entry twice does no harm.
func (e *Engine) Import(entries []ProxyEntry) error {
	for _, entry := range entries {
		instances, err := e.rt.Client.LocateInstances(slices.Concat(entry.Listed, entry.Others))
		if err != nil {
			return err
		}
		e.rt.WithLock(func() { e.backlog.MigrateProxyEntry(entry, instances) })
	}
	e.rt.WakeWorker()
	return e.rt.FlushJournal()
}

// RecordDrop queues the record of images that were dropped from the proxy's list; see dropRecorder.
func (e *Engine) RecordDrop(to archives.Destination, study string, drop droprecord.Drop) {
	e.rt.WithLock(func() { e.drops.addLocked(study, pendingDrop{to, drop}) })
}

// AwaitDropRecords gives the queued records a moment to be written, and counts those that are left.
func (e *Engine) AwaitDropRecords(ctx context.Context) (left int) {
	e.worker.AwaitRounds(ctx, actionTimeout, func() bool { return e.drops.countLocked() == 0 })
	return e.rt.WithLockValue(e.drops.countLocked)
}

// CountWaiting returns the number of waiting images that the backlog has of a study.
func (e *Engine) CountWaiting(hash, study string) int {
	e.rt.Lock()
	defer e.rt.Unlock()
	return e.backlog.WaitingCountOfStudy(studyKey{Destination: hash, ID: study})
}
