package send

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// This file takes one job after the other from the queue, and acts on its result.

const (
	// maxFailuresInARow is how many images may fail alone, with no success between them.
	maxFailuresInARow = 10
	// maxComparisonAge is how long a comparison counts as current. An older one is repeated before the
	// study's first job, because somebody else may have sent the study in the meantime.
	maxComparisonAge = 15 * time.Second
)

var errNothingAccepted = stopError("stopped, because ten images in a row have failed")

// job is the content of one job.
type job struct {
	studies []*study          // They are the first studies of the queue.
	images  []string          // These are Orthanc's IDs, in the order of their studies.
	studyOf map[string]*study // It has the study of each image.
	weight  int64
}

func (t *Transfer) sendNextJob(ctx context.Context) error {
	candidates := t.peek(0)
	if err := t.checkBeforeJob(ctx, candidates); err != nil {
		return err
	}
	j := t.fillJob(t.pruneQueue(len(candidates)))
	if len(j.images) == 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	var result JobResult
	jobErr := errors.New("the job has ended unexpectedly") // This stays only after a panic.
	checkErr := jobErr
	taskgroup.ForEach(nil, "send images", 0, []func(){
		func() { result, jobErr = t.cfg.Sender.RunJob(ctx, j.images) },
		func() { checkErr = t.checkDuringJob(ctx, t.peek(len(j.studies))) },
	}, func(task func()) { task() })
	if jobErr != nil {
		return jobErr
	}
	if result.IsSuccess {
		t.recordSuccess(j, result)
	}
	if checkErr != nil {
		return checkErr
	}
	if !result.IsSuccess {
		return t.recordFailure(ctx, j, result)
	}
	return t.probeListing(ctx, j)
}

// peek returns the studies of the queue, from an index on, that would fill a job.
func (t *Transfer) peek(from int) []*study {
	end := from
	for images, total := 0, int64(0); end < len(t.queue) && images < maxJobImages && total <= t.size.limit; end++ {
		moreImages, moreWeight := t.queue[end].remaining()
		images += moreImages
		total += moreWeight
	}
	return t.queue[from:end]
}

// checkBeforeJob takes out the studies that must no longer be sent. The check for drops comes last, because
// a drop ends a hold, and a study could otherwise pass between the two checks.
func (t *Transfer) checkBeforeJob(ctx context.Context, candidates []*study) error {
	if err := t.recheckOutdated(ctx, candidates); err != nil {
		return err
	}
	if err := t.cfg.Archive.RecheckServer(ctx); err != nil {
		return err
	}
	held, err := t.cfg.Sender.HeldStudies(ctx)
	if err != nil {
		return err
	}
	for _, s := range candidates {
		if s.isOpen() && held[s.ID] {
			t.setState(s, Held)
		}
	}
	defer t.applyFindings(candidates)
	return t.cfg.Archive.RecheckDrops(ctx, findingsOf(candidates, (*study).isOpen))
}

// checkDuringJob uses the time of an upload for the queries of the earlier jobs and of the next one.
func (t *Transfer) checkDuringJob(ctx context.Context, next []*study) error {
	if err := t.askForSent(ctx, t.listing.due()); err != nil {
		return err
	}
	t.cfg.OnProgress(t.progress)
	if err := t.listing.checkProgress(t.cfg.Wait); err != nil {
		return err
	}
	return t.recheckOutdated(ctx, next)
}

func (t *Transfer) recheckOutdated(ctx context.Context, studies []*study) error {
	defer t.applyFindings(studies)
	return t.cfg.Archive.Recheck(ctx, findingsOf(studies, func(s *study) bool {
		return s.isOpen() && !s.isStarted() && time.Since(s.ComparedAt) > maxComparisonAge
	}))
}

// fillJob takes the first images of the studies, up to the size of a job.
func (t *Transfer) fillJob(studies []*study) job {
	j := job{studyOf: map[string]*study{}}
	for _, s := range studies {
		for i, image := range s.Missing {
			if !s.needsSending(image) {
				continue
			}
			isFull := len(j.images) == maxJobImages || j.weight+weight(1, image.Size) > t.size.limit
			if isFull && len(j.images) > 0 {
				return j
			}
			if !s.isStarted() {
				s.isConfirmed = map[string]bool{}
				s.hadJob = true
			}
			s.Missing[i].IsSent = true
			if len(j.studies) == 0 || j.studies[len(j.studies)-1] != s {
				j.studies = append(j.studies, s)
			}
			j.images = append(j.images, image.ID)
			j.studyOf[image.ID] = s
			j.weight += weight(1, image.Size)
		}
	}
	return j
}

// recordSuccess notes that the archive has confirmed the images of a job.
func (t *Transfer) recordSuccess(j job, result JobResult) {
	for id, s := range j.studyOf {
		s.isConfirmed[id] = true
	}
	t.failuresInARow = 0
	t.size.recordSuccess(j.weight, result.Took)
	t.progress.sentWeight += j.weight
	t.pruneQueue(len(j.studies))
}

// recordFailure asks the archive what has arrived of a job that Orthanc does not call a success. The
// archive may have stored a part of it, or had it all before.
func (t *Transfer) recordFailure(ctx context.Context, j job, result JobResult) error {
	unlisted, err := t.findUnlisted(ctx, j, result)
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
	case result.MayBeCancelled && !isAnyListed:
		return errCancelled
	case len(j.images) > 1:
		t.size.recordFailure(j.weight, unlisted)
	default:
		t.giveUpImage(j.studies[0], j.images[0], result.Cause)
	}
	t.pruneQueue(len(j.studies))
	if t.failuresInARow == maxFailuresInARow {
		return errNothingAccepted
	}
	return nil
}

// giveUpImage notes that an image of the first study in the queue has failed alone. The study's other
// images go last, and in another order, because they are likely to fail too.
func (t *Transfer) giveUpImage(s *study, imageID, cause string) {
	s.isConfirmed[imageID] = false
	t.failuresInARow++
	t.size.recordFailedImage()
	t.fail(s, cause)
	if images, _ := s.remaining(); images > 0 {
		shuffle(s.Missing)
		t.queue = append(t.queue[1:], s)
	}
}

// pruneQueue looks at the first count studies of the queue. It removes those that need no further job,
// and returns the others.
func (t *Transfer) pruneQueue(count int) []*study {
	kept := slices.DeleteFunc(slices.Clone(t.queue[:count]), func(s *study) bool {
		if images, _ := s.remaining(); images > 0 && s.isOpen() {
			return false
		}
		if s.awaitsListing() {
			t.listing.add(s)
		} else {
			s.forgetImages()
		}
		return true
	})
	t.queue = t.queue[count-len(kept):]
	copy(t.queue, kept)
	return kept
}

func shuffle[T any](items []T) {
	rand.Shuffle(len(items), func(a, b int) { items[a], items[b] = items[b], items[a] }) //nolint:gosec // The order is no secret.
}
