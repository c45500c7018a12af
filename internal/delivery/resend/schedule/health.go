package schedule

import "time"

const (
	// The archive seems down after this many jobs in a row have failed. The higher number applies to
	// failures that the study may have caused.
	failuresUntilDown          = 2
	ambiguousFailuresUntilDown = 20
	// slowFailuresUntilHung is high enough for a good study to have had its turn behind two that hang.
	slowFailuresUntilHung = 4
)

// Upload describes the end of an upload, which may belong to a user's job.
type Upload struct {
	Bytes    int64
	Duration time.Duration
	Failed   bool
	// HasStored is true if the archive has stored any image, even if the upload has failed.
	HasStored bool
	// IsInterrupted is true if the upload has timed out or was cut off.
	IsInterrupted bool
}

// Health decides whether an archive is down. The zero value is an archive that works.
type Health struct {
	workedAt time.Time // An upload last succeeded or stored an image then.
	storedAt time.Time
	failedAt time.Time

	streak failureStreak
}

// failureStreak describes the failures since the archive last worked.
type failureStreak struct {
	uploads int
	// slowUploadsAt has the ends of the last slowFailuresUntilHung slow uploads that were interrupted, the oldest first.
	slowUploadsAt []time.Time

	jobs        int       // Only the engine's own jobs count, because a script may repeat one bad study.
	pausedSince time.Time // It is zero until enough jobs have failed.
}

func (h *Health) recordUpload(now time.Time, upload Upload) {
	if upload.Failed {
		h.failedAt = now
	}
	if upload.HasStored {
		h.storedAt = now
	}
	if upload.HasStored || !upload.Failed {
		h.workedAt = now
		h.streak = failureStreak{}
		return
	}
	h.streak.uploads++
	if upload.IsInterrupted && upload.Duration >= SlowUpload {
		h.streak.slowUploadsAt = append(h.streak.slowUploadsAt, now)
		h.streak.slowUploadsAt = h.streak.slowUploadsAt[max(0, len(h.streak.slowUploadsAt)-slowFailuresUntilHung):]
	}
}

func (h *Health) recordFailedJob(now time.Time, isAmbiguous bool) {
	threshold := failuresUntilDown
	if isAmbiguous {
		threshold = ambiguousFailuresUntilDown
	}
	h.streak.jobs++
	if h.streak.pausedSince.IsZero() && h.streak.jobs >= threshold {
		h.streak.pausedSince = now
	}
}

// ResumeOutage treats the archive as down, because it was down before a restart. A probe may follow at once.
func (h *Health) ResumeOutage(now time.Time) {
	h.failedAt = now
	h.streak = failureStreak{uploads: 1, jobs: failuresUntilDown, pausedSince: now}
}

// IsFailing reports whether the last upload has failed without storing anything.
func (h *Health) IsFailing() bool { return h.streak.uploads > 0 }

// IsDown reports whether so many jobs have failed that only probes are sent. Jobs also fail without an
// upload, if Orthanc cannot read their files, and that must delay only retries.
func (h *Health) IsDown() bool { return !h.streak.pausedSince.IsZero() && h.IsFailing() }

// HangsSince reports whether several uploads have timed out or were cut off since a time, and none has worked
// after them.
func (h *Health) HangsSince(since time.Time) bool {
	times := h.streak.slowUploadsAt
	return len(times) == slowFailuresUntilHung && times[0].After(since)
}

// FailedAt returns when an upload last failed, or the zero time.
func (h *Health) FailedAt() time.Time { return h.failedAt }

// StoredAt returns when the archive last stored an image, or the zero time.
func (h *Health) StoredAt() time.Time { return h.storedAt }

// hasWorkedSince reports false for the zero time, which stands for an event that has not happened.
func (h *Health) hasWorkedSince(since time.Time) bool {
	return !since.IsZero() && h.workedAt.After(since)
}
