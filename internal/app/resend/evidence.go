package resend

import (
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend/upload"
)

const (
	// jobEndDelay bounds the time from the end of an upload to the end of its job. It is half a
	// second on an idle machine.
	jobEndDelay = 2 * time.Second
	// lateResultTimeout is how long a job that has succeeded waits for the result of its upload. The
	// proxy reports it just after Orthanc has the response, but a busy machine can delay that.
	lateResultTimeout = 30 * time.Second
)

// evidence is what the uploads say about one job that has ended.
type evidence struct {
	// candidates are the uploads that may belong to the job.
	candidates []*jobUploads
	// matched is true if the candidates contain instances of the job, and no others. Otherwise they
	// merely ended at the right time, and can only explain a failure.
	matched bool
	// incomplete is true if the proxy has yet to report the result of a candidate.
	incomplete bool
}

// gatherEvidenceLocked finds the uploads of a job. UIDs are those of the job's instances, if they
// have been looked up.
func (s *settler) gatherEvidenceLocked(j *job, uids map[string]bool) evidence {
	switch own := j.submission(); {
	case own != nil && own.uploads != nil:
		return newEvidence(j, []*jobUploads{own.uploads}, true)
	case j.uploads != nil && j.isIdentified() && s.uploads.byBoundary[j.uploads.boundary] == j.uploads:
		return newEvidence(j, []*jobUploads{j.uploads}, true)
	case j.isOwn(), j.restored:
		return evidence{}
	}
	instances := j.instanceSet()
	var matching, simultaneous []*jobUploads
	for _, uploads := range s.uploads.possiblyOfLocked(j) {
		endedWithJob := j.ranToEnd() && uploads.active == 0 && j.endedAt.Sub(uploads.endedAt) < jobEndDelay
		switch {
		case uploads.claimed, !j.wasOpenAt(uploads.beganAt):
		case !j.isIdentified():
			if endedWithJob && !uploads.guessed && !s.jobs.isAnyJobSendingLocked(uploads) {
				simultaneous = append(simultaneous, uploads)
			}
		case uploads.to.Server != j.To.Server, !uploads.hasOnly(instances):
		case instances[uploads.first.ID], uploads.hasAnyUID(uids):
			matching = append(matching, uploads)
		case endedWithJob && uploads.first.UID == "":
			simultaneous = append(simultaneous, uploads)
		}
	}
	if len(matching) > 0 {
		return newEvidence(j, matching, true)
	}
	return newEvidence(j, simultaneous, false)
}

// newEvidence narrows the candidates down as far as the end of the job allows.
func newEvidence(j *job, candidates []*jobUploads, matched bool) evidence {
	isActive := func(uploads *jobUploads) bool { return uploads.active > 0 }
	v := evidence{candidates: candidates, matched: matched}
	if waited := time.Since(j.endedAt); v.some(isActive) {
		hasNoResult := !v.some(func(uploads *jobUploads) bool { return uploads.active == 0 })
		v.incomplete = waited < jobEndDelay || j.end == endSucceeded && hasNoResult && waited < lateResultTimeout
	}
	if !v.incomplete && j.ranToEnd() {
		v.exclude(isActive)
	}
	if j.end == endSucceeded {
		v.narrowForSuccess(j)
	} else {
		v.exclude(func(uploads *jobUploads) bool { return uploads.active == 0 && !uploads.lastFailed })
	}
	return v
}

// exclude removes the candidates that are unlikely, unless that would leave none.
func (v *evidence) exclude(isUnlikely func(*jobUploads) bool) {
	if rest := slices.DeleteFunc(slices.Clone(v.candidates), isUnlikely); len(rest) > 0 {
		v.candidates = rest
	}
}

// narrowForSuccess uses the fact that a job with a single upload succeeds only if the archive has
// confirmed that upload.
func (v *evidence) narrowForSuccess(j *job) {
	isSingle := func(uploads *jobUploads) bool { return uploads.count == 1 && uploads.active == 0 }
	v.exclude(func(uploads *jobUploads) bool { return isSingle(uploads) && uploads.lastFailed })
	if !v.matched || len(v.candidates) == 1 {
		return
	}
	isWhole := func(uploads *jobUploads) bool { return uploads.failure == nil && uploads.confirmsAll(j.Instances) }
	whole := slices.IndexFunc(v.candidates, isWhole)
	if whole < 0 {
		return
	}
	chosen := v.candidates[whole]
	v.exclude(func(uploads *jobUploads) bool { return isSingle(uploads) && !isWhole(uploads) })
	if !v.some(func(uploads *jobUploads) bool { return uploads.headers != chosen.headers }) {
		// Whichever job has made it, this upload has delivered everything. Of several such uploads,
		// the oldest is taken, because the others may be the only ones that count for newer jobs.
		v.exclude(func(uploads *jobUploads) bool { return !isWhole(uploads) })
		oldest := slices.MinFunc(v.candidates, func(a, b *jobUploads) int { return a.beganAt.Compare(b.beganAt) })
		v.candidates = []*jobUploads{oldest}
	}
}

func (v *evidence) some(test func(*jobUploads) bool) bool {
	return slices.ContainsFunc(v.candidates, test)
}

// only returns the uploads of the job if there is no doubt about them, and otherwise nil.
func (v *evidence) only() *jobUploads {
	if v.matched && len(v.candidates) == 1 {
		return v.candidates[0]
	}
	return nil
}

// showsFailure reports whether a job that Orthanc has forgotten has failed, although the event of
// that failure is late. The job was not cancelled in the queue, because it has made an upload.
func (v *evidence) showsFailure(j *job) bool {
	uploads := v.only()
	return uploads != nil && uploads.active == 0 && uploads.lastFailed && !j.Paused && !j.CancelRequested && !j.Cancelled
}

// failedUploads returns one of the candidates that have failed, or nil.
func (v *evidence) failedUploads() *jobUploads {
	for _, uploads := range v.candidates {
		if uploads.failure != nil {
			return uploads
		}
	}
	return nil
}

// failure returns the failure of one of the candidates, or nil.
func (v *evidence) failure() *upload.Result {
	if uploads := v.failedUploads(); uploads != nil {
		return uploads.failure
	}
	return nil
}

// possibleHeaders returns the digests of the HttpHeaders that the job may have had. The digest ""
// stands for none.
func (v *evidence) possibleHeaders(j *job, archive *archiveState) (digests []string) {
	switch {
	case j.isOwn():
	case v.matched && j.hasRun():
		for _, uploads := range v.candidates {
			digests = append(digests, uploads.headers)
		}
		slices.Sort(digests)
		return slices.Compact(digests)
	case archive.suspectsOwnHeaders(j):
		return []string{unseenHeadersOf(j)}
	}
	return []string{""}
}
