package proxylist

import (
	"cmp"
	"encoding/json"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// Record describes the unsent images of one study for one destination. It is stored as JSON, and the command resend
// reads it. It has no UID, patient ID or value of a header.
type Record struct {
	To archives.Destination `json:"to"`
	// Study is Orthanc's id, as the proxy has derived it. It is empty in the two records of a destination that stand
	// for unknown studies: its loss and its unchecked entry.
	Study string      `json:"study,omitempty"`
	Hold  resend.Hold `json:"hold,omitempty"`
	Cause cause.Cause `json:"cause"`
	Since time.Time   `json:"since"`

	Images ImageSet `json:"series,omitempty"`
	// NotRejected names the images that have failed for another reason, and keeps those that have since left Images.
	// It is set only with resend.HoldRefused.
	NotRejected ImageSet `json:"not_rejected,omitempty"`
	// IsIncomplete says that further images of the study may be unsent.
	IsIncomplete bool `json:"incomplete,omitempty"`
	// Confirmed has the images of an incomplete study that the archive has confirmed since.
	Confirmed ImageSet `json:"confirmed,omitempty"`
	// PartialUploads has the uploads that have made the study incomplete, or have caused the unchecked entry.
	PartialUploads []PartialUpload `json:"partial_uploads,omitempty"`
	// Seen is set only in an unchecked entry.
	Seen []SeenStudy `json:"seen,omitempty"`

	// StudyUID is set if Orthanc may have derived another id for the study; see dicomweb.Image.Uncertain.
	StudyUID Hash `json:"study_uid,omitempty"`
	// OrthancID is the id that the plugin has found for such a study.
	OrthancID string `json:"orthanc_id,omitempty"`
	// SharesUID says that the archive may have kept other images with the same UIDs. No duplicate clears such a record.
	SharesUID bool `json:"shares_uid,omitempty"`
	// Uploads counts the failed uploads. It is 0 only in the zero value.
	Uploads int `json:"uploads"`

	// Host is the name and port under which Orthanc has called the sidecar.
	Host string `json:"host,omitempty"`
	// FailedAt is when the last upload failed.
	FailedAt time.Time `json:"failed_at"`
	// SlowAt is when an upload failed that had lasted long enough for a user to cancel its job unseen. It is the zero
	// time if none has, and the earliest time if several have.
	SlowAt time.Time `json:"slow_at,omitzero"`
}

// UnmarshalJSON reads the records of every release.
func (r *Record) UnmarshalJSON(text []byte) error {
	type recordFields Record
	var stored struct {
		recordFields
		UIDs []Hash `json:"images"` // Version 1.10.0 stored the images without their series.
	}
	err := json.Unmarshal(text, &stored)
	*r = Record(stored.recordFields)
	if len(r.Images) == 0 && len(stored.UIDs) > 0 {
		r.Images = ImageSet{anySeries: stored.UIDs}
	}
	if len(r.PartialUploads) == 0 && (r.IsIncomplete || r.IsUnchecked()) {
		r.PartialUploads = untraceable()
	}
	return err
}

// IsUnchecked reports whether the record says that unknown studies may be unsent, although no loss is known.
func (r *Record) IsUnchecked() bool {
	return r.Study == "" && r.Cause.Is(cause.PartlyRead|cause.NotClosed)
}

func (r *Record) isLoss() bool { return r.Study == "" && !r.IsUnchecked() }

// rejected returns the images that the drop of a record with resend.HoldRefused gives up.
func (r *Record) rejected() ImageSet { return r.Images.Without(r.NotRejected.keys()) }

// shownStudy returns the id under which operators know the study.
func (r *Record) shownStudy() string { return cmp.Or(r.OrthancID, r.Study) }

// size is what the record counts against the limits of the list.
func (r *Record) size() int { return r.Images.Len() + r.Confirmed.Len() }

// entry is a Record in the list.
type entry struct {
	Record
	id      string // It is the key in the journal.
	headers string // See upload.Request.Headers. It is never stored, so a restored entry has lost it.
	// fate outlives the entry in the listings of its failures. List.mu guards it.
	fate *upload.Fate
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
// is replaced by the next result. A record without a study keeps all of its causes.
func (r *Record) merge(later Record) {
	failed := later.Images.keys()
	if r.Hold != resend.HoldRefused {
		r.NotRejected = r.Images
	}
	r.NotRejected = r.NotRejected.Without(failed).with(later.NotRejected.keys())
	r.Images = r.Images.with(failed)
	r.Confirmed = r.Confirmed.Without(failed).with(later.Confirmed.keys())
	r.IsIncomplete = r.IsIncomplete || later.IsIncomplete
	r.addPartialUploads(later.PartialUploads)
	r.addSeen(later.Seen)
	r.SharesUID = r.SharesUID || later.SharesUID
	r.StudyUID = max(r.StudyUID, later.StudyUID)
	r.OrthancID = cmp.Or(later.OrthancID, r.OrthancID)
	r.Uploads += later.Uploads
	r.Host = cmp.Or(later.Host, r.Host)
	if later.FailedAt.After(r.FailedAt) || r.Study != "" {
		r.FailedAt = later.FailedAt
	}
	r.Since = earliest(r.Since, later.Since)
	r.SlowAt = earliest(r.SlowAt, later.SlowAt)
	switch {
	case r.Study != "" && r.Hold == resend.HoldCancelled:
	case r.Study != "", r.Cause.IsZero():
		r.Hold = later.Hold
		r.Cause = later.Cause
	case !strings.Contains(r.Cause.Text, later.Cause.Text):
		r.Cause = r.Cause.And(later.Cause)
	}
}

// earliest ignores the zero time.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
