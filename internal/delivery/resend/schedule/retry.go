package schedule

import "time"

const (
	// RetryDelay is the time from a failure to the automatic resend. It leaves room for scripts that retry
	// by themselves, and keeps a study that hangs from blocking a job worker again at once.
	RetryDelay = 5 * time.Minute
	// ShortRetryDelay replaces it if the next attempt is likely to work, and no script retries.
	ShortRetryDelay = 30 * time.Second
	// MaxRetryDelay bounds the delay of a study that keeps failing while others arrive.
	MaxRetryDelay = time.Hour
	// jobsUntilGrowth is how many jobs must arrive after a change of a study's limit before it doubles. Without
	// that, an outage would leave a long study with one image for each job. If the gateway's limit is real, each
	// growth can cost one failed upload.
	jobsUntilGrowth = 12
	// maxGrownBytes ends the growth long before it overflows.
	maxGrownBytes = 1 << 40
)

// Attempts is the part of a Retry that is stored in the journal and in the study's metadata.
type Attempts struct {
	// Count is the number of failed resends. The first job counts too if it was a probe during an outage.
	Count  int       `json:"attempts,omitempty"`
	LastAt time.Time `json:"attempted_at,omitzero"`
	NextAt time.Time `json:"next_attempt_at,omitzero"`
}

// Retry decides when one study is tried again, and with how large a job. The zero value is a study that
// has not failed. The size is not stored, because one failure finds it again.
type Retry struct {
	attempts    Attempts
	failedAt    time.Time // Any job last failed then, including those that Attempts leaves out.
	hasAdvanced bool      // Images have arrived since failedAt.
	isPromising bool      // See Study.IsPromising.
	needsLine   bool      // See Study.NeedsLine.

	// mayHaveStored is true unless it is certain that the archive has stored none of the study's images since
	// failedAt. Unlike hasAdvanced, it covers all jobs, and does not affect the schedule.
	mayHaveStored bool
	isAtFault     bool

	limit       Size
	arrivedJobs int       // This many have arrived since the limit last changed.
	reduction   reduction // It is zero unless the limit has fallen, and no job has arrived since.
}

// Attempts returns what is to be stored.
func (r *Retry) Attempts() Attempts { return r.attempts }

// Restore takes over stored attempts, whose times may come from a wrong clock.
func (r *Retry) Restore(now time.Time, stored Attempts) {
	if stored.NextAt.After(now.Add(MaxRetryDelay)) {
		stored.NextAt = now.Add(RetryDelay)
	}
	r.attempts = stored
	if failedAt := earlier(stored.LastAt, now); failedAt.After(r.failedAt) {
		r.failedAt = failedAt
		r.mayHaveStored = true // Another process has made that attempt, and may have gone on.
	}
}

// Inherit keeps the count of attempts and the size for images that change their state. A resend of held
// images thus does not repeat the job that was too large.
func (r *Retry) Inherit(from *Retry) {
	r.attempts.Count = max(r.attempts.Count, from.attempts.Count)
	r.limit = r.limit.Min(from.limit)
}

// ScheduleAt sets the next attempt of a study that has entered the list without a failed job.
func (r *Retry) ScheduleAt(at time.Time) { r.attempts.NextAt = at }

// WasTried reports whether any attempt has been counted.
func (r *Retry) WasTried() bool { return r.attempts.Count > 0 }

// IsAtFault reports whether the archive has stored other images, and none of this study, between two of its
// failures, and none since. A study that failed only during an outage, or that is arriving in smaller jobs,
// just waits for its next attempt.
func (r *Retry) IsAtFault() bool { return r.isAtFault }

// RecordStoredImage notes that the archive has stored an image of the study, from whichever job.
func (r *Retry) RecordStoredImage() {
	r.mayHaveStored = true
	r.isAtFault = false
}

// NeedsLine returns Study.NeedsLine.
func (r *Retry) NeedsLine() bool { return r.needsLine }

// AsStudy describes the study to Archive.Next.
func (r *Retry) AsStudy(work any) Study {
	return Study{Work: work, NotBefore: r.attempts.NextAt, FailedAt: r.failedAt, IsPromising: r.isPromising, NeedsLine: r.needsLine}
}

// recordArrival notes that a resend job has delivered all of its images. It returns the reduction that has
// made that possible, or the zero value.
func (r *Retry) recordArrival() reduction {
	r.RecordStoredImage()
	r.hasAdvanced = true
	r.isPromising = false
	if !r.failedAt.IsZero() {
		r.attempts.NextAt = earlier(r.attempts.NextAt, r.failedAt.Add(ShortRetryDelay))
	}
	if r.arrivedJobs++; r.arrivedJobs >= jobsUntilGrowth && r.limit.Bytes < maxGrownBytes {
		r.limit = Size{Images: 2 * r.limit.Images, Bytes: 2 * r.limit.Bytes}
		r.arrivedJobs = 0
	}
	proven := r.reduction
	r.reduction = reduction{}
	return proven
}

// recordFailure sets the time and the size of the next attempt.
func (r *Retry) recordFailure(now time.Time, job Failure, archive *Health) {
	isReduced := r.mayBeTooLarge(job, archive)
	if isReduced {
		r.reduce(now, job)
	}
	if job.Kind == HalfJob && job.IsRefused { // The bad image is going to be held, so the rest need not back off.
		r.attempts.NextAt = earlier(r.attempts.NextAt, now.Add(ShortRetryDelay))
	}
	if job.continuesAttempt() {
		return
	}
	if job.IsFinal { // The rest of the study keeps its time.
		r.attempts.Count++
		return
	}
	r.attempts.NextAt = now.Add(r.delayAfter(job, isReduced, archive))
	if job.Kind == ResendJob || job.IsQueued { // The next probe must not take a queued study for untried.
		r.attempts.Count++
		r.attempts.LastAt = now
	}
	hasHung := job.TimedOut && !job.isCutOff()
	isFirstAttempt := r.failedAt.IsZero() || job.Kind == OrderJob // A large study has several orders.
	r.isPromising = isFirstAttempt && !hasHung
	r.needsLine = job.isCutOff() && !job.IsAnySizeHit
	r.isAtFault = r.isAtFault || r.failsAlone(job, archive)
	r.failedAt = now
	r.hasAdvanced = false
	r.mayHaveStored = false
}

// failsAlone reports whether a resend has failed although the archive has stored only other studies since the
// previous failure. A job that was already open then may have met the same fault.
func (r *Retry) failsAlone(job Failure, archive *Health) bool {
	isNextAttempt := job.Kind == ResendJob && !r.failedAt.IsZero() && !job.StartedAt.Before(r.failedAt)
	return isNextAttempt && archive.storedAt.After(r.failedAt) && !r.mayHaveStored && !job.IsPartial
}

// mayBeTooLarge reports whether a smaller job might have arrived. A quick failure looks like an outage, and
// counts only if something else speaks against the study.
func (r *Retry) mayBeTooLarge(job Failure, archive *Health) bool {
	switch {
	case !job.couldBeSmaller():
		return false
	case job.isSlow(), job.IsTooLarge:
		return true
	case job.Kind == HalfJob, job.IsRefused: // Bisect finds a bad image without slowing down the rest.
		return false
	}
	return r.limit != Size{} || archive.hasWorkedSince(r.failedAt)
}

// reduce halves the jobs, and limits them to a third of the bytes that got through. Such a job still passes a
// time limit if it shares the line with another.
func (r *Retry) reduce(now time.Time, job Failure) {
	half := Size{Images: (job.Size.Images + 1) / 2}
	half.Bytes = lowerLimit(job.Size.Bytes*int64(half.Images)/int64(job.Size.Images), max(job.BytesSent/3, MinLearnedBytes))
	if job.IsTooLarge { // One huge file says nothing about the number of the others that would fit.
		half.Images = 0
	}
	r.limit = r.limit.Min(half)
	r.arrivedJobs = 0
	r.reduction = reduction{study: r, faultSince: job.StartedAt, from: max(r.reduction.from, job.Size.Bytes), to: r.limit.Bytes}
	if job.isCutOff() { // Any other upload may have been doomed since its start, by an outage that is over.
		r.reduction.faultSince = now
	}
}

// isBlamed reports whether a resend has failed twice although the archive has worked in between.
func (r *Retry) isBlamed(job Failure, archive *Health) bool {
	return job.Kind == ResendJob && archive.hasWorkedSince(r.attempts.LastAt)
}

func (r *Retry) delayAfter(job Failure, isReduced bool, archive *Health) time.Duration {
	switch {
	case job.Kind == UserJob:
		return RetryDelay
	case r.hasAdvanced, job.IsPartial, job.isCutOff() && (isReduced || job.WasUntried):
		return ShortRetryDelay
	case r.isBlamed(job, archive):
		previous := r.attempts.NextAt.Sub(r.attempts.LastAt)
		return min(max(2*previous, RetryDelay), MaxRetryDelay)
	case job.TimedOut, !job.IsForwarded:
		return RetryDelay
	case archive.IsDown():
		return 0 // The archive's pause is enough, and the study follows as soon as the archive works.
	case job.WasUntried:
		return ShortRetryDelay
	}
	return RetryDelay
}
