package resend

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/labels"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/seqs"
)

const (
	// minRequestedBatches is how many requested jobs are kept in Orthanc's queue at least.
	minRequestedBatches = 16
	// batchPriority lets the jobs of users, whose default is 0, go first.
	batchPriority = -1
	// urgentPriority lets a study that an operator has named overtake the engine's other jobs.
	urgentPriority = 0
)

// sender submits the jobs that resend the backlog.
type sender struct {
	*state
	jobs    *jobs.Table
	tracker *jobs.Tracker
	labels  *labels.Sync
	leases  *labels.Leases
	orders  *orders.Queue

	batches      map[string]*batch // by the value of upload.BatchHeader
	openRequests []openRequest
	newlyHeld    []studyKey // See holdImagesListedByOthers.
}

// submitRequested starts jobs for the items that are requested.
func (s *sender) submitRequested(ctx context.Context) error {
	s.rt.WithLock(s.holdCancelledStudiesLocked)
	s.cancelUnneededJobs(false)
	err := s.holdImagesListedByOthers()
	s.rt.WithLock(s.repeatOpenRequestsLocked)
	for ctx.Err() == nil {
		b := s.rt.WithLockValue(s.nextBatchLocked)
		if b == nil {
			break
		}
		s.startBatch(b)
	}
	return err
}

// startBatch submits the job of a batch, or records why that has failed.
func (s *sender) startBatch(b *batch) {
	if err := s.rt.RunRecovering("submit a resend job", func() error { return s.submitBatch(b) }); err != nil {
		s.failBatch(b, err)
	}
}

func (s *sender) nextBatchLocked() *batch {
	if s.rt.IsStoppingLocked() {
		return nil
	}
	hasRoom := func(hash string) bool {
		return s.servers.Archive(hash).Schedule().HasRoom(time.Now(), s.loadLocked(hash))
	}
	content := s.backlog.OpenRequested(max(minRequestedBatches, 2*s.cfg.ConcurrentJobs), hasRoom)
	if content == nil {
		return nil
	}
	return s.addBatchLocked(content, schedule.NoTurn)
}

// loadLocked describes the automatic jobs of a destination.
func (s *sender) loadLocked(hash string) schedule.Load {
	load := schedule.Load{Limit: schedule.JobLimit(s.cfg.ConcurrentJobs, s.servers.ForwardCount())}
	add := func(own *jobs.Submission, needsLine bool) {
		if own.IsFor(hash) && !own.IsPaused() {
			load.OpenSince = append(load.OpenSince, own.CreatedAt())
			load.NeedsLine = load.NeedsLine || needsLine
		}
	}
	for own := range s.orders.Submissions() {
		add(own, false)
	}
	for _, b := range s.batches {
		if isAutomatic, needsLine := b.content.Load(); isAutomatic {
			add(&b.Submission, needsLine)
		}
	}
	return load
}

// addBatchLocked prepares the job for a batch that the backlog has opened.
func (s *sender) addBatchLocked(content *backlog.Batch, turn schedule.Turn) *batch {
	key := content.Group().Key()
	b := &batch{Submission: jobs.NewSubmission(key.Hash, key.Study, turn), content: content}
	s.batches[b.ID()] = b
	return b
}

// batchWithLocked returns the job of an open batch. The limits on jobs keep this search short.
func (s *sender) batchWithLocked(content *backlog.Batch) *batch {
	for _, b := range s.batches {
		if b.content == content {
			return b
		}
	}
	return nil
}

// endBatchLocked ends a batch with one of the backlog's operations for that.
func (s *sender) endBatchLocked(b *batch, end func(*backlog.Batch)) {
	end(b.content)
	delete(s.batches, b.ID())
}

// submitBatch starts the job of a batch, or abandons the batch if it is no longer needed.
func (s *sender) submitBatch(b *batch) error {
	to := b.content.Group().To()
	if s.rt.Capabilities().UsesLeases() && !s.leases.Acquire(b.content, b.Turn()) {
		s.rt.WithLock(func() { s.endBatchLocked(b, s.backlog.Postpone) })
		return nil
	}
	ids, err := s.verifyBatch(b)
	if err != nil || len(ids) == 0 {
		return err
	}
	if s.endUnlessSelected(b) {
		return nil
	}
	if !s.cfg.IsRegistered(to.Server) {
		return errors.New("the server is not registered with the DICOMweb plugin; the command doctor says why")
	}
	s.storeLargeJob(b)
	priority := batchPriority
	if b.content.IsUrgent() {
		priority = urgentPriority
	}
	id, err := s.rt.Client.SubmitStow(s.cfg.ServersURI+"/"+to.Server, ids, priority, map[string]string{upload.BatchHeader: b.ID()})
	if err != nil {
		return err
	}
	s.rt.WithLock(func() { s.jobs.AttachResendLocked(&b.Submission, b, id, to, ids) })
	return nil
}

// verifyBatch returns the instances of a batch that still exist and are still to be sent. If there
// are none, it abandons the batch.
func (s *sender) verifyBatch(b *batch) (ids []string, err error) {
	failedJobs := map[string]bool{}
	s.rt.Lock()
	for instance, job := range b.content.Instances() {
		ids = append(ids, instance)
		if s.jobs.RecentLocked(job) != nil {
			failedJobs[job] = true
		}
	}
	s.rt.Unlock()
	for id := range failedJobs { // A script may have resubmitted or cancelled them, without an event.
		s.tracker.RefreshJob(id, "")
	}
	if err := s.labels.VerifyInstances(context.Background(), ids); err != nil {
		return nil, err
	}
	s.rt.Lock()
	defer s.rt.Unlock()
	if ids = s.backlog.Seal(b.content, s.rt.IsStoppingLocked()); len(ids) == 0 {
		s.endBatchLocked(b, s.backlog.Abandon)
	}
	return ids, nil
}

// failBatch records that Orthanc has not accepted the job of a batch.
func (s *sender) failBatch(b *batch, err error) {
	g := b.content.Group()
	s.rt.Log.Warn("cannot resend a study; it stays in the list of unsent studies", "server", g.To().Server, "study", g.Key().Study, "error", err,
		"hint", "run orthanc-oauth doctor, fix what it reports, then run orthanc-oauth resend")
	s.rejectBatch(b, fmt.Sprintf("Orthanc did not accept a job for server %q: %v", g.To().Server, err))
}

// rejectBatch ends a batch that has no job, and schedules its next attempt.
func (s *sender) rejectBatch(b *batch, reason string) {
	s.rt.Lock()
	defer s.rt.Unlock()
	s.endBatchLocked(b, func(content *backlog.Batch) {
		if wasManual := s.backlog.Reject(content, cause.Text(reason), schedule.Failure{Turn: b.Turn(), StartedAt: b.CreatedAt(), HasNoUpload: true}); wasManual {
			s.requests.failure = reason
		}
	})
}

// cancelUnneededJobs cancels the engine's jobs that have nothing left to send. Jobs that have begun their
// upload are left alone unless includingUploads is true.
//
// The proxy would refuse their uploads anyway. But an order is marked only after its job has ended, so a crash
// could undo a drop. A refused job also counts as failed in Orthanc, and a script may resubmit it.
func (s *sender) cancelUnneededJobs(includingUploads bool) {
	var ids []string
	s.rt.WithLock(func() {
		for own := range s.allSubmissionsLocked() {
			isOpen := own.Job() != nil && own.Job().End() == jobs.NotEnded && !own.Job().IsCancelRequested()
			isSpared := s.rt.IsStoppingLocked() || own.Uploads() != nil && !includingUploads
			if isOpen && !isSpared && isUnneeded(own.Job()) {
				ids = append(ids, own.Job().ID())
			}
		}
	})
	for _, id := range ids {
		_ = s.rt.Client.CancelJob(id) // The job may have ended already.
		s.tracker.HandleRequest(id, true)
	}
}

// awaitsOwnJobLocked reports whether a study must wait for one of its open jobs. Jobs with a limited size go
// one at a time, or they would share the line and take as long as a large one. A job that is being cancelled
// ends only after its upload, and no further one may start meanwhile.
func (s *sender) awaitsOwnJobLocked(key studyKey, limit schedule.Size) bool {
	isLimited := limit != schedule.Size{}
	isOpen := func(own *jobs.Submission) bool { return own.IsOf(key) && !own.IsPaused() }
	if isLimited && seqs.Any(s.allSubmissionsLocked(), isOpen) {
		return true
	}
	return s.hasCancelledJobLocked(key)
}

// countPausedLocked counts the engine's jobs for a destination that a user has paused.
func (s *sender) countPausedLocked(hash string) int {
	return len(seqs.Select(s.allSubmissionsLocked(), func(own *jobs.Submission) bool { return own.IsFor(hash) && own.IsPaused() }))
}

// isSubmitting reports whether the worker is about to submit one more job.
func (s *sender) isSubmitting() bool {
	s.rt.Lock()
	defer s.rt.Unlock()
	return seqs.Any(s.allSubmissionsLocked(), func(own *jobs.Submission) bool { return own.Job() == nil })
}

// allSubmissionsLocked yields the submissions of the batches and of the orders.
func (s *sender) allSubmissionsLocked() iter.Seq[*jobs.Submission] {
	return func(yield func(*jobs.Submission) bool) {
		for _, b := range s.batches {
			if !yield(&b.Submission) {
				return
			}
		}
		s.orders.Submissions()(yield)
	}
}
