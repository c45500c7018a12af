// Package schedule decides which study is sent next to an archive, and when. It calls nothing and reads
// no clock: the resend engine tells it the results of jobs, and asks it for the next study.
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

	// The pauses begin after this many jobs in a row have failed. The higher number applies to failures
	// that the study may have caused.
	failuresUntilPause          = 2
	ambiguousFailuresUntilPause = 20
)

// Turn says why a study was chosen.
type Turn int

// The values of Turn.
const (
	NoTurn Turn = iota // Nothing is to be sent now, or a job was started on request.
	Newest
	Oldest
	Retry
)

// Load describes the automatic jobs of one archive.
type Load struct {
	OpenSince []time.Time // It has the start of each open job.
	Limit     int         // See JobLimit.
}

// JobLimit returns how many automatic jobs one archive may have. That is at most half of Orthanc's job
// workers. It is less if several archives have Forward, so that one worker stays free even if all of them hang.
func JobLimit(workers, archivesWithForward int) int {
	return max(1, min(workers/2, (workers-1)/max(1, archivesWithForward)))
}

// Archive is the schedule of one destination. The zero value is ready for use. It is not safe for
// concurrent use.
type Archive struct {
	confirmedAt time.Time // The archive last confirmed a whole upload then.
	failedAt    time.Time // An upload last failed then.
	failedJobs  int       // This many of the engine's own jobs have failed since confirmedAt.

	pausedSince time.Time // It is zero until enough jobs have failed.
	newestAt    time.Time // The newest untried study may probe from then on.
	otherAt     time.Time // Any other study may probe from then on.

	isRetrysTurn  bool
	isOldestsTurn bool
}

// RecordUpload notes the end of any upload to the archive, including those of users' jobs.
func (a *Archive) RecordUpload(now time.Time, failed bool) {
	if failed {
		a.failedAt = now
		return
	}
	a.confirmedAt = now
	a.failedJobs = 0
	a.pausedSince = time.Time{}
	a.EndPause()
}

// RecordFailedJob notes that one of the engine's own jobs has failed, and that the archive may be at fault.
// It begins the next pause if enough jobs in a row have failed.
func (a *Archive) RecordFailedJob(now time.Time, job Failure) {
	threshold := failuresUntilPause
	if job.IsAmbiguous {
		threshold = ambiguousFailuresUntilPause
	}
	a.failedJobs++
	if a.pausedSince.IsZero() {
		if a.failedJobs >= threshold {
			a.pausedSince = now
			a.newestAt = now.Add(MinPause)
			a.otherAt = now.Add(MinPause)
		}
		return
	}
	// A pause as long as all earlier ones together doubles each time, however many jobs fail.
	pause := min(now.Sub(a.pausedSince)+MinPause, MaxPause)
	if job.Turn == Newest {
		// The time of the job counts towards the pause, so that slow failures do not add to a new study's wait.
		a.newestAt = later(job.StartedAt.Add(pause), now.Add(MinPause))
		a.otherAt = now
	} else {
		a.otherAt = now.Add(pause)
	}
}

// ResumeOutage treats the archive as down, because it was down before a restart. A probe may follow at once.
func (a *Archive) ResumeOutage(now time.Time) {
	a.failedAt = now
	a.failedJobs = failuresUntilPause
	a.pausedSince = now
}

// EndPause lets the next probes go at once. The archive counts as down until one of them succeeds.
func (a *Archive) EndPause() {
	a.newestAt = time.Time{}
	a.otherAt = time.Time{}
}

// IsDown reports whether the pauses are due to the archive. They also begin if jobs fail without an
// upload, because Orthanc cannot read their files, and that must delay only retries.
func (a *Archive) IsDown() bool { return !a.pausedSince.IsZero() && a.failedAt.After(a.confirmedAt) }

// IsPaused reports whether the archive is down, and no probe is allowed or under way.
func (a *Archive) IsPaused(now time.Time) bool {
	return a.IsDown() && now.Before(a.newestAt) && now.Before(a.otherAt)
}

// FailedAt returns when an upload last failed, or the zero time.
func (a *Archive) FailedAt() time.Time { return a.failedAt }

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

// HasRoom reports whether another automatic job may start. After a failure, only one is allowed, or two if
// that one is slow, so that a hanging study cannot block the others.
func (a *Archive) HasRoom(now time.Time, load Load) bool {
	isSlow := func(startedAt time.Time) bool { return now.Sub(startedAt) > SlowJobAge }
	limit := 1
	if a.failedAt.IsZero() || a.confirmedAt.After(a.failedAt) {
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
	best := findBest(now, studies, isAvailable)
	_, hasUntried := best[Newest]
	_, hasRetry := best[Retry]
	turn := a.takeTurn(now, hasUntried, hasRetry && !now.Before(a.otherAt))
	return best[turn], turn
}

func (a *Archive) takeTurn(now time.Time, hasUntried, hasRetry bool) Turn {
	if a.IsDown() {
		if hasUntried && !now.Before(a.newestAt) {
			return Newest
		}
		hasUntried = hasUntried && !now.Before(a.otherAt)
	}
	if hasRetry && (a.isRetrysTurn || !hasUntried) {
		a.isRetrysTurn = false
		return Retry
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
