package orders

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
)

// Request asks the engine to deliver due images of one study. The engine decides when they are sent, and
// enters them into the backlog if they fail or the archive is down. Until then, nothing about an order is
// stored, so the caller must repeat its open orders after a restart.
type Request struct {
	To     archives.Server
	Study  string   // Orthanc's id
	Images []string // Orthanc's ids

	// These describe the first image. Seq is its place in Orthanc's log.
	ArrivedAt, DueAt time.Time
	Seq              int64
	// ArrivalOf returns when Orthanc last stored one of the images. It must not block, and may be nil.
	ArrivalOf func(image string) time.Time

	// ListOnly enters the images into the backlog without an upload: as lost if they have been deleted.
	ListOnly bool
	// Cause goes with ListOnly, and says why the images are listed. It may be zero.
	Cause cause.Cause
	// RolledBack goes with ListOnly, after the database has gone back in time. Only the images that it has
	// lost are listed, because the caller finds the others again.
	RolledBack bool

	// Claim is called just before the images are sent or listed, unless it is nil. It may call Orthanc, and
	// returns false if another Orthanc is dealing with some of them. The engine then asks again later.
	Claim func() (bool, error)
	// ReadMark says what other Orthancs have done with the study. It calls Orthanc, returns the zero value after
	// an error, and must be safe for concurrent use. It is nil unless the database is shared.
	ReadMark func() Mark
	// Done is called once each image has been confirmed by the archive, is in the stored backlog, or has
	// been dropped. It must not block.
	Done func()
	// PartDone is the same for some of the images, if the order is sent in several jobs. The last of them
	// calls Done instead. PartDone may be nil.
	PartDone func(images []string)
}

// Mark describes the work of other Orthancs on the study of a Request.
type Mark struct {
	Settled   []string // These images of the order have been dropped, listed or delivered.
	IsSending bool     // Another Orthanc has an open job for the study.
}

// Order is a Request that the engine is working on.
type Order struct {
	request    Request
	submission jobs.Submission // It is zero unless the order has been taken for a job.
	to         archives.Destination

	blockedUntil time.Time   // Another Orthanc has the lease, or a call has failed.
	cause        cause.Cause // It says why the images are listed without a job.
	hasListed    bool        // Some of the images have entered the backlog, which must be stored before Done.
	isDropped    bool        // An operator has dropped the study, or all of the images are settled.
	settled      []string    // These of the images must be neither sent nor listed; see NoteSettled.

	isCancelled bool        // A user has cancelled another job of the study, so the images are to be held.
	keepsPlace  bool        // The images are listed without an attempt, and still count as queued.
	parts       *orderParts // It is nil unless the order has been divided.
}

// New returns an order that no queue has yet.
func New(request Request) *Order {
	return &Order{request: request, to: archives.NewDestination(request.To.Name, request.To.URL)}
}

// Cause says why the images are listed without a job, if they are.
func (o *Order) Cause() cause.Cause { return o.cause }

// HasListed reports whether some images have entered the backlog, which must be stored before ReportDone.
func (o *Order) HasListed() bool { return o.hasListed }

// Images returns Orthanc's ids. The caller must not change them.
func (o *Order) Images() []string { return o.request.Images }

// IsCancelled reports whether a user has cancelled another job of the study, so that the images are to be held.
func (o *Order) IsCancelled() bool { return o.isCancelled }

// IsDropped reports whether an operator has dropped the study, or all of the images are settled.
func (o *Order) IsDropped() bool { return o.isDropped }

// KeepsPlace reports whether the images are listed without an attempt, and still count as queued.
func (o *Order) KeepsPlace() bool { return o.keepsPlace }

// Request returns a copy of what package forward has asked for.
func (o *Order) Request() Request { return o.request }

// Study returns Orthanc's id.
func (o *Order) Study() string { return o.request.Study }

// Submission points to a zero value unless the order has been taken for a job.
func (o *Order) Submission() *jobs.Submission { return &o.submission }

// To returns the destination.
func (o *Order) To() archives.Destination { return o.to }

// StudyKey names the study and its destination.
func (o *Order) StudyKey() progress.Study {
	return progress.Study{Destination: o.to.Hash, ID: o.request.Study}
}

// isWithheld reports whether a user has decided that the images are not to be sent.
func (o *Order) isWithheld() bool {
	return o.isCancelled || o.isDropped || o.submission.Job().IsBeingCancelled() || o.submission.IsPaused()
}

// NoteSettled records that images are no longer this order's to send, because another Orthanc or an earlier
// process has dealt with them.
func (o *Order) NoteSettled(images []string) {
	for _, image := range images {
		if slices.Contains(o.request.Images, image) && !slices.Contains(o.settled, image) {
			o.settled = append(o.settled, image)
		}
	}
	if len(o.settled) == len(o.request.Images) {
		o.isDropped = true
	}
}

// WithoutSettled returns those of the images that are not settled.
func (o *Order) WithoutSettled(images []string) []string { return without(images, o.settled) }

func without(images, others []string) []string {
	return slices.DeleteFunc(slices.Clone(images), func(image string) bool { return slices.Contains(others, image) })
}

// RemoveSettled takes the settled images out of an order that has no job.
func (o *Order) RemoveSettled() {
	if len(o.settled) > 0 && !o.isDropped {
		o.request.Images = o.WithoutSettled(o.request.Images)
		o.settled = nil
	}
}

// AsStudy describes the order to the schedule.
func (o *Order) AsStudy() schedule.Study {
	return schedule.Study{Work: o, NotBefore: o.blockedUntil, IsUntried: true, IsUnderWay: o.parts != nil, DueAt: o.request.DueAt, Seq: o.request.Seq}
}

// HasSettled reports whether some of the images must be neither sent nor listed.
func (o *Order) HasSettled() bool { return len(o.settled) > 0 }

// SetCause says why the images are listed without a job.
func (o *Order) SetCause(cause cause.Cause) { o.cause = cause }

// SkipJob prepares an order that was taken for a job for being listed as untried.
func (o *Order) SkipJob(cause cause.Cause) {
	o.submission = jobs.Submission{}
	o.keepsPlace = true
	o.cause = cause
}
