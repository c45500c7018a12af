package send

import (
	"context"
	"errors"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/outage"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
)

// This file acts on a job that Orthanc does not call a success. Its cause can be an image, its size, or an outage.

// maxFailuresInARow is how many images may be given up, with no success between them.
const maxFailuresInARow = 10

// maxLoneFailures is how often an image may fail alone while the archive answers queries. If only bad images are left,
// no success can show that the archive works. The pauses between these attempts outlast an outage of a minute.
const maxLoneFailures = 7

var errNothingAccepted = stopError("stopped, because ten images in a row have failed")

// suspect is an image that has failed alone, in a way that an outage can explain too. It is sent again right after
// the next success, and is given up only if it fails then.
type suspect struct {
	study   *study
	imageID string
}

// recordFailure asks the archive what has arrived of a job. The archive may have stored a part of it, or had it all before.
func (t *Transfer) recordFailure(ctx context.Context, j job, result JobResult, isRetest bool) error {
	unlisted, mayBeOutage, err := t.examineFailure(ctx, j, result, isRetest)
	if err != nil {
		return err
	}
	isAnyListed := unlisted < j.weight
	if isAnyListed {
		t.failuresInARow = 0
		t.progress.sentWeight += j.weight - unlisted
	}
	switch {
	case unlisted == 0:
		t.size.recordSuccess(j.weight, result.Took)
		t.noteArchiveWorks()
	case result.MayBeCancelled && !isAnyListed:
		return errCancelled
	case len(j.images) > 1:
		t.size.recordFailure(j.weight, unlisted)
	case mayBeOutage:
		t.suspect = suspect{j.studies[0], j.images[0]}
		t.loneFailures[j.images[0]]++
		t.size.recordFailedImage()
		t.moveLast(j.studies[0])
	default:
		t.giveUpImage(j.studies[0], j.images[0], result.Cause)
	}
	if t.failuresInARow == maxFailuresInARow {
		return errNothingAccepted
	}
	return nil
}

// examineFailure returns the weight of the job's images that the archive does not list. If the archive may be down,
// it pauses, and asks again afterwards, because the archive may have gone on storing a broken-off upload.
func (t *Transfer) examineFailure(ctx context.Context, j job, result JobResult, isRetest bool) (unlisted int64, mayBeOutage bool, err error) {
	isKnownBad := len(j.images) == 1 && (isRetest || j.studies[0].state == Failed || t.loneFailures[j.images[0]] >= maxLoneFailures)
	var retryAfter time.Duration
	if t.cfg.Site != nil && t.hasSucceeded && !result.MayBeCancelled && !result.IsOutdated {
		var isAboutImages bool
		retryAfter, isAboutImages = t.cfg.Site.LastRefusal(ctx)
		mayBeOutage = retryAfter > 0 || !isAboutImages && !isKnownBad
	}
	if retryAfter == 0 {
		if unlisted, err = t.findUnlisted(ctx, j, result, mayBeOutage); err != nil || unlisted == 0 || !mayBeOutage {
			return unlisted, false, err
		}
		if unlisted < j.weight {
			t.backoff.Reset()
		}
	}
	if err = t.backoff.Pause(ctx, result.Cause, retryAfter); errors.Is(err, outage.ErrTooLong) {
		return 0, false, stopError(err.Error())
	}
	if err == nil {
		err = t.recheckSent(ctx, j.studies)
	}
	return j.unlistedWeight(), true, err
}

// noteArchiveWorks ends an outage.
func (t *Transfer) noteArchiveWorks() {
	t.hasSucceeded = true
	t.failuresInARow = 0
	t.backoff.Reset()
	clear(t.loneFailures)
	t.retest = t.suspect
	t.suspect = suspect{}
}

// prepareRetest makes the image that is due for a retest the only one of the next job. It returns its ID, or "".
func (t *Transfer) prepareRetest() string {
	s := t.retest.study
	imageID := t.retest.imageID
	t.retest = suspect{}
	position := slices.Index(t.queue, s)
	if position < 0 {
		return ""
	}
	image := slices.IndexFunc(s.Missing, func(i verify.Image) bool { return i.ID == imageID && s.needsSending(i) })
	if image < 0 {
		return ""
	}
	s.Missing[0], s.Missing[image] = s.Missing[image], s.Missing[0]
	t.queue = slices.Insert(slices.Delete(t.queue, position, position+1), 0, s)
	t.size.recordFailedImage()
	return imageID
}

// giveUpImage notes that an image has failed alone.
func (t *Transfer) giveUpImage(s *study, imageID, cause string) {
	s.isConfirmed[imageID] = false
	t.failuresInARow++
	t.size.recordFailedImage()
	t.fail(s, cause)
	t.moveLast(s)
}

// moveLast lets the other images of a study go last, and in another order, because they are likely to fail too.
func (t *Transfer) moveLast(s *study) {
	if images, _ := s.remaining(); images > 0 {
		shuffle(s.Missing)
		position := slices.Index(t.queue, s)
		t.queue = append(slices.Delete(t.queue, position, position+1), s)
	}
}
