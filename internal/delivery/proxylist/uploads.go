package proxylist

import (
	"cmp"
	"context"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

// These are the causes of a lost entry.
var (
	causeRejected = cause.Cause{Kind: cause.WrongLogin, Text: "uploads were rejected before they were read, because Orthanc's entry for the server has a wrong user or password, or its job had its own Authorization header"}
	causeFull     = cause.Cause{Kind: cause.ListFull, Text: "the list of unsent studies was full, so it lacks some of the images that have failed"}
	causeDamaged  = cause.Cause{Kind: cause.ListDamaged, Text: "the stored list of unsent studies was damaged, so earlier failures may be missing from it; give verify a --since that covers them"}
)

// These are added to the cause of a study that is held.
var (
	causeOwnHeaders = cause.Text("the job may have had its own HttpHeaders, which a resend would omit")
	causeCancelled  = cause.Text("a job was cancelled or paused during the upload")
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
	if l.Capabilities().TracksFailedJobs {
		return policy, finishInEngine
	}
	to := archives.NewDestination(request.Server, request.URL)
	if isEnginesJob := l.cfg.Engine != nil && request.Batch != ""; isEnginesJob { // The engine lists its own failures.
		return policy, func(result upload.Result) {
			l.confirmForwarded(to, result)
			finishInEngine(result)
		}
	}
	policy.ReadRest = true
	beganAt := time.Now()
	done, isTracked := l.uploads.Track("upload")
	key := studyKey{to.Hash, request.First.Study}
	l.countRunning(key, 1)
	return policy, func(result upload.Result) {
		defer l.countRunning(key, -1)
		if isTracked {
			defer done()
		}
		if !l.Capabilities().TracksFailedJobs { // An upload can begin before Orthanc's version is known.
			if s := l.record(request, result, beganAt); len(s.fates) > 0 && request.OnListed != nil {
				request.OnListed(s)
			}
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
		l.addLossLocked(Record{To: archives.NewDestination(server, url), Since: time.Now(), FailedAt: time.Now()}, causeRejected)
	}
}

// NoteCancel takes the notice that a user wants to cancel or pause a job. Nothing says which upload belongs to that job, so
// the studies of all running uploads are held if those fail.
func (l *List) NoteCancel() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancelAt = time.Now()
}

// record applies the result of an upload, and returns the entries that have taken its images.
func (l *List) record(request upload.Request, result upload.Result, beganAt time.Time) *listing {
	failure := l.describeFailure(request, result, beganAt)
	l.awaitLoading(l.tasks.Context()) // A confirmation would otherwise miss the stored entries.
	doubtful := l.findDoubtfulDuplicates(failure.To.Hash, result)
	otherIDs := l.findOtherIDs(result)
	l.mu.Lock()
	defer l.mu.Unlock()
	var addedCause cause.Cause
	if request.Headers != "" {
		failure.Hold = resend.HoldOwnHeaders
		addedCause = causeOwnHeaders
	} else if l.cancelAt.After(beganAt) {
		failure.Hold = resend.HoldCancelled
		addedCause = causeCancelled
	}
	if !result.IsComplete || result.IsInterrupted {
		failure.PartialUploads = untraceable()
		if failure.Hold == "" && !result.IsInterrupted && request.First.UID != "" { // Nothing else may be resent from its job.
			failure.PartialUploads = []PartialUpload{{FailedAt: failure.FailedAt, Image: HashOf(request.First.UID)}}
		}
	}
	failed, confirmed := l.sortImagesLocked(result, failure, doubtful)
	l.confirmLocked(failure.To, request.Headers, confirmed, result)
	var seen []SeenStudy
	var entries []*entry
	for _, r := range failed {
		if !addedCause.IsZero() {
			r.Cause = r.Cause.And(addedCause)
		}
		r.OrthancID = otherIDs[r.Study]
		entries = append(entries, l.addLocked(*r, request.Headers))
		seen = append(seen, r.seen())
	}
	var unknown *entry
	if result.IsInterrupted {
		unknown = l.addUncheckedLocked(failure, causeInterrupted, seen)
	} else if !result.IsComplete {
		unknown = l.addUncheckedLocked(failure, causePartlyRead, seen)
	}
	// Later failures share the entry for unknown studies, so it stands only for an upload that has no entry of its own.
	if len(entries) == 0 && unknown != nil {
		entries = append(entries, unknown)
	}
	return l.newListingLocked(entries)
}

// describeFailure returns what the records of all studies of a failed upload have in common.
func (l *List) describeFailure(request upload.Request, result upload.Result, beganAt time.Time) Record {
	now := time.Now()
	failure := Record{
		To: archives.NewDestination(request.Server, request.URL), Cause: cmp.Or(result.Cause, upload.CauseUnconfirmed),
		Since: now, FailedAt: now, Uploads: 1, IsIncomplete: !result.IsComplete,
	}
	if l.cfg.Engine == nil {
		failure.Host = request.Host
		if result.IsInterrupted || now.Sub(beganAt) > slowUpload {
			failure.SlowAt = now
		}
	}
	return failure
}

// sortImagesLocked returns a copy of failure for each study with unsent images, and the confirmed images of each listed
// study. A successful upload of a study that is not listed thus costs no hashing.
func (l *List) sortImagesLocked(result upload.Result, failure Record, doubtful map[dicomweb.Image]bool) (failed map[string]*Record, confirmed map[string][]ImageKey) {
	failed = map[string]*Record{}
	confirmed = map[string][]ImageKey{}
	unsent := map[string][]ImageKey{}
	rejected := map[string][]ImageKey{}
	for image, outcome := range result.Images {
		if image.Study == "" { // It would change the entry for unknown studies. Result.IsComplete covers its failure.
			continue
		}
		// The archive cannot be trusted with an image of an upload that was cut off.
		if outcome.IsConfirmed() && result.IsComplete && !doubtful[image] {
			if len(l.byStudy[studyKey{failure.To.Hash, image.Study}]) > 0 {
				confirmed[image.Study] = append(confirmed[image.Study], KeyOf(image.SeriesUID, image.UID))
			}
			continue
		}
		r := failed[image.Study]
		if r == nil {
			r = new(failure)
			r.Study = image.Study
			failed[image.Study] = r
		}
		unsent[image.Study] = append(unsent[image.Study], KeyOf(image.SeriesUID, image.UID))
		r.StudyUID = max(r.StudyUID, uncertainStudyUID(image))
		if doubtful[image] {
			r.SharesUID = true
			r.Cause = resend.CauseSharedUID
		}
		if outcome == upload.OutcomeRefused || doubtful[image] {
			r.Hold = cmp.Or(failure.Hold, resend.HoldRefused)
			rejected[image.Study] = append(rejected[image.Study], KeyOf(image.SeriesUID, image.UID))
		}
	}
	for study, r := range failed {
		r.Images = NewImageSet(unsent[study]...)
		if r.Hold == resend.HoldRefused {
			r.NotRejected = r.Images.Without(rejected[study])
		}
	}
	return failed, confirmed
}

// uncertainStudyUID returns the value of Record.StudyUID for an image.
func uncertainStudyUID(image dicomweb.Image) Hash {
	if !image.Uncertain {
		return 0
	}
	return HashOf(image.StudyUID)
}

// confirmLocked removes the images that the archive has confirmed. An incomplete entry leaves only with a successful
// upload that has all images which were ever seen of it, because only that is likely to be a repetition of the job.
func (l *List) confirmLocked(to archives.Destination, headers string, confirmed map[string][]ImageKey, result upload.Result) {
	hasRepeatedJob := false
	for study, images := range confirmed {
		e := l.findLocked(Record{To: to, Study: study}, headers)
		if e == nil {
			continue
		}
		left := e.Images.Without(images)
		isRepetition := e.IsIncomplete && !result.Failed && e.size() > 0 && left.Len()+e.Confirmed.Without(images).Len() == 0
		hasRepeatedJob = hasRepeatedJob || isRepetition
		if isRepetition || !e.IsIncomplete && left.Len() == 0 {
			l.removeLocked(e, upload.FateArrived)
			continue
		}
		l.updateLocked(e, func() {
			e.Images = left
			if e.IsIncomplete {
				e.Confirmed = e.Confirmed.with(images)
			}
			if e.Hold == resend.HoldRefused && e.rejected().Len() == 0 {
				e.Hold = ""
			}
		})
	}
	if hasRepeatedJob && headers == "" {
		l.noteInUncheckedLocked(to.Hash, deliveredStudies(result)...)
	}
}
