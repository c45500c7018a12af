package proof

import (
	"context"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/seqs"
)

// Uploads combines the uploads of one job. A job that is paused or resubmitted makes several.
type Uploads struct {
	to       archives.Destination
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
	failureTiming  archives.UploadTiming
	failedRequests []string
}

// BeganAt returns when the first upload began.
func (u *Uploads) BeganAt() time.Time { return u.beganAt }

// EndedAt returns when the last upload ended.
func (u *Uploads) EndedAt() time.Time { return u.endedAt }

// Failure returns the first failure, or nil. The caller must not change it.
func (u *Uploads) Failure() *upload.Result { return u.failure }

// FailureTiming describes the upload of that failure.
func (u *Uploads) FailureTiming() archives.UploadTiming { return u.failureTiming }

// Headers returns the digest of the job's own HttpHeaders.
func (u *Uploads) Headers() string { return u.headers }

// IsForbidden reports whether an upload was not sent because the server's Url had changed.
func (u *Uploads) IsForbidden() bool { return u.forbidden }

// To returns the destination.
func (u *Uploads) To() archives.Destination { return u.to }

// sentImage is an image that an upload contained.
type sentImage struct {
	outcome   upload.Outcome
	uncertain bool // See dicomweb.Image.Uncertain.
}

// Record adds the result of one upload.
func (u *Uploads) Record(result upload.Result, requestID string, timing archives.UploadTiming) {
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
func (u *Uploads) certainFirstImage() string {
	if u.first.Uncertain {
		return ""
	}
	return u.first.ID
}

// hasOnly reports whether the uploads may have contained nothing but these instances.
func (u *Uploads) hasOnly(instances map[string]bool) bool {
	for id, image := range u.images {
		if !image.uncertain && !instances[id] {
			return false
		}
	}
	return u.first.Uncertain || instances[u.first.ID]
}

// hasAnyUID reports whether one of the uncertain images has one of these UIDs.
func (u *Uploads) hasAnyUID(uids map[string]bool) bool {
	isAmongThem := func(uid string) bool { return uids[uid] }
	return seqs.Any(maps.Keys(u.uncertain), isAmongThem) || u.first.Uncertain && uids[u.first.UID]
}

// confirmsAll reports whether the archive has confirmed each of these instances.
func (u *Uploads) confirmsAll(instances []string) bool {
	return !slices.ContainsFunc(instances, func(id string) bool { return !u.images[id].outcome.IsConfirmed() })
}

// Admit notes whether the upload that has just begun is forbidden, and returns its upload.Policy.Wanted.
func (u *Uploads) Admit(isForbidden bool) (wanted context.Context) {
	u.forbidden = u.forbidden || isForbidden
	wanted, u.cancel = context.WithCancel(context.Background())
	return wanted
}

// Claim notes that the job of the uploads is known, so that they count for no other.
func (u *Uploads) Claim() { u.claimed = true }

// IsActive reports whether an upload is under way.
func (u *Uploads) IsActive() bool { return u.active > 0 }
