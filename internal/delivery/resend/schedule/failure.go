package schedule

import "time"

// SlowUpload is the duration from which a failed upload may have run into a time limit.
const SlowUpload = 10 * time.Second

// JobKind says who has submitted a job, and why.
type JobKind int

// The values of JobKind.
const (
	ResendJob JobKind = iota // It sends images of the list.
	HalfJob                  // It is one of the two jobs that follow Bisect.
	OrderJob                 // It is the first attempt of Forward.
	UserJob
)

// Failure describes a job that has not delivered all of its images.
type Failure struct {
	Kind      JobKind
	Turn      Turn
	StartedAt time.Time
	Size      Size
	Duration  time.Duration // of the upload
	BytesSent int64

	IsForwarded bool // The server has Forward.
	IsQueued    bool // The study still has its place in the queue of Forward.
	WasUntried  bool

	IsPartial    bool // Some of the images have arrived.
	IsFinal      bool // The job's other images are now held or lost, and need no further attempt.
	IsRefused    bool // The archive has responded that the images are at fault.
	IsAmbiguous  bool // The study may have caused the failure, as with status 500.
	IsTooLarge   bool // The archive has rejected the size.
	IsDivisible  bool // A single image may have caused the failure, and it is not known which.
	TimedOut     bool
	WasSending   bool // The upload was still making progress shortly before its end.
	HasNoUpload  bool // The job has failed within Orthanc.
	IsAnySizeHit bool // A smaller job would have failed too, as with status 503 or a refused connection.
}

// Split says whether the images of a failed job are sent again at once, in two halves.
type Split int

// The values of Split.
const (
	NoSplit Split = iota
	// HalveUntilFit sends halves that are halved again whenever they fail in the same way.
	HalveUntilFit
	// Bisect looks for one bad image. A half that fails is halved again only if the other half has arrived.
	// An outage thus costs two more jobs, and a single bad image in a full job sixteen.
	Bisect
	// AwaitOtherHalf follows the failure of a HalfJob.
	AwaitOtherHalf
)

// Split decides how the images go on. A timeout is never split at once, because each part of a study that
// hangs would block a job worker again.
func (f Failure) Split() Split {
	switch {
	case f.Size.Images < 2, f.Kind == UserJob:
		return NoSplit
	case f.IsTooLarge:
		return HalveUntilFit
	case !f.IsDivisible:
		return NoSplit
	case f.IsRefused && f.isCutOff(): // Some gateways end a slow upload with 400, which must not hold the images.
		return HalveUntilFit
	case f.Kind == HalfJob:
		return AwaitOtherHalf
	case f.Kind == OrderJob && !f.IsRefused: // The fault may be over by the first retry.
		return NoSplit
	}
	return Bisect
}

// ConcernsWholeStudy reports whether the study's other jobs are likely to waste as much time as this one.
func (f Failure) ConcernsWholeStudy() bool { return f.TimedOut || f.isSlow() && f.couldBeSmaller() }

func (f Failure) isSlow() bool { return f.Duration >= SlowUpload }

// isCutOff tells an upload that was interrupted from one that has waited in vain for a response.
func (f Failure) isCutOff() bool { return f.isSlow() && f.WasSending }

func (f Failure) couldBeSmaller() bool {
	return f.Size.Images > 1 && !f.IsPartial && !f.IsFinal && !f.IsAnySizeHit && !f.HasNoUpload
}

// continuesAttempt reports whether the job is only one step of an attempt that is sent in halves.
func (f Failure) continuesAttempt() bool {
	return f.Kind == HalfJob || f.Kind == ResendJob && f.Split() == HalveUntilFit
}

// mayShowOutage reports whether the failure counts towards the archive being down.
func (f Failure) mayShowOutage() bool {
	isUnreadableOrder := f.Kind == OrderJob && f.HasNoUpload
	isAboutImages := f.IsPartial || f.IsFinal || f.IsRefused
	return f.Kind != UserJob && !isAboutImages && !f.continuesAttempt() && !isUnreadableOrder
}
