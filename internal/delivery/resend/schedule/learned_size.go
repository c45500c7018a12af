package schedule

import "time"

const (
	// MinLearnedBytes keeps the jobs of new studies efficient, because each job costs half a second.
	MinLearnedBytes = 4_000_000
	// A learned size doubles after each growthInterval, and is forgotten after LearnedSizeLifetime. If the
	// gateway's limit still exists, that costs a few failed uploads a day.
	growthInterval = 6 * time.Hour
	// LearnedSizeLifetime is the time after which studies begin with whole jobs again.
	LearnedSizeLifetime = 24 * time.Hour
	// largeUploadsUntilRefuted is more than one, because a large job can pass between two resets of the line,
	// or while it has the line to itself.
	largeUploadsUntilRefuted = 4
)

// reduction says that a job of a study has failed, and how large its next jobs may be.
type reduction struct {
	study      *Retry
	faultSince time.Time // The fault that ended the job existed then, or later.
	from, to   int64     // bytes
}

// learnedSize decides how large the first jobs of a study may be. It learns a size from two studies whose
// jobs arrived only after a reduction. One such study may be bad, or may have met an outage. The second must
// have failed after the smaller job of the first had arrived, so one outage cannot explain both.
type learnedSize struct {
	bytes     int64
	learnedAt time.Time

	precedent    reduction // This is the first of the two studies.
	precedentAt  time.Time // Its smaller job arrived then.
	largeUploads int       // This many have arrived since then, although they were as large as its failed job.
}

// limitAt returns zero if jobs are not limited.
func (l *learnedSize) limitAt(now time.Time) int64 {
	age := max(0, now.Sub(l.learnedAt))
	if age >= LearnedSizeLifetime {
		return 0
	}
	return l.bytes << (age / growthInterval)
}

// recordReduction notes that a job has arrived after a reduction.
func (l *learnedSize) recordReduction(now time.Time, proven reduction) {
	hasPrecedent := l.precedent.study != nil && now.Sub(l.precedentAt) < LearnedSizeLifetime
	switch {
	case proven.from <= MinLearnedBytes: // No size that can be learned would have avoided that failure.
		return
	case !hasPrecedent, proven.study == l.precedent.study:
	case proven.faultSince.Before(l.precedentAt):
		return
	default:
		l.bytes = max(proven.to, l.precedent.to, MinLearnedBytes)
		l.learnedAt = now
	}
	l.precedent = proven
	l.precedentAt = now
	l.largeUploads = 0
}

// recordUpload notes an upload that has succeeded.
func (l *learnedSize) recordUpload(bytes int64) {
	if bytes >= l.precedent.from {
		l.largeUploads++
	}
	if l.largeUploads >= largeUploadsUntilRefuted {
		l.precedent = reduction{}
	}
}

// recordBadImage notes that a single image of a study has failed, which explains its earlier failures.
func (l *learnedSize) recordBadImage(study *Retry) {
	if l.precedent.study == study {
		l.precedent = reduction{}
	}
}
