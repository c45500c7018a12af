package transfers

import (
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/dicomweb"
)

// Tracker records the outcomes of the transfers to one server. It is safe for concurrent use.
type Tracker struct {
	*archiveHealth
	*failureLog

	urlChangedAt time.Time // Earlier failures say nothing about the present URL.
}

// Record is a snapshot of the outcomes of the requests to one server.
type Record struct {
	Archive          ArchiveStatus
	NoToken          *problem.Problem // set if the last request failed for lack of a usable token
	MayRecover       bool             // the last requests, of which none was an upload, have met an outage or a single 401
	LastSuccessAt    time.Time        // when a transfer last succeeded; zero if none has
	LastUploadAt     time.Time        // when an upload last succeeded; zero if none has
	LastFailureAt    time.Time        // when a request, which may be a probe, last failed; zero if none has
	LastFailure      *Failure         // the most recent failure, or nil
	LastFailedUpload *Failure         // the most recent failure of an upload or a job, or nil
	Uploads          UploadsByHour
}

// NewTracker returns a Tracker without any history.
func NewTracker() *Tracker {
	return &Tracker{archiveHealth: new(archiveHealth), failureLog: new(failureLog)}
}

// ForNewURL returns the Tracker for the same server at another URL. It shares the failures and
// the statistics with t, but not the health, which describes the old address.
func (t *Tracker) ForNewURL() *Tracker {
	return &Tracker{archiveHealth: new(archiveHealth), failureLog: t.failureLog, urlChangedAt: time.Now()}
}

// RecordSuccess records a successful transfer. Upload says whether it stored instances.
func (t *Tracker) RecordSuccess(upload bool) {
	t.recordSuccess(upload)
	if upload {
		t.countStoredUpload()
	}
}

// RecordFailure records a transfer that failed because of p. It completes the failure with the
// current time and with the texts of p, and returns it as it was stored.
func (t *Tracker) RecordFailure(failure Failure, p *problem.Problem) Failure {
	// An error that the archive returns for a query says nothing about uploads. Neither does a
	// missing permission for a query, if the client has been able to store.
	if upload := failure.Operation == dicomweb.OpStore; upload || p.Code != "" && (p.Code != problem.CodeScope || !t.HasStored()) {
		t.recordFailure(p, upload)
	}
	return t.addFailure(failure, p)
}

// RecordRefusal is RecordFailure for an upload whose images the archive has refused for a reason about
// the images. Study is any value that is the same when the study is sent again. It is never shown.
func (t *Tracker) RecordRefusal(failure Failure, p *problem.Problem, study string) Failure {
	if !t.excuseRefusal(study) {
		t.recordFailure(p, true)
	}
	return t.addFailure(failure, p)
}

func (t *Tracker) addFailure(failure Failure, p *problem.Problem) Failure {
	failure.Time = time.Now().UTC()
	failure.Cause = truncateText(p.Reason())
	failure.Remedy = p.Remedy()
	failure.Advice = truncateText(failure.Advice)
	failure.kind = p.CauseKind
	failure.isStudySpecific = p.StudySpecific
	failure.ErrorCode, failure.Side = p.Code, p.Side
	failure.Detail = truncateText(p.Detail())
	t.add(failure)
	return failure
}

// RecordProbeFailure records a failed probe. It affects the health, but is not a failed transfer.
func (t *Tracker) RecordProbeFailure(p *problem.Problem) { t.recordFailure(p, false) }

// RecordJobFailure records a job that Orthanc has failed although none of its uploads did. It
// affects neither the health nor the statistics of the uploads.
func (t *Tracker) RecordJobFailure(failure Failure) {
	failure.Time, failure.Operation, failure.Side = time.Now().UTC(), dicomweb.OpStore, problem.SideCaller
	t.add(failure)
}

// IsLastFailedUploadStudySpecific reports whether the last failed upload had a cause that the next study may not have.
func (t *Tracker) IsLastFailedUploadStudySpecific() bool {
	last := t.Record().LastFailedUpload
	return last != nil && last.isStudySpecific
}

// Record returns a snapshot of the server's history.
func (t *Tracker) Record() Record {
	h, f := t.archiveHealth, t.failureLog
	h.mu.Lock()
	defer h.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	r := Record{Archive: h.statusLocked(), NoToken: h.noToken, LastSuccessAt: h.lastSuccessAt, LastUploadAt: h.lastUploadAt, Uploads: *f.uploads.advanceTo(time.Now())}
	r.Archive.GetsEmptyUploads = f.failedUploads.hasRepeatedEmptyUploads()
	r.LastFailureAt = h.lastFailureAt
	r.MayRecover = h.requestStreak.mayRecover()
	r.LastFailure = copyOf(f.last)
	if last := f.failedUploads.newest(); last != nil && !last.Time.Before(t.urlChangedAt) {
		r.LastFailedUpload = copyOf(last)
	}
	return r
}
