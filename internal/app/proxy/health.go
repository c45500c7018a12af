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

// doubts is how many uploads in a row must fail before that is more than the fault of their
// images.
const doubts = 3

// health is what the last requests to one address say about the next upload. It outlives a
// changed configuration of the way to it.
type health struct {
	mu      sync.Mutex
	all     spell            // of every request; an answer ends it
	uploads spell            // of uploads, while queries may be answered; a stored one ends it
	refused int              // uploads in a row that were not stored
	noToken *problem.Trouble // of the last request, if it had none that the archive takes

	answers bool      // the archive has done so once
	served  time.Time // when a transfer last succeeded; zero: never
	sent    time.Time // and that was an upload
}

// spell is failures in a row.
type spell struct {
	last  *problem.Trouble // nil for none
	count int
	since time.Time
}

func (s *spell) add(f *problem.Trouble) {
	if s.last, s.count = f, s.count+1; s.count == 1 {
		s.since = time.Now()
	}
}

// answered notes an answer that is neither a refusal of the token nor a fault of the archive.
func (h *health) answered() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all, h.noToken, h.answers = spell{}, nil, true
}

// succeeded notes a transfer that did.
func (h *health) succeeded(upload bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.served = time.Now(); upload {
		h.uploads, h.refused, h.sent = spell{}, 0, h.served
	}
}

// met notes a failure that an upload has met, or would have.
func (h *health) met(f *problem.Trouble, upload bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f.Half == problem.Token {
		h.noToken = f
	}
	if f.Half != problem.Archive {
		return
	}
	if h.noToken = nil; upload {
		h.refused++
	}
	passing := f.Passing && f.Remote >= http.StatusBadRequest // a login page comes for the next token, too
	switch {
	case (f.OfImages || passing) && (!upload || h.refused < doubts):
	case upload && (f.Code == "" || f.Code == problem.CodeScope || f.Code == problem.CodeTimeout):
		// It is full, takes no such images, lets this client read only, or hangs over an upload.
		h.all = spell{}
		h.uploads.add(f)
	default:
		h.all.add(f)
	}
}

// stores reports whether the archive has stored an upload.
func (h *health) stores() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.sent.IsZero()
}

// status is what an operator sees of it. The lock is held.
func (h *health) status() ArchiveStatus {
	now := cmp.Or(h.all, h.uploads)
	f := now.last
	switch {
	case f == nil && h.answers && h.noToken == nil:
		return ArchiveStatus{State: ArchiveOK}
	case f == nil:
		return ArchiveStatus{State: ArchiveUnknown}
	}
	s := ArchiveStatus{
		State: ArchiveRefuses, ErrorCode: f.Code, RemoteStatus: f.Remote, Cause: f.Reason(), Do: f.Help(), Hint: f.Help(),
		Failures: now.count, Since: now.since.UTC().Format(time.RFC3339),
	}
	if f.Code != "" {
		s.Reason = f.Error()
	}
	if f.Remote == 0 {
		s.State = ArchiveUnreachable
	}
	if h.all.last == nil {
		s.Do += "; then send a study: only that clears this message"
	}
	return s
}
