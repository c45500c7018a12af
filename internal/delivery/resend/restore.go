package resend

import (
	"context"
	"encoding/json"
	"strings"

	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/journal"
)

// restorer reads the backlog that earlier processes have stored. Only the worker uses it.
type restorer struct {
	*state
	jobs   *jobs.Table
	legacy *legacyList
}

// adoptJournals takes over the journals of processes that have ended.
func (r *restorer) adoptJournals() error {
	slots, err := r.rt.Journal.FindAbandoned(r.rt.Capabilities().SharedDatabase)
	for _, slot := range slots {
		if err == nil {
			err = r.adoptJournal(slot)
		}
	}
	return err
}

func (r *restorer) adoptJournal(slot *journal.Slot) error {
	if slot.IsDamaged {
		r.logDamage(1)
	} else if !r.rt.HasEnded(slot.Header.Process) { // Otherwise only erasing the journal has failed.
		records, damaged, err := slot.ReadRecords()
		if err != nil {
			return err
		}
		if damaged += r.restoreRecords(records, !slot.Header.Closed); damaged > 0 {
			r.logDamage(damaged)
		}
		r.rt.MarkEnded(slot.Header.Process, slot.Header.Closed)
	}
	if err := r.rt.FlushJournal(); err != nil {
		return err
	}
	return slot.Erase()
}

func (r *restorer) logDamage(parts int) {
	r.rt.Log.Warn("the list of unsent studies in Orthanc's database may be incomplete; after a restart, check that recent studies reached the archive", "error", "the stored list of unsent studies is damaged", "damaged_parts", parts)
}

// restoreRecords merges a journal into the backlog, and returns the number of damaged records.
func (r *restorer) restoreRecords(records map[string]json.RawMessage, hasCrashed bool) (damaged int) {
	r.rt.Lock()
	defer r.rt.Unlock()
	for _, key := range r.backlog.Restore(records, hasCrashed) {
		fields := strings.Split(key, "/")
		isRead := r.jobs.RestoreLocked(fields, records[key]) || r.drops.restoreLocked(fields, records[key]) ||
			r.servers.Restore(fields, records[key], !r.rt.IsLoadedLocked())
		if !isRead {
			damaged++
		}
	}
	return damaged
}

// loadBacklog reads the stored backlog once.
func (r *restorer) loadBacklog(context.Context) error {
	if r.rt.WithLockValue(r.rt.IsLoadedLocked) {
		return nil
	}
	if !r.rt.Capabilities().ReadOnly {
		if err := r.adoptJournals(); err != nil {
			return err
		}
	}
	if err := r.legacy.importAll(); err != nil {
		return err
	}
	r.rt.WithLock(r.rt.MarkLoadedLocked)
	return nil
}

// adoptSharedJournals takes over the journals of Orthancs that have ended since this one started,
// if they had the same DatabaseServerIdentifier.
func (r *restorer) adoptSharedJournals(context.Context) error {
	isRunning := r.rt.WithLockValue(func() bool { return r.rt.IsLoadedLocked() && !r.rt.IsStoppingLocked() })
	if caps := r.rt.Capabilities(); !isRunning || !caps.SharedDatabase || caps.ReadOnly {
		return nil
	}
	return r.adoptJournals()
}
