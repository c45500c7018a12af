package resend

import (
	"context"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/app/dicomweb"
	"orthanc-oauth/internal/app/resend/upload"
)

// jobUploads combines the uploads of one job. A job that is paused or resubmitted makes several.
type jobUploads struct {
	to       destination
	boundary string
	first    dicomweb.Image
	headers  string // See upload.Request.Headers.

	claimed   bool // The uploads have been matched to a job by their images or their BatchHeader.
	guessed   bool // The uploads have been attributed to a job by their time or their count.
	forbidden bool // An upload was not sent because of upload.Policy.WrongArchive.

	beganAt, endedAt time.Time
	count, active    int
	cancel           context.CancelFunc // It ends upload.Policy.Wanted.
	// archiveStoredAt is when the archive had last stored an image as the last upload began.
	archiveStoredAt time.Time

	images         map[string]sentImage      // by Orthanc's id
	uncertain      map[string]upload.Outcome // by the UIDs of the images whose id is uncertain
	duplicates     map[string]int            // See upload.Result.Duplicates.
	confirmed      int                       // The number of images in the uploads that have not failed.
	lastFailed     bool
	failure        *upload.Result // The first failure, or nil. Later uploads skip the instances of that one.
	failureTiming  uploadTiming
	failedRequests []string
}

// sentImage is an image that an upload contained.
type sentImage struct {
	outcome   upload.Outcome
	uncertain bool // See dicomweb.Image.Uncertain.
}

// record adds the result of one upload.
func (u *jobUploads) record(result upload.Result, requestID string, timing uploadTiming) {
	u.active--
	u.endedAt = time.Now()
	u.lastFailed = result.Failed
	u.confirmed += result.Confirmed
	for image, outcome := range result.Images {
		u.images[image.ID] = sentImage{max(u.images[image.ID].outcome, outcome), image.Uncertain}
		if image.Uncertain && image.UID != "" {
			u.uncertain[image.UID] = max(u.uncertain[image.UID], outcome)
		}
	}
	for uid, count := range result.Duplicates {
		u.duplicates[uid] = max(u.duplicates[uid], count)
	}
	if result.Failed {
		result.Duplicates = nil
		result.Images = nil
		if u.failure == nil {
			u.failure = &result
			u.failureTiming = timing
		}
		u.failedRequests = append(u.failedRequests, requestID)
	}
}

// certainFirstImage returns Orthanc's id of the first image, or "" if that id is uncertain.
func (u *jobUploads) certainFirstImage() string {
	if u.first.Uncertain {
		return ""
	}
	return u.first.ID
}

// hasOnly reports whether the uploads may have contained nothing but these instances.
func (u *jobUploads) hasOnly(instances map[string]bool) bool {
	for id, image := range u.images {
		if !image.uncertain && !instances[id] {
			return false
		}
	}
	return u.first.Uncertain || instances[u.first.ID]
}

// hasAnyUID reports whether one of the uncertain images has one of these UIDs.
func (u *jobUploads) hasAnyUID(uids map[string]bool) bool {
	for uid := range u.uncertain {
		if uids[uid] {
			return true
		}
	}
	return u.first.Uncertain && uids[u.first.UID]
}

// confirmsAll reports whether the archive has confirmed each of these instances.
func (u *jobUploads) confirmsAll(instances []string) bool {
	return !slices.ContainsFunc(instances, func(id string) bool { return !u.images[id].outcome.IsConfirmed() })
}

const (
	// uploadRetention is how long uploads are kept that belong to no open job.
	uploadRetention = 10 * time.Minute
	// maxRetainedImages bounds the memory for those uploads to about 30 MB.
	maxRetainedImages = 250_000
)

// uploadLog remembers the uploads that the proxy has reported, until their jobs are settled.
type uploadLog struct {
	*state
	byBoundary map[string]*jobUploads
	// byFirstImage holds the same uploads by their certainFirstImage. In an outage, thousands of jobs
	// can wait to be settled, and each must find its uploads without reading those of the others.
	byFirstImage map[string]map[*jobUploads]bool
}

func newUploadLog(s *state) *uploadLog {
	return &uploadLog{state: s, byBoundary: map[string]*jobUploads{}, byFirstImage: map[string]map[*jobUploads]bool{}}
}

// beginLocked records the beginning of an upload.
func (l *uploadLog) beginLocked(to destination, request upload.Request) *jobUploads {
	uploads := l.byBoundary[request.Boundary]
	if uploads == nil {
		uploads = &jobUploads{
			to:         to,
			boundary:   request.Boundary,
			first:      request.First,
			headers:    request.Headers,
			beganAt:    time.Now(),
			images:     map[string]sentImage{},
			uncertain:  map[string]upload.Outcome{},
			duplicates: map[string]int{},
		}
		l.addLocked(uploads)
	}
	uploads.count++
	uploads.active++
	uploads.archiveStoredAt = l.archiveLocked(to.Hash).schedule.StoredAt()
	return uploads
}

func (l *uploadLog) addLocked(uploads *jobUploads) {
	first := uploads.certainFirstImage()
	if l.byFirstImage[first] == nil {
		l.byFirstImage[first] = map[*jobUploads]bool{}
	}
	l.byFirstImage[first][uploads] = true
	l.byBoundary[uploads.boundary] = uploads
}

// removeLocked forgets the uploads with this boundary, which may have been forgotten before.
func (l *uploadLog) removeLocked(boundary string) {
	uploads := l.byBoundary[boundary]
	if uploads == nil {
		return
	}
	first := uploads.certainFirstImage()
	delete(l.byBoundary, boundary)
	delete(l.byFirstImage[first], uploads)
	if len(l.byFirstImage[first]) == 0 {
		delete(l.byFirstImage, first)
	}
}

// possiblyOfLocked returns the uploads that may have begun with one of a job's instances. If the
// instances are not known, that is all uploads.
func (l *uploadLog) possiblyOfLocked(j *job) []*jobUploads {
	if !j.isIdentified() {
		return slices.Collect(maps.Values(l.byBoundary))
	}
	found := slices.Collect(maps.Keys(l.byFirstImage[""]))
	for _, id := range j.Instances {
		found = slices.AppendSeq(found, maps.Keys(l.byFirstImage[id]))
	}
	return found
}

// pruneLocked forgets old uploads, except those that are still needed.
func (l *uploadLog) pruneLocked(isNeeded func(*jobUploads) bool) {
	var unneeded []*jobUploads
	for _, uploads := range l.byBoundary {
		if uploads.active == 0 && !isNeeded(uploads) {
			unneeded = append(unneeded, uploads)
		}
	}
	slices.SortFunc(unneeded, func(a, b *jobUploads) int { return b.endedAt.Compare(a.endedAt) })
	retained := 0
	for _, uploads := range unneeded {
		age := time.Since(uploads.endedAt)
		retained += 1 + len(uploads.images)
		exceedsMemory := retained > maxRetainedImages && age > time.Minute
		if age > uploadRetention || exceedsMemory {
			l.removeLocked(uploads.boundary)
		}
	}
}
