package resend

import (
	"cmp"
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend/schedule"
	"orthanc-oauth/internal/app/resend/upload"
)

// archiveState is what the engine has learned about one destination.
type archiveState struct {
	schedule schedule.Archive
	trend    trend

	storedAt  time.Time // The archive last stored an image at this time.
	workingAt time.Time // It first stored an image at this time, after the start or after it seemed down.
	lastCause string    // It says why an upload last failed.
	outage    *outage   // It is nil if an upload has succeeded since the last failure. The journal keeps it.

	ownHeadersAt time.Time // A job last sent its own HttpHeaders at about this time. The journal keeps it.
	untracked    int       // The number of failed jobs since the start whose instances are unknown.

	// openUploads says when each upload that is under way last made progress, by its request id.
	openUploads map[string]func() time.Time
	endedAt     time.Time // An upload last ended then.
}

// outage describes failures that would have hit any study. It is stored, so that the status is the same
// after a restart.
type outage struct {
	groupDetails        // It has To, Since and Cause; see outageRecordKey.
	Advice       string `json:"advice,omitempty"`
	IsDown       bool   `json:"down,omitempty"` // See schedule.Archive.IsDown.

	Origin upload.Origin `json:"origin,omitzero"`

	isRestored bool // No upload has ended since the start.
}

func (s *state) archiveLocked(hash string) *archiveState {
	if s.archives[hash] == nil {
		s.archives[hash] = &archiveState{openUploads: map[string]func() time.Time{}}
	}
	return s.archives[hash]
}

func (a *archiveState) beginUpload(request upload.Request) {
	beganAt, activeAt := time.Now(), request.ActiveAt
	a.openUploads[request.RequestID] = func() time.Time {
		if activeAt == nil {
			return beganAt
		}
		return later(beganAt, activeAt())
	}
}

func (a *archiveState) endUpload(requestID string) {
	a.endedAt = time.Now()
	delete(a.openUploads, requestID)
}

// recordResultLocked notes the result of an upload that has just ended.
func (s *state) recordResultLocked(to destination, result upload.Result, now time.Time) {
	archive, hasStored := s.archiveLocked(to.Hash), false
	for _, outcome := range result.Images {
		if outcome == upload.OutcomeStored {
			if archive.storedAt.IsZero() || archive.outage != nil && archive.outage.IsDown {
				archive.workingAt = now
			}
			archive.storedAt = now
			hasStored = true
			break
		}
	}
	if s.stopping && result.Failed { // The stop has probably cut the upload off.
		return
	}
	archive.schedule.RecordUpload(now, result.Failed)
	if result.Failed {
		archive.lastCause = cmp.Or(result.Cause, causeUnconfirmed)
	}
	hitsAnyStudy := result.Unavailable || archive.schedule.IsDown()
	switch {
	case !result.Failed || hasStored:
		archive.outage = nil
		s.journal.Remove(outageRecordKey(to.Hash))
	case hitsAnyStudy || result.ArchiveFails:
		details := groupDetails{To: to, Since: now, Cause: archive.lastCause}
		next := &outage{groupDetails: details, Advice: result.Advice, Origin: result.Origin}
		if archive.outage != nil { // Two failures in a row make the archive count as down.
			next.Since = archive.outage.Since
			next.IsDown = hitsAnyStudy || archive.outage.IsDown
		}
		s.saveOutageLocked(next)
	}
}

func (s *state) saveOutageLocked(o *outage) {
	archive := s.archiveLocked(o.To.Hash)
	old := archive.outage
	archive.outage = o
	if old == nil || old.Cause != o.Cause || old.Origin != o.Origin || old.IsDown != o.IsDown { // This spares most writes.
		s.journal.Put(outageRecordKey(o.To.Hash), o)
	}
}

// restoreOutageLocked takes over the outage of an earlier process, unless this one has its own experience.
func (s *state) restoreOutageLocked(o *outage) {
	archive := s.archiveLocked(o.To.Hash)
	if s.loaded || archive.outage != nil || !archive.storedAt.IsZero() || !s.servers.has(o.To) {
		return
	}
	o.isRestored = true
	s.saveOutageLocked(o)
	if o.IsDown && s.servers.forwards[o.To.Hash] {
		archive.lastCause = o.Cause
		archive.schedule.ResumeOutage(time.Now())
	}
}

// isStuck reports whether a resend of a group has failed at a time when the archive stored other studies.
// A group that failed only during an outage just waits for its next attempt.
func (a *archiveState) isStuck(g *group) bool {
	return g.Attempts > 0 && a.storedAt.After(g.Since) && g.AttemptedAt.After(a.workingAt)
}

// stallAfter is the time without progress after which an upload counts as waiting for the archive.
const stallAfter = 5 * time.Second

// silentSince returns since when an upload has waited for the archive, and no other has ended. It is zero
// if there is none, or if any upload is making progress.
func (a *archiveState) silentSince() time.Time {
	var times []time.Time
	for _, activeAt := range a.openUploads {
		times = append(times, activeAt())
	}
	if len(times) == 0 || time.Since(slices.MaxFunc(times, time.Time.Compare)) < stallAfter {
		return time.Time{}
	}
	return later(slices.MinFunc(times, time.Time.Compare), a.endedAt)
}

// ownHeadersMemory is how long other jobs are suspected of having their own HttpHeaders too.
const ownHeadersMemory = 7 * 24 * time.Hour

// suspectsOwnHeaders reports whether a job whose upload is unknown may have its own HttpHeaders.
func (a *archiveState) suspectsOwnHeaders(j *job) bool {
	return j.SubmittedAt.Before(a.ownHeadersAt.Add(ownHeadersMemory))
}

func (s *state) noteOwnHeadersLocked(hash string, at time.Time) {
	if archive := s.archiveLocked(hash); at.Sub(archive.ownHeadersAt) > time.Hour { // This spares most writes.
		archive.ownHeadersAt = at
		s.journal.Put(recordKey(archiveRecord, hash), at)
	}
}
