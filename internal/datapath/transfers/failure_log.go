package transfers

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/hint"
)

// MaxFailures is how many failed uploads are kept for each server, which covers the last burst of a
// routing rule. As many failures of other requests are kept separately, so that a viewer's failed
// queries cannot displace the uploads.
const MaxFailures = 64

// maxTextBytes limits each text of a stored failure. The product's own messages are shorter, unless
// they contain very long names.
const maxTextBytes = 600

// Failure describes a failed transfer for operators. It identifies no patient: the path, the query
// and UIDs are not stored. The only exception is ArchiveText.
type Failure struct {
	Time      time.Time   `json:"time"` // when the transfer ended
	Server    string      `json:"server"`
	Operation string      `json:"operation"`           // "STOW", "QIDO", "WADO", "DELETE", "UPS" or "other"
	RequestID string      `json:"request_id"`          // the same ID as in the log
	Job       string      `json:"job_id,omitempty"`    // Orthanc's job, if known; set shortly after the failure
	Unsent    bool        `json:"unsent,omitempty"`    // its studies have not been delivered since
	Study     string      `json:"study_id,omitempty"`  // Orthanc's id, if the job has sent only one study
	Resolved  bool        `json:"resolved,omitempty"`  // the server has worked since, and the study is not listed as unsent
	Discarded upload.Fate `json:"discarded,omitempty"` // "dropped" or "acknowledged" if an operator removed the study from that list

	MayHaveArrived bool `json:"may_have_arrived,omitempty"` // an upload was under way during the drop that took the study

	Listing upload.Listing `json:"-"` // nil unless the proxy's list has entered the failure

	CauseKind upload.CauseKind `json:"cause_kind,omitempty"` // set for a job that failed although none of its uploads did

	hint.Remedy
	Cause       string `json:"cause"`            // the cause, in one sentence
	Side        string `json:"half,omitempty"`   // the failing side: "token", "archive", "instance" or "caller"; "" for an internal error
	Detail      string `json:"detail,omitempty"` // the logged error, including the identity provider's message
	ArchiveText string `json:"said,omitempty"`   // the archive's text, which may name a patient; see proxy.Config.Private

	ErrorCode    string `json:"error_code,omitempty"`    // empty if the archive's own response was forwarded
	HTTPStatus   int    `json:"http_status"`             // the status that the caller received
	RemoteStatus int    `json:"remote_status,omitempty"` // the status that the archive sent

	Size     int64 `json:"size_bytes,omitempty"` // the upload's Content-Length, if it had one
	Sent     int64 `json:"sent_bytes"`           // bytes uploaded before the failure
	Received int64 `json:"received_bytes"`       // bytes of the response
	Millis   int64 `json:"duration_ms"`

	kind            cause.Kind
	isStudySpecific bool
}

// failureLog holds the most recent failures and the upload statistics of one server. It survives a
// reload.
type failureLog struct {
	mu            sync.Mutex
	failedUploads failureRing
	otherFailures failureRing
	last          *Failure // the newest entry of the two rings; nil if they are empty
	uploads       uploadWindow
}

// failureRing holds the last MaxFailures failures.
type failureRing struct {
	entries []Failure // once it is full, the oldest entry is at total % MaxFailures
	total   int64
}

func (r *failureRing) add(failure Failure) {
	if len(r.entries) < MaxFailures {
		r.entries = append(r.entries, failure)
	} else {
		r.entries[r.total%MaxFailures] = failure
	}
	r.total++
}

// newest returns the entry that was added last, or nil.
func (r *failureRing) newest() *Failure {
	if r.total == 0 {
		return nil
	}
	return &r.entries[(r.total-1)%MaxFailures]
}

func (f *failureLog) add(failure Failure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	isUpload := failure.Operation == dicomweb.OpStore
	ring := &f.otherFailures
	if isUpload {
		ring = &f.failedUploads
	}
	ring.add(failure)
	f.last = ring.newest()
	if isUpload && failure.Side != problem.SideCaller {
		f.uploads.advanceTo(failure.Time).Failed[23]++
	}
}

// countStoredUpload counts a successful upload.
func (f *failureLog) countStoredUpload() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.uploads.advanceTo(time.Now()).Sent[23]++
}

// SetJob sets the job and study of the failed requests that are still in the log and have none yet.
func (f *failureLog) SetJob(requests []string, job, study string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.failedUploads.entries {
		if failure := &f.failedUploads.entries[i]; failure.Job == "" && slices.Contains(requests, failure.RequestID) {
			failure.Job = truncateText(job)
			failure.Study = cmp.Or(study, failure.Study) // An old DICOMweb plugin does not say what a job sends.
		}
	}
}

// SetListing links a failed request that is still in the log to the proxy's list.
func (f *failureLog) SetListing(request string, listing upload.Listing) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.failedUploads.entries {
		if failure := &f.failedUploads.entries[i]; failure.RequestID == request && failure.Listing == nil {
			failure.Listing = listing
			failure.Study = listing.Study()
		}
	}
}

// Failures returns a copy of the stored failures, in no particular order, and the number of all
// failures.
func (f *failureLog) Failures() (recent []Failure, total int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Concat(f.failedUploads.entries, f.otherFailures.entries), f.failedUploads.total + f.otherFailures.total
}

// copyOf returns a copy of a failure that may be nil.
func copyOf(failure *Failure) *Failure {
	if failure == nil {
		return nil
	}
	return new(*failure)
}

func truncateText(text string) string {
	if len(text) <= maxTextBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxTextBytes], "") + "..." // The copy lets the long original be garbage collected.
}
