package proof

import (
	"slices"
	"time"

	"orthanc-oauth/internal/domain/upload"
)

const (
	// JobEndDelay bounds the time from the end of an upload to the end of its job. It is half a
	// second on an idle machine.
	JobEndDelay = 2 * time.Second
	// lateResultTimeout is how long a job that has succeeded waits for the result of its upload. The
	// proxy reports it just after Orthanc has the response, but a busy machine can delay that.
	lateResultTimeout = 30 * time.Second
)

// Evidence is what the uploads say about one job that has ended.
type Evidence struct {
	// candidates are the uploads that may belong to the job.
	candidates []*Uploads
	// matched is true if the candidates contain instances of the job, and no others. Otherwise they
	// merely ended at the right time, and can only explain a failure.
	matched bool
	// incomplete is true if the proxy has yet to report the result of a candidate.
	incomplete bool

	job            *Job
	headers        []string // See possibleHeaders.
	revealsFailure bool     // See showsFailure.

	// These fields are set only if the ids in the uploads do not prove the whole job. The keys are Orthanc's ids.
	uids               map[string]string // It lacks the instances that were deleted.
	uniqueUIDs         map[string]string // See UncertainUIDs.
	sharedUIDs         map[string]string // See SetSharedUIDs.
	deletedAfterUpload bool              // See CountDeletedInstances.
}

// IsIncomplete reports whether the proxy has yet to report the result of a candidate.
func (v *Evidence) IsIncomplete() bool { return v.incomplete }

// IsMatched reports whether the candidates contain instances of the job, and no others.
func (v *Evidence) IsMatched() bool { return v.matched }

// RevealsFailure reports whether a job that has vanished has in fact failed.
func (v *Evidence) RevealsFailure() bool { return v.revealsFailure }

// Gather returns the evidence about a job that has ended. UIDs has those of the job's remaining instances by
// Orthanc's id, if they have been looked up. HasJob reports whether a job that is not yet settled has an instance.
func (l *Log) Gather(j Job, uids map[string]string, suspectsOwnHeaders bool, hasJob func(hash, instance string) bool) Evidence {
	uidSet := make(map[string]bool, len(uids))
	for _, uid := range uids {
		uidSet[uid] = true
	}
	v := l.findCandidates(&j, uidSet, hasJob)
	v.job = &j
	v.uids = uids
	if v.revealsFailure = j.MayHaveFailed && v.showsFailure(); v.revealsFailure {
		j.Failed = true
		j.HasRun = true
	}
	v.headers = v.possibleHeaders(&j, suspectsOwnHeaders)
	return v
}

// WithoutUpload returns the evidence about images that were never sent.
func WithoutUpload() Evidence { return Evidence{job: &Job{}, headers: []string{""}} }

// findCandidates finds the uploads of a job. UIDs are those of the job's instances, if they
// have been looked up.
func (l *Log) findCandidates(j *Job, uids map[string]bool, hasJob func(hash, instance string) bool) Evidence {
	switch {
	case j.Marked != nil:
		return newEvidence(j, []*Uploads{j.Marked}, true)
	case j.Uploads != nil && j.isIdentified() && l.byBoundary[j.Uploads.boundary] == j.Uploads:
		return newEvidence(j, []*Uploads{j.Uploads}, true)
	case j.IsOwn, j.Restored:
		return Evidence{}
	}
	instances := j.instanceSet()
	var matching, simultaneous []*Uploads
	for _, uploads := range l.possiblyOf(j) {
		endedWithJob := j.ranToEnd() && uploads.active == 0 && j.EndedAt.Sub(uploads.endedAt) < JobEndDelay
		switch {
		case uploads.claimed, !j.wasOpenAt(uploads.beganAt):
		case !j.isIdentified():
			if endedWithJob && !uploads.guessed && !hasJob(uploads.to.Hash, uploads.first.ID) {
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
func newEvidence(j *Job, candidates []*Uploads, matched bool) Evidence {
	isActive := func(uploads *Uploads) bool { return uploads.active > 0 }
	v := Evidence{candidates: candidates, matched: matched}
	if waited := time.Since(j.EndedAt); v.some(isActive) {
		hasNoResult := !v.some(func(uploads *Uploads) bool { return uploads.active == 0 })
		v.incomplete = waited < JobEndDelay || j.Succeeded && hasNoResult && waited < lateResultTimeout
	}
	if !v.incomplete && j.ranToEnd() {
		v.exclude(isActive)
	}
	if j.Succeeded {
		v.narrowForSuccess(j)
	} else {
		v.exclude(func(uploads *Uploads) bool { return uploads.active == 0 && !uploads.lastFailed })
	}
	return v
}

// exclude removes the candidates that are unlikely, unless that would leave none.
func (v *Evidence) exclude(isUnlikely func(*Uploads) bool) {
	if rest := slices.DeleteFunc(slices.Clone(v.candidates), isUnlikely); len(rest) > 0 {
		v.candidates = rest
	}
}

// narrowForSuccess uses the fact that a job with a single upload succeeds only if the archive has
// confirmed that upload.
func (v *Evidence) narrowForSuccess(j *Job) {
	isSingle := func(uploads *Uploads) bool { return uploads.count == 1 && uploads.active == 0 }
	v.exclude(func(uploads *Uploads) bool { return isSingle(uploads) && uploads.lastFailed })
	if !v.matched || len(v.candidates) == 1 {
		return
	}
	isWhole := func(uploads *Uploads) bool { return uploads.failure == nil && uploads.confirmsAll(j.Instances) }
	whole := slices.IndexFunc(v.candidates, isWhole)
	if whole < 0 {
		return
	}
	chosen := v.candidates[whole]
	v.exclude(func(uploads *Uploads) bool { return isSingle(uploads) && !isWhole(uploads) })
	if !v.some(func(uploads *Uploads) bool { return uploads.headers != chosen.headers }) {
		// Whichever job has made it, this upload has delivered everything. Of several such uploads,
		// the oldest is taken, because the others may be the only ones that count for newer jobs.
		v.exclude(func(uploads *Uploads) bool { return !isWhole(uploads) })
		oldest := slices.MinFunc(v.candidates, func(a, b *Uploads) int { return a.beganAt.Compare(b.beganAt) })
		v.candidates = []*Uploads{oldest}
	}
}

func (v *Evidence) some(test func(*Uploads) bool) bool {
	return slices.ContainsFunc(v.candidates, test)
}

// Only returns the uploads of the job if there is no doubt about them, and otherwise nil.
func (v *Evidence) Only() *Uploads {
	if v.matched && len(v.candidates) == 1 {
		return v.candidates[0]
	}
	return nil
}

// showsFailure reports whether a job that Orthanc has forgotten has failed, although the event of
// that failure is late. The job was not cancelled in the queue, because it has made an upload.
func (v *Evidence) showsFailure() bool {
	uploads := v.Only()
	return uploads != nil && uploads.active == 0 && uploads.lastFailed
}

// FailedUploads returns one of the candidates that have failed, or nil.
func (v *Evidence) FailedUploads() *Uploads {
	for _, uploads := range v.candidates {
		if uploads.failure != nil {
			return uploads
		}
	}
	return nil
}

// Failure returns the failure of one of the candidates, or nil.
func (v *Evidence) Failure() *upload.Result {
	if uploads := v.FailedUploads(); uploads != nil {
		return uploads.failure
	}
	return nil
}

// possibleHeaders returns the digests of the HttpHeaders that the job may have had. The digest ""
// stands for none.
func (v *Evidence) possibleHeaders(j *Job, suspectsOwnHeaders bool) (digests []string) {
	switch {
	case j.IsOwn:
	case v.matched && j.HasRun:
		for _, uploads := range v.candidates {
			digests = append(digests, uploads.headers)
		}
		slices.Sort(digests)
		return slices.Compact(digests)
	case suspectsOwnHeaders:
		return []string{upload.UnseenHeaders(j.ID)}
	}
	return []string{""}
}

// MayHaveOwnHeaders reports whether the job may have had its own HttpHeaders.
func (v *Evidence) MayHaveOwnHeaders() bool { return !slices.Equal(v.headers, []string{""}) }

// CandidateCount returns the number of uploads that may belong to the job.
func (v *Evidence) CandidateCount() int { return len(v.candidates) }

// FailedRequests returns the ids of the failed requests. There must be exactly one candidate.
func (v *Evidence) FailedRequests() []string { return slices.Clone(v.candidates[0].failedRequests) }

// HadStoredAfter reports whether the archive had stored an image between a time and the beginning of a candidate.
func (v *Evidence) HadStoredAfter(at time.Time) bool {
	return v.some(func(uploads *Uploads) bool { return uploads.archiveStoredAt.After(at) })
}

// LastEndedAt returns when the last candidate ended. There must be one.
func (v *Evidence) LastEndedAt() time.Time {
	return slices.MaxFunc(v.candidates, func(a, b *Uploads) int { return a.endedAt.Compare(b.endedAt) }).endedAt
}

// Guess attributes a candidate to a job whose content is unknown. There must be one.
func (v *Evidence) Guess() *Uploads {
	// Jobs end in the order of their uploads, give or take half a second.
	uploads := slices.MinFunc(v.candidates, func(a, b *Uploads) int { return a.endedAt.Compare(b.endedAt) })
	uploads.guessed = true
	if len(v.candidates) > 1 {
		for _, candidate := range v.candidates {
			candidate.failedRequests = nil // No job id is better than a wrong one.
		}
	}
	return uploads
}
