package schedule

import (
	"cmp"
	"iter"
	"time"
)

const (
	// RetryDelay is the time from a failure to the automatic resend. It leaves room for scripts that retry
	// by themselves, and keeps a study that hangs from blocking a job worker again at once.
	RetryDelay = 5 * time.Minute
	// ForwardRetryDelay replaces it after the first failure of a forwarded study, which no script retries.
	ForwardRetryDelay = 30 * time.Second
	// MaxRetryDelay bounds the delay of a study that keeps failing while others arrive.
	MaxRetryDelay = time.Hour
)

// Study describes images of one study that could be sent in one job.
type Study struct {
	Work any // It is the caller's handle, and must not be nil.

	NotBefore time.Time
	IsUntried bool
	// DueAt and then Seq, the place in Orthanc's log, say which of two untried studies is the newer one.
	DueAt time.Time
	Seq   int64
	// Attempts is the number of failed resends. The study with the fewest is retried first, so that one that
	// always fails cannot keep others waiting.
	Attempts int
}

// CompareAge orders untried studies, the oldest first.
func CompareAge(a, b Study) int { return cmp.Or(a.DueAt.Compare(b.DueAt), cmp.Compare(a.Seq, b.Seq)) }

// findBest returns the study that each kind of turn would send.
func findBest(now time.Time, studies iter.Seq[Study], isAvailable func(Study) bool) map[Turn]Study {
	var newest, oldest, retry Study
	for s := range studies {
		if now.Before(s.NotBefore) {
			continue
		}
		if !s.IsUntried {
			goesFirst := retry.Work == nil || cmp.Or(cmp.Compare(s.Attempts, retry.Attempts), s.NotBefore.Compare(retry.NotBefore)) < 0
			if goesFirst && isAvailable(s) {
				retry = s
			}
			continue
		}
		if (newest.Work == nil || CompareAge(s, newest) > 0) && isAvailable(s) {
			newest = s
		}
		if (oldest.Work == nil || CompareAge(s, oldest) < 0) && isAvailable(s) {
			oldest = s
		}
	}
	best := map[Turn]Study{}
	for turn, s := range map[Turn]Study{Newest: newest, Oldest: oldest, Retry: retry} {
		if s.Work != nil {
			best[turn] = s
		}
	}
	return best
}

// Failure describes a job of the engine that has failed.
type Failure struct {
	Turn      Turn
	StartedAt time.Time
	// IsAmbiguous is true if the study may have caused the failure, as with status 500.
	IsAmbiguous bool
	TimedOut    bool

	// IsForwarded is true if the server has Forward, and IsFirst if the study was untried.
	IsForwarded, IsFirst bool
	// PreviousAt is when the study's previous resend failed, or zero. PreviousDelay followed that failure.
	PreviousAt    time.Time
	PreviousDelay time.Duration
}

// BlamesStudy reports whether a study has failed twice although the archive has accepted others in between.
func (a *Archive) BlamesStudy(job Failure) bool {
	return !job.PreviousAt.IsZero() && a.confirmedAt.After(job.PreviousAt)
}

// DelayAfter returns how long a study waits after a failure. It must be called before RecordFailedJob.
func (a *Archive) DelayAfter(job Failure) time.Duration {
	switch {
	case a.BlamesStudy(job):
		return min(max(2*job.PreviousDelay, RetryDelay), MaxRetryDelay)
	case job.TimedOut, !job.IsForwarded:
		return RetryDelay
	case a.IsDown():
		return 0 // The archive's pause is enough, and the study follows as soon as the archive works.
	case job.IsFirst:
		return ForwardRetryDelay
	}
	return RetryDelay
}
