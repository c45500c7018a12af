package transfers

import (
	"net/http"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// The states of an archive, derived from its latest responses.
const (
	ArchiveUnknown     = "unknown" // it has not responded yet, no token is available for it, or this instance cannot send
	ArchiveOK          = "ok"
	ArchiveRefuses     = "refuses"
	ArchiveUnreachable = "unreachable"
)

// ArchiveStatus describes how an archive responds to requests that carry a token. It complements
// the status of the token.
type ArchiveStatus struct {
	State        string `json:"state"`
	ErrorCode    string `json:"error_code,omitempty"`
	RemoteStatus int    `json:"remote_status,omitempty"`
	Reason       string `json:"reason,omitempty"`
	Hint         string `json:"hint,omitempty"`
	Cause        string `json:"cause,omitempty"`    // the cause, in one sentence
	Failures     int    `json:"failures,omitempty"` // the number of consecutive failures
	Since        string `json:"since,omitempty"`    // the time of the first of these failures, in RFC 3339
	hint.Remedy

	// QueriesOnly says that the failures were all queries or other requests that store nothing. It
	// is then unknown whether an upload would fail too.
	QueriesOnly bool `json:"-"`

	// NeedsUpload says that only a successful upload can show that the archive works again.
	NeedsUpload bool `json:"-"`

	// GetsEmptyUploads says that the caller keeps sending uploads without images. That is no fault of the
	// archive, so it does not affect State.
	GetsEmptyUploads bool `json:"-"`

	// Problem is the value that the fields above describe. It is set if the archive fails or this
	// instance cannot send to it, but not in a status that was decoded from JSON.
	Problem *problem.Problem `json:"-"`
}

// Fails reports whether the archive is unreachable or refuses requests.
func (s ArchiveStatus) Fails() bool {
	return s.State == ArchiveRefuses || s.State == ArchiveUnreachable
}

// FailedUploadsThreshold is how many consecutive uploads must fail before the archive counts as
// failing, if each failure could also be caused by the images or be transient.
// An archive may reject one study for its content and accept the next, which must not raise an
// alarm.
const FailedUploadsThreshold = 3

// archiveHealth predicts from the latest requests to one URL whether the next upload will succeed.
// It survives a reload unless the URL changes.
type archiveHealth struct {
	mu            sync.Mutex
	requestStreak failureStreak    // failures that affect all requests; any normal response ends the streak
	uploadStreak  failureStreak    // failures that affect only uploads; only a stored upload ends the streak
	failedUploads int              // consecutive uploads that were not stored
	refusedStudy  string           // the last study that was refused in those uploads; see Tracker.RecordRefusal
	noToken       *problem.Problem // set if the last request failed for lack of a usable token

	// hasForgivenUpload says that a response has ended the streak of a failed upload, and that no upload has succeeded
	// since. A further failure shows that queries prove nothing here, as behind a firewall that blocks only uploads.
	hasForgivenUpload bool

	hasResponded  bool      // the archive has responded normally at least once
	lastSuccessAt time.Time // zero if no transfer has succeeded
	lastUploadAt  time.Time // zero if no upload has succeeded
	lastFailureAt time.Time // zero if no request has failed
}

// failureStreak is a series of consecutive failures.
type failureStreak struct {
	last  *problem.Problem // nil if the streak is empty
	count int
	since time.Time

	hasUpload bool // one of the failures is an upload
}

func (s *failureStreak) add(f *problem.Problem, upload bool) {
	s.last = f
	s.hasUpload = s.hasUpload || upload
	if s.count++; s.count == 1 {
		s.since = time.Now()
	}
}

// mayRecover reports whether a query could show that the failures are over. A single 401 can be a stray one, which got no
// second attempt because the provider has returned the same token.
func (s *failureStreak) mayRecover() bool {
	if s.last == nil || s.hasUpload {
		return false
	}
	return IsOutage(s.last) || s.count == 1 && s.last.RemoteStatus == http.StatusUnauthorized
}

// affectsUploads reports whether the streak shows that uploads fail. An archive may reject queries,
// or be too slow for them, and still store images.
func (s *failureStreak) affectsUploads() bool {
	if s.last == nil {
		return false
	}
	mayBeAboutQueries := s.last.RemoteStatus != 0 || s.last.Code == problem.CodeTimeout
	return s.hasUpload || !mayBeAboutQueries
}

// RecordResponse records that the archive has responded with neither a rejection of the token nor
// a server error. It is called before the transfer's success or failure is recorded.
func (h *archiveHealth) RecordResponse() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hasForgivenUpload = h.hasForgivenUpload || h.requestStreak.hasUpload
	h.requestStreak, h.noToken, h.hasResponded = failureStreak{}, nil, true
}

// recordSuccess records a successful transfer.
func (h *archiveHealth) recordSuccess(upload bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lastSuccessAt = time.Now(); upload {
		h.uploadStreak, h.failedUploads, h.lastUploadAt = failureStreak{}, 0, h.lastSuccessAt
		h.refusedStudy = ""
		h.hasForgivenUpload = false
	}
}

// RecordToken records that the server has a usable token again.
func (h *archiveHealth) RecordToken() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.noToken = nil
}

// recordFailure records the failure of an upload, or of another request whose problem would also
// affect an upload.
func (h *archiveHealth) recordFailure(f *problem.Problem, upload bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	stopsDelivery := f.Side == problem.SideArchive || f.Side == problem.SideInstance
	if f.Side == problem.SideToken || stopsDelivery {
		h.lastFailureAt = time.Now()
	}
	if f.Side == problem.SideToken {
		h.noToken = f
	}
	if !stopsDelivery {
		return
	}
	if h.noToken = nil; f.AlreadyPresent { // The archive works, and has everything.
		h.uploadStreak, h.failedUploads = failureStreak{}, 0
		h.hasForgivenUpload = false
		return
	}
	if upload {
		h.failedUploads++
	}
	transient := f.Transient && f.RemoteStatus >= http.StatusBadRequest // A login page is not transient: the next token gets it too.
	switch {
	case (f.StudySpecific || transient) && (!upload || h.failedUploads < FailedUploadsThreshold):
	case upload && (AffectsOnlyUploads(f) || h.hasForgivenUpload):
		h.requestStreak = failureStreak{}
		h.uploadStreak.add(f, upload)
	default:
		h.requestStreak.add(f, upload)
	}
}

// excuseRefusal records a refusal and reports true, unless another study was refused before it. One study
// alone shows no fault of the archive, however often it is sent. It counts as one failed upload, and its
// refusal shows that an outage is over.
func (h *archiveHealth) excuseRefusal(study string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	earlier := h.refusedStudy
	h.refusedStudy = study
	if earlier != "" && earlier != study {
		return false
	}
	h.lastFailureAt = time.Now()
	h.endOutageLocked()
	if earlier == "" {
		h.failedUploads++
	}
	return true
}

// AffectsOnlyUploads reports whether queries may work despite the failure of an upload. The archive may
// be full, refuse such images, grant only read access, or hang during uploads. This instance may be unable
// to buffer them.
func AffectsOnlyUploads(f *problem.Problem) bool {
	return f.Side == problem.SideInstance || f.Code == "" || f.Code == problem.CodeScope || f.Code == problem.CodeTimeout
}

// IsOutage reports whether a problem says that the archive or the identity provider was unavailable. Such
// a problem ends without any change here.
func IsOutage(p *problem.Problem) bool {
	if p.Side == problem.SideToken {
		return slices.Contains([]provider.Code{provider.CodeTimeout, provider.CodeConnection, provider.CodeUnavailable}, provider.Code(p.Code))
	}
	statuses := []int{http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}
	return p.Code == problem.CodeConnection || p.Code == problem.CodeTimeout || slices.Contains(statuses, p.RemoteStatus)
}

// EndOutage makes the archive count as working if its uploads have failed only because it was unavailable.
func (h *archiveHealth) EndOutage() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endOutageLocked()
}

func (h *archiveHealth) endOutageLocked() {
	if last := h.uploadStreak.last; last != nil && IsOutage(last) {
		h.uploadStreak = failureStreak{}
		h.failedUploads = 0
	}
}

// HasStored reports whether the archive has stored at least one upload at this URL.
func (h *archiveHealth) HasStored() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.lastUploadAt.IsZero()
}

// statusLocked returns the status that operators see. The caller must hold h.mu.
func (h *archiveHealth) statusLocked() ArchiveStatus {
	streak := h.requestStreak
	showsUploadStreak := !streak.affectsUploads() && h.uploadStreak.last != nil
	if showsUploadStreak {
		streak = h.uploadStreak
	}
	f := streak.last
	switch {
	case f == nil && h.hasResponded && h.noToken == nil:
		return ArchiveStatus{State: ArchiveOK}
	case f == nil:
		return ArchiveStatus{State: ArchiveUnknown}
	}
	s := StatusOfFailingArchive(f, streak.since)
	s.Failures = streak.count
	s.QueriesOnly = !streak.affectsUploads()
	s.NeedsUpload = showsUploadStreak
	return s
}

// StatusOfFailingArchive returns the status of an archive that has had a problem since the given time.
func StatusOfFailingArchive(p *problem.Problem, since time.Time) ArchiveStatus {
	s := ArchiveStatus{
		State: ArchiveRefuses, Problem: p, Failures: 1, Since: since.UTC().Format(time.RFC3339),
		ErrorCode: p.Code, RemoteStatus: p.RemoteStatus, Reason: p.Detail(), Cause: p.Reason(), Remedy: p.Remedy(), Hint: p.Remedy().Advice,
	}
	switch {
	case p.Side == problem.SideInstance:
		s.State = ArchiveUnknown
	case p.RemoteStatus == 0:
		s.State = ArchiveUnreachable
	}
	return s
}
