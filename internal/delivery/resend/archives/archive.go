package archives

import (
	"encoding/json"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// Archive is what the engine has learned about one destination.
type Archive struct {
	schedule schedule.Archive
	trend    []int // It has the recent numbers of waiting images while the archive works, the oldest first.

	lastCause cause.Cause   // It says why an upload last failed.
	outage    *storedOutage // It is nil if an upload has succeeded since the last failure. The journal keeps it.

	ownHeadersAt time.Time // A job last sent its own HttpHeaders at about this time. The journal keeps it.

	openUploads map[string]openUpload // by request id
	endedAt     time.Time             // An upload last ended then.
}

// LastCause says why an upload last failed.
func (a *Archive) LastCause() cause.Cause { return a.lastCause }

// Schedule returns the schedule that decides what is sent next.
func (a *Archive) Schedule() *schedule.Archive { return &a.schedule }

// storedOutage describes failures that would have hit any study. It is stored, so that the status is the same
// after a restart.
type storedOutage struct {
	To     Destination `json:"to"`
	Since  time.Time   `json:"since"`
	Cause  cause.Cause `json:"cause,omitzero"`
	Advice string      `json:"advice,omitempty"`
	IsDown bool        `json:"down,omitempty"` // It stores the result of schedule.Health.IsDown.

	Origin upload.Origin `json:"origin,omitzero"`

	isRestored bool // No upload has ended since the start.
}

// openUpload is an upload that is under way.
type openUpload struct {
	beganAt time.Time
	readAt  func() time.Time // See upload.Request.ActiveAt.
}

// activeAt returns when the upload last made progress.
func (u openUpload) activeAt() time.Time {
	if u.readAt == nil {
		return u.beganAt
	}
	return latest(u.beganAt, u.readAt())
}

// UploadTiming describes an upload that has ended.
type UploadTiming struct {
	Duration   time.Duration
	WasSending bool // See schedule.Failure.WasSending.
}

// BeginUpload notes that an upload is under way.
func (a *Archive) BeginUpload(request upload.Request) {
	a.openUploads[request.RequestID] = openUpload{beganAt: time.Now(), readAt: request.ActiveAt}
}

// EndUpload notes that an upload is over.
func (a *Archive) EndUpload(requestID string) UploadTiming {
	a.endedAt = time.Now()
	open, isKnown := a.openUploads[requestID]
	if !isKnown { // A user's jobs can carry the same request id in their headers.
		return UploadTiming{}
	}
	delete(a.openUploads, requestID)
	return UploadTiming{Duration: a.endedAt.Sub(open.beganAt), WasSending: a.endedAt.Sub(open.activeAt()) < stallAfter}
}

// Archive returns what is known about a destination, which need not be configured.
func (r *Registry) Archive(hash string) *Archive {
	if r.archives[hash] == nil {
		r.archives[hash] = &Archive{openUploads: map[string]openUpload{}}
	}
	return r.archives[hash]
}

// RecordResult notes the result of an upload that has just ended.
func (r *Registry) RecordResult(to Destination, result upload.Result, timing UploadTiming, now time.Time) {
	archive := r.Archive(to.Hash)
	archive.schedule.RecordUpload(now, schedule.Upload{
		Bytes: result.BytesSent, Duration: timing.Duration, Failed: result.Failed, HasStored: result.HasStored(),
		IsInterrupted: result.TimedOut || result.CutOff,
	})
	if result.Failed {
		archive.lastCause = result.Cause
	}
	switch {
	case !archive.schedule.IsFailing():
		archive.outage = nil
		r.journal.Remove(outageRecordKey(to.Hash))
	case result.Unavailable || result.ArchiveFails || archive.schedule.IsDown():
		details := storedOutage{To: to, Since: now, Cause: archive.lastCause, Advice: result.Advice, Origin: result.Origin}
		if archive.outage != nil {
			details.Since = archive.outage.Since
		}
		r.saveOutage(details)
	}
}

func (r *Registry) saveOutage(o storedOutage) {
	archive := r.Archive(o.To.Hash)
	o.IsDown = archive.schedule.IsDown()
	old := archive.outage
	archive.outage = &o
	if old == nil || old.Cause != o.Cause || old.Origin != o.Origin || old.IsDown != o.IsDown { // This spares most writes.
		r.journal.Put(outageRecordKey(o.To.Hash), o)
	}
}

// Restore merges a record from the journal of an earlier process, given the fields of its key. It reports false if the
// record is damaged, or is not about an archive. An outage counts only while this process is starting.
func (r *Registry) Restore(key []string, value json.RawMessage, isStarting bool) (isRead bool) {
	var ownHeadersAt time.Time
	var outage storedOutage
	switch {
	case key[0] == journal.ArchiveRecord && len(key) == 2 && json.Unmarshal(value, &ownHeadersAt) == nil:
		r.NoteOwnHeaders(key[1], ownHeadersAt)
	case key[0] != journal.GroupRecord, len(key) != 4, key[2] != journal.OutageHold, json.Unmarshal(value, &outage) != nil:
		return false
	case isStarting:
		r.restoreOutage(outage)
	}
	return true
}

// restoreOutage takes over the outage of an earlier process, unless this one has its own experience.
func (r *Registry) restoreOutage(o storedOutage) {
	archive := r.Archive(o.To.Hash)
	if archive.outage != nil || !archive.schedule.StoredAt().IsZero() || !r.Has(o.To) {
		return
	}
	if o.IsDown && r.forwarded[o.To.Hash] {
		archive.lastCause = o.Cause
		archive.schedule.ResumeOutage(time.Now())
	}
	o.isRestored = true
	r.saveOutage(o)
}

// stallAfter is the time without progress after which an upload counts as waiting for the archive.
const stallAfter = 5 * time.Second

// SilentSince returns since when an upload has waited for the archive, and no other has ended. It is zero
// if there is none, or if any upload is making progress.
func (a *Archive) SilentSince() time.Time {
	var times []time.Time
	for _, open := range a.openUploads {
		times = append(times, open.activeAt())
	}
	if len(times) == 0 || time.Since(slices.MaxFunc(times, time.Time.Compare)) < stallAfter {
		return time.Time{}
	}
	return latest(slices.MinFunc(times, time.Time.Compare), a.endedAt)
}

// ownHeadersMemory is how long other jobs are suspected of having their own HttpHeaders too.
const ownHeadersMemory = 7 * 24 * time.Hour

// SuspectsOwnHeaders reports whether a job whose upload is unknown may have its own HttpHeaders.
func (a *Archive) SuspectsOwnHeaders(submittedAt time.Time) bool {
	return submittedAt.Before(a.ownHeadersAt.Add(ownHeadersMemory))
}

// NoteOwnHeaders records that a job has sent its own HttpHeaders.
func (r *Registry) NoteOwnHeaders(hash string, at time.Time) {
	if archive := r.Archive(hash); at.Sub(archive.ownHeadersAt) > time.Hour { // This spares most writes.
		archive.ownHeadersAt = at
		r.journal.Put(journal.Key(journal.ArchiveRecord, hash), at)
	}
}

// Outage describes why uploads to an archive fail.
type Outage struct {
	Since  time.Time
	Cause  cause.Cause
	Advice string
	upload.Origin
	// IsRestored is true if it was stored before the last start, and no upload has ended since.
	IsRestored bool
}

// Outage returns nil if an upload has succeeded since the last failure.
func (a *Archive) Outage() *Outage {
	o := a.outage
	if o == nil {
		return nil
	}
	return &Outage{Since: o.Since, Cause: o.Cause, Advice: o.Advice, Origin: o.Origin, IsRestored: o.isRestored}
}

// RecordFailure schedules the next attempt of a study.
func (r *Registry) RecordFailure(hash string, study *schedule.Retry, failure schedule.Failure) {
	archive := r.Archive(hash)
	archive.schedule.RecordFailure(time.Now(), study, failure)
	if archive.outage != nil { // The archive may count as down from now on.
		r.saveOutage(*archive.outage)
	}
}

func outageRecordKey(hash string) string {
	return journal.Key(journal.GroupRecord, hash, journal.OutageHold, "")
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
