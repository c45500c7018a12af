package send

import (
	"context"
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// This file waits for the archive to list what was sent. Some archives do that only after a while.

// firstAskPause is the pause before the second query for a study. It doubles with each further one.
const firstAskPause = 500 * time.Millisecond

// listingWait has the studies whose images are all sent, but not yet listed.
type listingWait struct {
	studies  []*study
	listedAt time.Time // This is when one of them was last found.
	// isProbed says that the first confirmed upload has been asked for, and isPrompt that the archive
	// listed it at once.
	isProbed, isPrompt bool
}

func (w *listingWait) add(s *study) {
	s.sentAt = time.Now()
	w.studies = append(w.studies, s)
}

// due returns the studies whose next query is due.
func (w *listingWait) due() []*study {
	return slices.DeleteFunc(slices.Clone(w.studies), func(s *study) bool { return time.Now().Before(s.askAt) })
}

// unasked returns the studies that have had no query since their last upload.
func (w *listingWait) unasked() []*study {
	return slices.DeleteFunc(slices.Clone(w.studies), func(s *study) bool { return !s.askAt.IsZero() })
}

// deadline returns when the archive has had enough time for the last study. Each study that it lists
// extends that time, because it may work through a queue.
func (w *listingWait) deadline(wait time.Duration) time.Time {
	if sentAt := w.studies[len(w.studies)-1].sentAt; sentAt.After(w.listedAt) {
		return sentAt.Add(wait)
	}
	return w.listedAt.Add(wait)
}

// checkProgress fails if the archive confirms uploads, but has stopped listing them.
func (w *listingWait) checkProgress(wait time.Duration) error {
	overdue := 0
	for _, s := range w.studies {
		// The last query for the study must have come after the time was up.
		if askedAt := s.askAt.Add(-s.askPause); s.sentAt.After(w.listedAt) && askedAt.Sub(s.sentAt) > wait {
			overdue++
		}
	}
	if overdue >= maxFailuresInARow {
		return stopError("stopped, because " + describeUnlisted(wait))
	}
	return nil
}

func describeUnlisted(wait time.Duration) string {
	return fmt.Sprintf("the archive has confirmed images that it does not list after %v; either it needs a longer --wait, or it never lists them, "+
		"as AWS HealthImaging does with an image whose patient or study data conflict with those of its primary image set; "+
		"look at the study in the archive first, because each repeat can add a copy", wait)
}

// askForSent asks the archive for some of the waiting studies.
func (t *Transfer) askForSent(ctx context.Context, studies []*study) error {
	err := t.recheckSent(ctx, studies)
	for _, s := range studies {
		switch {
		case !s.awaitsListing():
			t.listing.listedAt = time.Now()
			s.forgetImages()
		case err == nil:
			s.askPause = max(firstAskPause, 2*s.askPause)
			s.askAt = time.Now().Add(s.askPause)
		}
	}
	t.listing.studies = slices.DeleteFunc(t.listing.studies, func(s *study) bool { return !s.awaitsListing() })
	return err
}

func (t *Transfer) recheckSent(ctx context.Context, studies []*study) error {
	defer t.applyFindings(studies)
	return t.cfg.Archive.RecheckSent(ctx, findingsOf(studies, (*study).isOpen))
}

// awaitListing waits for the last studies, and fails those that the archive does not list in time.
func (t *Transfer) awaitListing(ctx context.Context) error {
	for len(t.listing.studies) > 0 {
		isLastRound := !time.Now().Before(t.listing.deadline(t.cfg.Wait))
		studies := t.listing.due()
		if isLastRound {
			studies = slices.Clone(t.listing.studies)
		}
		if err := t.askForSent(ctx, studies); err != nil {
			return err
		}
		t.report()
		if len(t.listing.studies) == 0 || isLastRound && !time.Now().Before(t.listing.deadline(t.cfg.Wait)) {
			break
		}
		if !taskgroup.Sleep(ctx, firstAskPause) {
			return ctx.Err()
		}
	}
	for _, s := range t.listing.studies {
		t.fail(s, describeUnlisted(t.cfg.Wait))
	}
	return nil
}

// probeListing finds out with the first confirmed job whether the archive lists an upload at once.
func (t *Transfer) probeListing(ctx context.Context, j job) error {
	if t.listing.isProbed {
		return nil
	}
	t.listing.isProbed = true
	err := t.recheckSent(ctx, j.studies)
	t.listing.isPrompt = j.unlistedWeight() == 0
	return err
}

// findUnlisted returns the weight of those images of a failed job that the archive does not list. An
// archive that lists its uploads late gets time for that, or it would get its stored images again.
func (t *Transfer) findUnlisted(ctx context.Context, j job, result JobResult, mayBeOutage bool) (int64, error) {
	deadline := time.Now().Add(t.cfg.Wait)
	unlisted := j.weight
	for pause := firstAskPause; ; pause *= 2 {
		if err := t.recheckSent(ctx, j.studies); err != nil {
			return 0, err
		}
		before := unlisted
		unlisted = j.unlistedWeight()
		if unlisted < before {
			deadline = time.Now().Add(t.cfg.Wait)
		}
		if isListedAtOnce := unlisted == 0 && pause == firstAskPause; isListedAtOnce && result.IsUnknown {
			t.listing.isPrompt = true
		}
		// A single image is sent again only after an outage. Otherwise, it is awaited only if its job may have succeeded.
		isWorthWaiting := !t.listing.isPrompt && (len(j.images) > 1 || result.IsUnknown || mayBeOutage)
		if unlisted == 0 || !isWorthWaiting || !time.Now().Before(deadline) {
			return unlisted, nil
		}
		if !taskgroup.Sleep(ctx, min(pause, time.Until(deadline))) {
			return 0, ctx.Err()
		}
	}
}

// unlistedWeight returns the weight of the job's images that are missing, in the studies that are still open.
func (j job) unlistedWeight() (total int64) {
	for _, s := range j.studies {
		for _, image := range s.Missing {
			if s.isOpen() && j.studyOf[image.ID] != nil {
				total += weight(1, image.Size)
			}
		}
	}
	return total
}
