// Package upload defines what the proxy and the resend engine tell each other about the uploads of
// Orthanc's STOW jobs. It imports neither of them.
package upload

import (
	"context"
	"maps"
	"net/http"
	"time"

	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/seqs"
)

// BatchHeader marks the uploads of the engine's own jobs. The proxy removes it.
const BatchHeader = "X-Orthanc-Oauth-Resend"

// Request describes a STOW request that one of Orthanc's jobs is about to make.
type Request struct {
	Server, URL string
	RequestID   string
	// Host is the name and port under which Orthanc has called the proxy.
	Host string
	// Boundary is the multipart boundary. Orthanc chooses one per job, and uses it again
	// after the job was paused or resubmitted.
	Boundary string
	// First is the first image. It is uncertain if the upload has none. Requests carry no job id,
	// so an upload is matched to its job by its images.
	First dicomweb.Image
	// Headers is a digest of the job's own HttpHeaders, or "" if it has none. The headers may
	// contain secrets, so the digest must never be stored or logged.
	Headers string
	Batch   string // The value of BatchHeader.
	// ActiveAt returns when the proxy last read a part of the upload. It may be nil.
	ActiveAt func() time.Time
	// OnListed is called if the proxy's list has entered the upload's failure. It may be nil.
	OnListed func(Listing)
}

// Listing links a failed upload to the entries that it has in the proxy's list.
type Listing interface {
	// Study returns Orthanc's id, if the images that are known to have failed belong to one study.
	Study() string
	Fate() Fate
}

// Fate says what has become of the images of a failed upload.
type Fate string

// The values of Fate. The last two are part of the API.
const (
	FateUnsent       Fate = "unsent"
	FateArrived      Fate = "arrived"
	FateDropped      Fate = "dropped"
	FateAcknowledged Fate = "acknowledged"
)

// Policy tells the proxy how to treat an upload.
type Policy struct {
	// WrongArchive forbids the upload, because the server's Url has changed since the engine submitted it.
	WrongArchive bool
	// Withheld forbids the upload, because some of its images are no longer wanted. That is not a failure.
	Withheld bool
	// ReadRest makes the proxy go on reading a failed upload for a moment, because nothing else names its images.
	ReadRest bool
	// WillBeResent is true if the engine is certain to resend the instances after a failure.
	WillBeResent bool
	// MayBeStored is true if an earlier upload may have stored all of the instances.
	MayBeStored bool
	// Wanted ends when Orthanc has accepted a request to cancel the job. The upload should then not
	// be repeated.
	Wanted context.Context
	// AwaitCancel waits a few seconds if a user has asked to cancel the job, and it is not yet known
	// whether Orthanc has accepted that. The proxy calls it before it repeats the upload.
	AwaitCancel func()
}

// Outcome is what became of one instance of an upload. Later values are more conclusive.
type Outcome int

// The outcomes of an instance.
const (
	OutcomeFailed       Outcome = iota // The archive did not store it, but may do so later.
	OutcomeUnknown                     // The upload broke off, so the archive may have stored it.
	OutcomeOmitted                     // The archive's response does not mention it.
	OutcomeNotProcessed                // Reason 0110: either the instance or the archive is at fault.
	OutcomeRefused                     // The archive refuses the instance itself.
	OutcomeDuplicate                   // The archive already has an instance with this UID.
	OutcomeStored
)

// IsConfirmed reports whether the archive has said that it has the instance.
func (o Outcome) IsConfirmed() bool { return o >= OutcomeDuplicate }

// MayBeStored reports whether the archive may have the instance without having said so.
func (o Outcome) MayBeStored() bool { return o == OutcomeUnknown || o == OutcomeOmitted }

// Result is what the archive has made of an upload.
type Result struct {
	Failed bool
	// IsComplete says that the proxy has read the whole upload, and knows the study of each image that
	// the archive has not confirmed. Otherwise, studies that Images does not name may be unsent.
	IsComplete bool
	// IsInterrupted says that Orthanc has broken the upload off, or that the proxy is stopping.
	IsInterrupted bool
	// BytesSent is how much of the upload the proxy has passed on to the archive.
	BytesSent int64
	// Images holds each image that the proxy has read from the upload.
	Images map[dicomweb.Image]Outcome
	// Others is the outcome of the job's images that the proxy has not read.
	Others Outcome
	// Confirmed is the number of images in an upload that the archive has confirmed as a whole.
	Confirmed int
	// Duplicates holds the UIDs that the archive has reported as already present, each with the number
	// of the upload's images that have it. Those images may count as confirmed in the fields above.
	Duplicates map[string]int

	Cause         cause.Cause // One sentence without patient data.
	Advice        string      // It says what an operator can do about the cause.
	TimedOut      bool        // The archive or its gateway has let the upload wait for too long.
	CutOff        bool        // The connection has broken, or a gateway has ended the upload.
	Unavailable   bool        // The failure would have hit any other study too.
	TokenRejected bool        // The only fault was a rejected token, which has been replaced.
	TokenExpired  bool        // The archive has rejected a token that had expired during the upload.
	TooLarge      bool        // The archive has rejected the upload because of its size.
	Divisible     bool        // The upload has failed as a whole, but a single image may have caused that.

	ArchiveFails bool // The status of the server says that the archive fails.
	Origin       Origin
}

// HasStored reports whether the archive has stored any image of the upload.
func (r *Result) HasStored() bool {
	return seqs.Any(maps.Values(r.Images), func(outcome Outcome) bool { return outcome == OutcomeStored })
}

// HitsAnySize reports whether a smaller upload would certainly have failed too.
func (r *Result) HitsAnySize() bool {
	if r.TokenExpired {
		return false
	}
	switch r.Origin.RemoteStatus {
	case http.StatusUnauthorized, http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return true
	}
	return r.TokenRejected || r.BytesSent == 0 && !r.TooLarge
}

// Origin holds the fields of a problem.Problem that decide which status it causes.
type Origin struct {
	Side         string `json:"side,omitempty"`
	Code         string `json:"code,omitempty"`
	RemoteStatus int    `json:"remote_status,omitempty"`
}

// JobFailure describes a job that failed, or that succeeded although one of its uploads failed.
type JobFailure struct {
	Job    string
	Server string
	Study  string // It is Orthanc's id, if the job has sent only one study.
	// Requests are the ids of the job's failed uploads. If there are none, the proxy saw nothing
	// wrong, and Cause and Advice explain the failure.
	Requests  []string
	Cause     string
	CauseKind CauseKind
	hint.Remedy
}

// CauseKind names the cause of a JobFailure for programs. Its values are part of the API, whereas
// the sentence may change.
type CauseKind string

// The kinds of causes.
const (
	KindNoUpload           CauseKind = "no_upload"           // The job failed before it reached the archive.
	KindUnconfirmed        CauseKind = "unconfirmed"         // The job succeeded without delivering all images.
	KindUnreadableResponse CauseKind = "unreadable_response" // Orthanc could not read the response, so later jobs are likely to fail too.
)

// These are the causes of a failure about which the archive has said nothing.
var (
	CauseUnconfirmed = cause.Text("the archive has not confirmed the images")
	CauseNoUpload    = cause.Cause{Kind: cause.NoUpload, Text: "the job failed before it reached the archive"}
)

// UnseenHeaders returns a digest that stands for the headers of a job that has made no upload.
func UnseenHeaders(job string) string { return "job " + job }
