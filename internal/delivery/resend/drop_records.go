package resend

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/runloop"
)

// dropRecorder enters dropped images into the metadata of their studies; see package droprecord. Each study costs
// a write, so a drop only queues them, and the worker writes them. The journal keeps the queue across a restart.
// It has at most one element for each group that was in the backlog.
type dropRecorder struct {
	rt      *runloop.Runtime
	servers *archives.Registry
	pending map[studyKey]*pendingDrop
}

// pendingDrop is the value of a record in the journal. It never changes, so the worker can read it without the mutex.
type pendingDrop struct {
	To archives.Destination `json:"to"`
	droprecord.Drop
}

func newDropRecorder(rt *runloop.Runtime, servers *archives.Registry) *dropRecorder {
	return &dropRecorder{rt: rt, servers: servers, pending: map[studyKey]*pendingDrop{}}
}

// addLocked queues dropped images. A record names its server, so there is none for an unknown one.
func (d *dropRecorder) addLocked(study string, drop pendingDrop) {
	if drop.To.Server == "" || study == "" || len(drop.Images) == 0 && !drop.Withholds {
		return
	}
	key := studyKey{Destination: drop.To.Hash, ID: study}
	if earlier := d.pending[key]; earlier != nil {
		drop.Images = slices.Concat(earlier.Images, drop.Images)
		drop.IsGivenUp = drop.IsGivenUp && earlier.IsGivenUp
		drop.Withholds = drop.Withholds || earlier.Withholds
	}
	d.pending[key] = &drop
	d.rt.Journal.Put(pendingDropKey(key), d.pending[key])
}

// restoreLocked reports whether a record of an earlier process was a pending drop.
func (d *dropRecorder) restoreLocked(key []string, value json.RawMessage) (isRead bool) {
	var drop pendingDrop
	if len(key) != 4 || key[0] != journal.GroupRecord || key[2] != journal.DroppedHold || json.Unmarshal(value, &drop) != nil {
		return false
	}
	d.addLocked(key[3], drop)
	return true
}

// read returns the record of a study, including the drops that have yet to be written. It looks at those first, because
// one may be written and leave the queue while Orthanc is asked.
func (d *dropRecorder) read(study string) (droprecord.Record, error) {
	if study == "" { // The job is not one of the engine's.
		return droprecord.Record{}, nil
	}
	var pending []*pendingDrop
	d.rt.WithLock(func() {
		for key, drop := range d.pending {
			if key.ID == study {
				pending = append(pending, drop)
			}
		}
	})
	record, err := droprecord.Read(d.rt.Client, study)
	for _, drop := range pending {
		record.Assume(drop.To.Server, drop.Drop)
	}
	return record, err
}

// countLocked returns the number of studies whose record has yet to be written, once for each server.
func (d *dropRecorder) countLocked() int { return len(d.pending) }

// writeRecords is a step of the worker. A study that fails stays queued, and does not hold up the others.
func (d *dropRecorder) writeRecords(ctx context.Context) (lastErr error) {
	pending := d.rt.WithLockValue(func() map[studyKey]*pendingDrop { return maps.Clone(d.pending) })
	for key, drop := range pending {
		if ctx.Err() != nil {
			break
		}
		if err := d.write(key.ID, drop); err != nil {
			lastErr = err
			continue
		}
		d.rt.WithLock(func() {
			if d.pending[key] == drop { // Otherwise further images were dropped during the write.
				delete(d.pending, key)
				d.rt.Journal.Remove(pendingDropKey(key))
			}
		})
	}
	return lastErr
}

// write records a drop under the server's aliases too, because forward.lua looks only under the name that it sends to.
func (d *dropRecorder) write(study string, drop *pendingDrop) error {
	for _, name := range d.rt.WithLockValue(func() []string { return d.servers.NamesOf(drop.To) }) {
		if err := drop.Write(d.rt.Client, study, name); err != nil {
			return err
		}
	}
	return nil
}

func pendingDropKey(key studyKey) string {
	return journal.Key(journal.GroupRecord, key.Destination, journal.DroppedHold, key.ID)
}
