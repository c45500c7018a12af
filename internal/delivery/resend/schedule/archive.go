// Package schedule decides which study is sent next to an archive, when, and with how large a job. It calls
// nothing, takes no lock and reads no clock: the resend engine tells it the results of jobs, and asks it for the
// next study.
//
//	Archive      chooses the next study, and passes the results of jobs on to the other types
//	Health       decides whether the archive is down
//	Retry        decides the time and the size of one study's next attempt
//	learnedSize  decides the size with which later studies begin
//
// A study is either untried, or has failed and waits for a retry. While the archive works, the two kinds
// take turns. Among the untried studies, the newest and the oldest take turns, so that an urgent study
// does not wait for an import, and the import still ends.
//
// After some jobs in a row have failed, the archive seems down, and only probes are sent. The fault may
// still lie with the studies, so the newest untried study has a pause of its own, which no retry can use
// up. One further probe follows it, so that a stream of bad studies does not keep back the older ones.
package schedule

import (
	"iter"
	"slices"
	"time"
)

const (
	// MinPause is the first pause between two probes.
	MinPause = 15 * time.Second
	// MaxPause bounds the pause, which doubles.
	MaxPause = 4 * time.Minute
	// SlowJobAge is the age at which an open job stops blocking the next one after a failure.
	SlowJobAge = time.Minute
)

// Turn says why a study was chosen.
type Turn int

// The values of Turn.
const (
	NoTurn Turn = iota // Nothing is to be sent now, or a job was started on request.
	Newest
	Oldest
	Again // The study has failed before.
	Rest  // The study is being sent in parts.
)

// Load describes the automatic jobs of one archive.
type Load struct {
	OpenSince []time.Time // It has the start of each open job.
	Limit     int         // See JobLimit.
	NeedsLine bool        // One of the jobs belongs to a study with Study.NeedsLine.
}

// JobLimit returns how many automatic jobs one archive may have. That is at most half of Orthanc's job
// workers. It is less if several archives have Forward, so that one worker stays free even if all of them hang.
func JobLimit(workers, archivesWithForward int) int {
	return max(1, min(workers/2, (workers-1)/max(1, archivesWithForward)))
}

// Archive is the schedule of one destination. The zero value is ready for use. It is not safe for
// concurrent use.
type Archive struct {
	Health
	learned learnedSize

	newestAt time.Time // The newest untried study may probe from then on.
	otherAt  time.Time // Any other study may probe from then on.

	isRetrysTurn  bool
	isOldestsTurn bool
	wasPromising  bool // The last retry went to a promising study.
}

// RecordUpload notes the end of any upload to the archive, including those of users' jobs.
func (a *Archive) RecordUpload(now time.Time, upload Upload) {
	a.recordUpload(now, upload)
	if !upload.Failed {
		a.learned.recordUpload(upload.Bytes)
	}
	if !a.IsFailing() {
		a.EndPause()
	}
}

// RecordArrival notes that a ResendJob has delivered all of its images.
func (a *Archive) RecordArrival(now time.Time, study *Retry) {
	a.learned.recordReduction(now, study.recordArrival())
}

// RecordFailure schedules the next attempt of a study whose job has failed. Unless the study itself is at
// fault, the failure also counts against the archive.
func (a *Archive) RecordFailure(now time.Time, study *Retry, job Failure) {
	isBlamed := study.isBlamed(job, &a.Health)
	study.recordFailure(now, job, &a.Health)
	if job.Size.Images == 1 {
		a.learned.recordBadImage(study)
	}
	if job.mayShowOutage() && !isBlamed {
		a.pauseAfter(now, job)
	}
}

// FirstLimit returns the limit for the jobs of a study that has not failed.
func (a *Archive) FirstLimit(now time.Time) Size { return Size{Bytes: a.learned.limitAt(now)} }

// NextLimit returns the limit for the next job of a study, or the zero value if it may be as large as usual.
func (a *Archive) NextLimit(now time.Time, study *Retry) Size {
	return study.limit.Min(a.FirstLimit(now))
}

// pauseAfter begins the next pause if enough jobs in a row have failed.
func (a *Archive) pauseAfter(now time.Time, job Failure) {
	pausedSince := a.streak.pausedSince
	a.recordFailedJob(now, job.IsAmbiguous)
	if pausedSince.IsZero() {
		if !a.streak.pausedSince.IsZero() {
			a.newestAt = now.Add(MinPause)
			a.otherAt = now.Add(MinPause)
		}
		return
	}
	// A pause as long as all earlier ones together doubles each time, however many jobs fail.
	pause := min(now.Sub(pausedSince)+MinPause, MaxPause)
	if job.Turn == Newest {
		// The time of the job counts towards the pause, so that slow failures do not add to a new study's wait.
		a.newestAt = later(job.StartedAt.Add(pause), now.Add(MinPause))
		a.otherAt = now
	} else {
		a.otherAt = now.Add(pause)
	}
}

// EndPause lets the next probes go at once. The archive counts as down until one of them succeeds.
func (a *Archive) EndPause() {
	a.newestAt = time.Time{}
	a.otherAt = time.Time{}
}

// IsPaused reports whether the archive is down, and no probe is allowed or under way.
func (a *Archive) IsPaused(now time.Time) bool {
	return a.IsDown() && now.Before(a.newestAt) && now.Before(a.otherAt)
}

// NextAttemptAt returns the earliest time at which a study can be sent.
func (a *Archive) NextAttemptAt(s Study) time.Time {
	switch {
	case !s.IsUntried:
		return later(s.NotBefore, a.otherAt)
	case !a.IsDown():
		return s.NotBefore
	case a.newestAt.Before(a.otherAt):
		return later(s.NotBefore, a.newestAt)
	}
	return later(s.NotBefore, a.otherAt)
}

// HasRoom reports whether another automatic job may start. After a failure or with Load.NeedsLine, only
// one is allowed, or two if that one is slow, so that a hanging study cannot block the others.
func (a *Archive) HasRoom(now time.Time, load Load) bool {
	isSlow := func(startedAt time.Time) bool { return now.Sub(startedAt) > SlowJobAge }
	limit := 1
	if !a.IsFailing() && !load.NeedsLine {
		limit = load.Limit
	} else if slices.ContainsFunc(load.OpenSince, isSlow) {
		limit = min(load.Limit, 2)
	}
	return len(load.OpenSince) < limit
}

// Next returns the study to send now and uses up its turn, or returns NoTurn. It reads the studies only if
// something could be sent. IsAvailable may be costly, so it is asked only about studies that would be chosen.
func (a *Archive) Next(now time.Time, load Load, studies iter.Seq[Study], isAvailable func(Study) bool) (Study, Turn) {
	if !a.HasRoom(now, load) || a.IsPaused(now) {
		return Study{}, NoTurn
	}
	best := findCandidates(now, studies, isAvailable)
	if best.underWay.Work != nil && !a.IsDown() {
		return best.underWay, Rest
	}
	switch turn := a.takeTurn(now, best.newest.Work != nil, best.retry.Work != nil && !now.Before(a.otherAt)); turn {
	case Newest:
		return best.newest, turn
	case Oldest:
		return best.oldest, turn
	case Again:
		return a.takeRetry(now, load, best)
	default:
		return Study{}, NoTurn
	}
}

// takeRetry chooses among the retries. One that needs the line keeps its turn until the open jobs have ended.
func (a *Archive) takeRetry(now time.Time, load Load, best candidates) (Study, Turn) {
	study := best.retry
	isPromisingsTurn := best.promising.Work != nil && !a.wasPromising
	if isPromisingsTurn {
		study = best.promising
	}
	load.NeedsLine = study.NeedsLine
	a.isRetrysTurn = !a.HasRoom(now, load)
	if a.isRetrysTurn {
		return Study{}, NoTurn
	}
	a.wasPromising = isPromisingsTurn
	return study, Again
}

func (a *Archive) takeTurn(now time.Time, hasUntried, hasRetry bool) Turn {
	if a.IsDown() {
		if hasUntried && !now.Before(a.newestAt) {
			return Newest
		}
		hasUntried = hasUntried && !now.Before(a.otherAt)
	}
	if hasRetry && (a.isRetrysTurn || !hasUntried) {
		return Again
	}
	if !hasUntried {
		return NoTurn
	}
	a.isRetrysTurn = true
	if a.isOldestsTurn || a.IsDown() {
		a.isOldestsTurn = false
		return Oldest
	}
	a.isOldestsTurn = true
	return Newest
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
