package proxylist

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/resend/archives"
	"orthanc-oauth/internal/app/why"
)

// Hash stands for a UID. It has 52 bits, so that every reader of JSON keeps it exact.
type Hash uint64

// HashOf returns the hash of a UID.
func HashOf(uid string) Hash {
	sum := sha256.Sum256([]byte(uid))
	return Hash(binary.BigEndian.Uint64(sum[:]) >> 12)
}

// Record describes the unsent images of one study for one destination. It is stored as JSON, and the command resend
// reads it. It has no UID, patient ID or value of a header.
type Record struct {
	To archives.Destination `json:"to"`
	// Study is Orthanc's id. It is empty in the one record of a destination that stands for unknown studies.
	Study string      `json:"study,omitempty"`
	Hold  resend.Hold `json:"hold,omitempty"`
	Cause why.Cause   `json:"cause"`
	Since time.Time   `json:"since"`

	Images []Hash `json:"images,omitempty"` // The hashes of the SOP Instance UIDs are sorted.
	// IsIncomplete says that further images of the study may be unsent.
	IsIncomplete bool `json:"incomplete,omitempty"`
	// StudyUID is set if Orthanc may have derived another id for the study; see dicomweb.Image.Uncertain.
	StudyUID Hash `json:"study_uid,omitempty"`
	// SharesUID says that the archive may have kept other images with the same UIDs. No duplicate clears such a record.
	SharesUID bool `json:"shares_uid,omitempty"`
	// Uploads counts the failed uploads.
	Uploads int `json:"uploads"`

	// Host is the name and port under which Orthanc has called the sidecar.
	Host string `json:"host,omitempty"`
	// FailedAt is when the last upload failed.
	FailedAt time.Time `json:"failed_at"`
	// SlowAt is when an upload failed that had lasted long enough for a user to cancel its job unseen. It is the zero
	// time if none has, and the earliest time if several have.
	SlowAt time.Time `json:"slow_at,omitzero"`
}

// Has reports whether the image with this SOP Instance UID is listed.
func (r *Record) Has(uid string) bool {
	_, isListed := slices.BinarySearch(r.Images, HashOf(uid))
	return isListed
}

// entry is a Record in the list.
type entry struct {
	Record
	id      string // It is the key in the journal.
	headers string // See upload.Request.Headers. It is never stored, so a restored entry has lost it.
}

// studyKey names a study on its way to a destination.
type studyKey struct{ hash, study string }

func (r *Record) key() studyKey { return studyKey{r.To.Hash, r.Study} }

// isFor reports whether an upload with these headers reaches the tenant for which the entry was meant.
func (e *entry) isFor(headers string) bool {
	if e.Hold == resend.HoldOwnHeaders {
		return headers != "" && headers == e.headers
	}
	return headers == ""
}

// merge adds a later failure of the same study. A possible cancel is never forgotten, whereas a rejection
// is replaced by the next result.
func (r *Record) merge(later Record) {
	r.Images = slices.Concat(r.Images, later.Images)
	slices.Sort(r.Images)
	r.Images = slices.Compact(r.Images)
	r.IsIncomplete = r.IsIncomplete || later.IsIncomplete
	r.SharesUID = r.SharesUID || later.SharesUID
	r.StudyUID = max(r.StudyUID, later.StudyUID)
	r.Uploads += later.Uploads
	r.Host = later.Host
	r.FailedAt = later.FailedAt
	r.Since = earliest(r.Since, later.Since)
	r.SlowAt = earliest(r.SlowAt, later.SlowAt)
	if r.Hold != resend.HoldCancelled && !r.Cause.Is(why.ListFull) {
		r.Hold = later.Hold
		r.Cause = later.Cause
	}
}

// earliest ignores the zero time.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
