package proxy

import (
	"cmp"
	"net/http"
	"sync"
	"time"

	"orthanc-oauth/internal/app/problem"
)

// The states of an archive, by its last answers.
const (
	ArchiveUnknown     = "unknown" // it has not answered yet, or there is no token to ask it with
	ArchiveOK          = "ok"
	ArchiveRefuses     = "refuses"
	ArchiveUnreachable = "unreachable"
)

// ArchiveStatus is the other half of a server: what it says to requests that carry
// its token.
type ArchiveStatus struct {
	State        string `json:"state"`
	ErrorCode    string `json:"error_code,omitempty"`
	RemoteStatus int    `json:"remote_status,omitempty"`
	Reason       string `json:"reason,omitempty"`
	Hint         string `json:"hint,omitempty"`
	Cause        string `json:"cause,omitempty"`    // in one sentence
	Do           string `json:"do,omitempty"`       // about it
	Failures     int    `json:"failures,omitempty"` // in a row
	Since        string `json:"since,omitempty"`    // RFC 3339, the first of them
}

// Fails reports whether the last answers were no use.
func (s ArchiveStatus) Fails() bool {
	return s.State == ArchiveRefuses || s.State == ArchiveUnreachable
}

// failedUploadsThreshold is how many uploads in a row must fail before that is more than the fault of their
// images.
const failedUploadsThreshold = 3

// archiveHealth is what the last requests to one address say about the next upload. It outlives a
// changed configuration of the way to it.
type archiveHealth struct {
	mu            sync.Mutex
	requestStreak failureStreak    // of every request; an answer ends it
	uploadStreak  failureStreak    // of uploads, while queries may be answered; a stored one ends it
	failedUploads int              // uploads in a row that were not stored
	noToken       *problem.Trouble // of the last request, if it had none that the archive takes

	hasResponded  bool      // the archive has done so once
	lastSuccessAt time.Time // when a transfer last succeeded; zero: never
	lastUploadAt  time.Time // and that was an upload
}

// failureStreak is failures in a row.
type failureStreak struct {
	last  *problem.Trouble // nil for none
	count int
	since time.Time
}

func (s *failureStreak) add(f *problem.Trouble) {
	if s.last, s.count = f, s.count+1; s.count == 1 {
		s.since = time.Now()
	}
}

// recordResponse notes an answer that is neither a refusal of the token nor a fault of the archive.
func (h *archiveHealth) recordResponse() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.requestStreak, h.noToken, h.hasResponded = failureStreak{}, nil, true
}

// recordSuccess notes a transfer that did.
func (h *archiveHealth) recordSuccess(upload bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lastSuccessAt = time.Now(); upload {
		h.uploadStreak, h.failedUploads, h.lastUploadAt = failureStreak{}, 0, h.lastSuccessAt
	}
}

// recordFailure notes a failure that an upload has met, or would have.
func (h *archiveHealth) recordFailure(f *problem.Trouble, upload bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f.Half == problem.Token {
		h.noToken = f
	}
	if f.Half != problem.Archive {
		return
	}
	if h.noToken = nil; upload {
		h.failedUploads++
	}
	transient := f.Passing && f.Remote >= http.StatusBadRequest // a login page comes for the next token, too
	switch {
	case (f.OfImages || transient) && (!upload || h.failedUploads < failedUploadsThreshold):
	case upload && (f.Code == "" || f.Code == problem.CodeScope || f.Code == problem.CodeTimeout):
		// It is full, takes no such images, lets this client read only, or hangs over an upload.
		h.requestStreak = failureStreak{}
		h.uploadStreak.add(f)
	default:
		h.requestStreak.add(f)
	}
}

// hasStored reports whether the archive has stored an upload.
func (h *archiveHealth) hasStored() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.lastUploadAt.IsZero()
}

// statusLocked is what an operator sees of it. The lock is held.
func (h *archiveHealth) statusLocked() ArchiveStatus {
	streak := cmp.Or(h.requestStreak, h.uploadStreak)
	f := streak.last
	switch {
	case f == nil && h.hasResponded && h.noToken == nil:
		return ArchiveStatus{State: ArchiveOK}
	case f == nil:
		return ArchiveStatus{State: ArchiveUnknown}
	}
	s := ArchiveStatus{
		State: ArchiveRefuses, ErrorCode: f.Code, RemoteStatus: f.Remote, Cause: f.Reason(), Do: f.Help(), Hint: f.Help(),
		Failures: streak.count, Since: streak.since.UTC().Format(time.RFC3339),
	}
	if f.Code != "" {
		s.Reason = f.Error()
	}
	if f.Remote == 0 {
		s.State = ArchiveUnreachable
	}
	if h.requestStreak.last == nil {
		s.Do += "; then send a study: only that clears this message"
	}
	return s
}
