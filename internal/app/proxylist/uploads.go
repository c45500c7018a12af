package proxylist

import (
	"cmp"
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/app/dicomweb"
	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/resend/archives"
	"orthanc-oauth/internal/app/resend/upload"
	"orthanc-oauth/internal/app/why"
)

// These are the causes of the entry for unknown studies.
var (
	causeIncomplete  = why.Cause{Kind: why.PartlyRead, Text: "failed uploads were too large to be read to their end, so their jobs may have had further studies; verify checks only recent studies, so also ask whether anybody has sent older ones"}
	causeInterrupted = why.Cause{Kind: why.BrokenOff, Text: "an upload was broken off, as by a stop of Orthanc or of the sidecar, so the studies of other jobs may be missing too"}
	causeKilled      = why.Cause{Kind: why.BrokenOff, Text: "Orthanc or the sidecar crashed or was killed during an upload, so the studies of the running and queued jobs may be missing"}
	causeRejected    = why.Cause{Kind: why.WrongLogin, Text: "uploads were rejected before they were read, because Orthanc's entry for the server has a wrong user or password, or its job had its own Authorization header"}
	causeFull        = why.Cause{Kind: why.ListFull, Text: "the list of unsent studies was full, so it lacks some of the images that have failed"}
	causeDamaged     = why.Cause{Kind: why.ListDamaged, Text: "the stored list of unsent studies was damaged, so earlier failures may be missing from it; give verify a --since that covers them"}
)

// These are added to the cause of a study that is held.
var (
	causeOwnHeaders = why.Text("the job may have had its own HttpHeaders, which a resend would omit")
	causeCancelled  = why.Text("a job was cancelled or paused during the upload")
)

// slowUpload is the time after which a user may have cancelled the job of an upload.
const slowUpload = time.Second

// BeginUpload implements proxy.UploadObserver.
func (l *List) BeginUpload(request upload.Request) (policy upload.Policy, finish func(upload.Result)) {
	policy = upload.Policy{Wanted: context.Background(), AwaitCancel: func() {}}
	finishInEngine := func(upload.Result) {}
	if l.cfg.Engine != nil {
		policy, finishInEngine = l.cfg.Engine.BeginUpload(request)
	}
	// With any DICOMweb plugin, the engine follows its own jobs, which resend what version 1.0.0 has listed.
	if isEnginesJob := l.cfg.Engine != nil && request.Batch != ""; isEnginesJob || l.Capabilities().TracksFailedJobs {
		return policy, finishInEngine
	}
	policy.ReadRest = true
	beganAt := time.Now()
	done, isTracked := l.uploads.Track("upload")
	to := archives.NewDestination(request.Server, request.URL)
	key := studyKey{to.Hash, request.First.Study}
	l.countRunning(key, 1)
	forgetRunning := l.storeWhileRunning(to, beganAt)
	return policy, func(result upload.Result) {
		defer l.countRunning(key, -1)
		if isTracked {
			defer done()
		}
		// This runs before done, so that Close stores the removal.
		defer forgetRunning()
		if !l.Capabilities().TracksFailedJobs { // An upload can begin before Orthanc's version is known.
			l.record(request, result, beganAt)
		}
		finishInEngine(result)
	}
}

func (l *List) countRunning(key studyKey, change int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running[key] += change; l.running[key] == 0 {
		delete(l.running, key)
	}
}

// NoteOwnHeaders implements proxy.UploadObserver. The proxy reads nothing of an upload without valid credentials,
// so its studies are unknown.
func (l *List) NoteOwnHeaders(server, url string) {
	if l.cfg.Engine != nil {
		l.cfg.Engine.NoteOwnHeaders(server, url)
	}
	if l.isInUse() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.addGapLocked(Record{To: archives.NewDestination(server, url), Since: time.Now(), FailedAt: time.Now()}, causeRejected)
	}
}

// NoteCancel takes the notice that a user wants to cancel or pause a job. Nothing says which upload belongs to that job, so
// the studies of all running uploads are held if those fail.
func (l *List) NoteCancel() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancelAt = time.Now()
}

// record applies the result of an upload.
func (l *List) record(request upload.Request, result upload.Result, beganAt time.Time) {
	to := archives.NewDestination(request.Server, request.URL)
	failure := Record{To: to, Cause: cmp.Or(result.Cause, upload.CauseUnconfirmed), Since: time.Now(), Uploads: 1, IsIncomplete: !result.IsComplete}
	failure.FailedAt = failure.Since
	if l.cfg.Engine == nil {
		failure.Host = request.Host
		if result.IsInterrupted || time.Since(beganAt) > slowUpload {
			failure.SlowAt = failure.FailedAt
		}
	}
	l.awaitLoading(l.tasks.Context()) // A confirmation would otherwise miss the stored entries.
	doubtful := l.findDoubtfulDuplicates(to.Hash, result)
	l.mu.Lock()
	defer l.mu.Unlock()
	failed, confirmed := l.sortImagesLocked(result, failure, doubtful)
	for study, hashes := range confirmed {
		l.confirmLocked(studyKey{to.Hash, study}, request.Headers, hashes)
	}
	for _, r := range failed {
		if request.Headers != "" {
			r.Hold = resend.HoldOwnHeaders
			r.Cause = r.Cause.And(causeOwnHeaders)
		} else if l.cancelAt.After(beganAt) {
			r.Hold = resend.HoldCancelled
			r.Cause = r.Cause.And(causeCancelled)
		}
		l.addLocked(*r, request.Headers)
	}
	if result.IsInterrupted {
		l.addGapLocked(failure, causeInterrupted)
	} else if !result.IsComplete {
		l.addGapLocked(failure, causeIncomplete)
	}
}

// sortImagesLocked returns a copy of failure for each study with unsent images, and the confirmed images of each listed
// study. A successful upload of a study that is not listed thus costs no hashing.
func (l *List) sortImagesLocked(result upload.Result, failure Record, doubtful map[dicomweb.Image]bool) (failed map[string]*Record, confirmed map[string]map[Hash]bool) {
	failed = map[string]*Record{}
	confirmed = map[string]map[Hash]bool{}
	for image, outcome := range result.Images {
		// The archive cannot be trusted with an image of an upload that was cut off.
		if outcome.IsConfirmed() && result.IsComplete && !doubtful[image] {
			if len(l.byStudy[studyKey{failure.To.Hash, image.Study}]) == 0 {
				continue
			}
			if confirmed[image.Study] == nil {
				confirmed[image.Study] = map[Hash]bool{}
			}
			confirmed[image.Study][HashOf(image.UID)] = true
			continue
		}
		r := failed[image.Study]
		if r == nil {
			r = new(failure)
			r.Study = image.Study
			failed[image.Study] = r
		}
		r.Images = append(r.Images, HashOf(image.UID))
		if image.Uncertain {
			r.StudyUID = HashOf(image.StudyUID)
		}
		if doubtful[image] {
			r.SharesUID = true
			r.Cause = resend.CauseSharedUID
		}
		if outcome == upload.OutcomeRefused || doubtful[image] {
			r.Hold = resend.HoldRefused
		}
	}
	return failed, confirmed
}

// confirmLocked removes images that the archive has confirmed. An incomplete entry stays even without images.
func (l *List) confirmLocked(key studyKey, headers string, confirmed map[Hash]bool) {
	i := slices.IndexFunc(l.byStudy[key], func(e *entry) bool { return e.isFor(headers) })
	if i < 0 {
		return
	}
	e := l.byStudy[key][i]
	left := slices.DeleteFunc(slices.Clone(e.Images), func(image Hash) bool { return confirmed[image] })
	l.images -= len(e.Images) - len(left)
	e.Images = left
	if len(left) == 0 && !e.IsIncomplete {
		l.removeLocked(e)
	} else {
		l.journal.Put(e.id, e.Record)
	}
}
