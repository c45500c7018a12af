package resend

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/progress"
)

// These bound the requests that are remembered while the backlog is being read.
const (
	maxOpenRequests    = 100
	openRequestTimeout = 10 * time.Minute
)

// Progress describes the resends that operators have requested, counted in instances. A new
// request continues the count while another is under way, and otherwise starts it anew.
type Progress struct {
	StartedAt time.Time // It is zero if nothing has been requested yet.
	progress.Counts
	// JobsBeingRead counts the failed jobs that will add to Requested. The resend is complete when
	// both this and Remaining are zero.
	JobsBeingRead int
	// IsReadingQueue says that due images of Forward, or those that other Orthancs have listed, may still add
	// to Requested. The resend is not complete then either.
	IsReadingQueue bool
	// HasReadQueue says that the queue or the stored list had to be read first, so that a caller may be following this progress.
	HasReadQueue bool

	Error string // It says why Orthanc has not accepted the last job, or why the wait has ended early.
}

// requestState is what the engine keeps of the requests that one Progress describes.
type requestState struct {
	ledger    progress.Ledger
	startedAt time.Time
	failure   string // See Progress.Error.
	// unreadQueues has the hash of each destination whose due images Forward has not all ordered yet,
	// with the time of the request.
	unreadQueues map[string]time.Time
	formerQueues map[string]*awaitedQueue // by the hash of the destination
	hasReadQueue bool
}

// awaitOrder waits for the images of an order if they were due at the time of a request, and returns their number.
func (r *requestState) awaitOrder(o *orders.Order, requestedAt time.Time) int {
	if o.Request().DueAt.After(requestedAt) {
		return 0
	}
	return r.awaitImages(o, requestedAt)
}

// awaitImages waits for the images that an order is to send, and returns their number.
func (r *requestState) awaitImages(o *orders.Order, requestedAt time.Time) int {
	if o.Request().ListOnly {
		return 0
	}
	for _, image := range o.Images() {
		r.ledger.Await(o.StudyKey(), image, requestedAt)
	}
	return len(o.Images())
}

// openRequest is a request that also applies to instances which are still being read from the database.
type openRequest struct {
	selection Selection
	at        time.Time
	jobs      []*jobs.Job // These jobs had failed before the request, but were not yet settled.
}

// beginRequest marks the selected items, which the worker then sends. Unless it names a study, it also
// waits for the images of Forward that were due at dueUntil, and for the former queues.
func (s *sender) beginRequest(selection Selection, dueUntil time.Time) (Selected, error) {
	s.rt.Lock()
	defer s.rt.Unlock()
	if s.rt.IsStoppingLocked() {
		return Selected{}, ErrStopping
	}
	if !s.isRequestRunningLocked() {
		s.requests = requestState{startedAt: time.Now(), unreadQueues: map[string]time.Time{}, formerQueues: map[string]*awaitedQueue{}}
	}
	s.requests.failure = ""
	request := openRequest{selection: selection, at: time.Now()}
	request.jobs = s.selectBeingReadLocked(selection)
	selected := s.requestSelectionLocked(request)
	if selection.Study == "" {
		for _, hash := range s.selectForwardsLocked(selection) {
			selected.Queued += s.awaitQueueLocked(hash, dueUntil)
		}
	}
	s.awaitFormerQueuesLocked(request, &selected)
	if s.isOpenLocked(request) && len(s.openRequests) < maxOpenRequests {
		s.openRequests = append(s.openRequests, request)
		if s.labels.MayLackStudiesLocked(request.at) || len(s.selectForwardsLocked(selection)) > 0 {
			s.requests.hasReadQueue = true
		}
		selected.JobsBeingRead = s.countBeingReadLocked(request.jobs)
	}
	return selected, nil
}

// isRequestRunningLocked reports whether a request waits for images, or may yet find some.
func (s *sender) isRequestRunningLocked() bool {
	return s.requests.ledger.Counts().Remaining+len(s.openRequests)+len(s.requests.unreadQueues) > 0 || s.requests.isReadingFormerQueue()
}

// awaitQueueLocked ends the pause of a destination, and waits for its orders that were due at a time. They
// keep their schedule, so that forwarding's limit of jobs holds. The result is the number of their images.
func (s *sender) awaitQueueLocked(hash string, dueUntil time.Time) (images int) {
	s.servers.Archive(hash).Schedule().EndPause()
	if !s.isOrderedLocked(hash, dueUntil) {
		s.requests.unreadQueues[hash] = dueUntil
		s.requests.hasReadQueue = true
	}
	for o := range s.orders.Undelivered(hash) {
		images += s.requests.awaitOrder(o, dueUntil)
	}
	return images
}

// requestSelectionLocked requests the selected items that have not been sent since the request.
func (s *sender) requestSelectionLocked(request openRequest) Selected {
	var count selectionCounter
	for _, g := range s.backlog.Select(request.selection) {
		if instances, isLeftHeld := s.backlog.Request(g, request.selection, request.at, &s.requests.ledger); isLeftHeld {
			count.LeftHeld++
			if _, isConfigured := s.servers.SuccessorOf(g.To()); isConfigured && g.WasDropped() {
				count.LeftDropped++
			}
		} else if instances > 0 {
			count.add(g, instances)
		}
	}
	return count.Selected
}

func (s *sender) repeatOpenRequestsLocked() {
	for _, request := range s.openRequests {
		s.requestSelectionLocked(request)
	}
	s.openRequests = slices.DeleteFunc(s.openRequests, func(request openRequest) bool { return !s.isOpenLocked(request) })
	hasTimedOut := func(request openRequest) bool { return time.Since(request.at) > openRequestTimeout }
	if slices.ContainsFunc(s.openRequests, hasTimedOut) {
		s.requests.failure = errorListUnread
		s.openRequests = slices.DeleteFunc(s.openRequests, hasTimedOut)
	}
}

// isOpenLocked reports whether instances to which a request applies may still enter the backlog.
func (s *sender) isOpenLocked(request openRequest) bool {
	// A request for held studies means only those that the operator can have seen.
	awaitsOthers := !request.selection.IncludesHeld() && s.labels.MayLackStudiesLocked(request.at)
	return awaitsOthers || s.isCatchingUpLocked() || s.countBeingReadLocked(request.jobs) > 0
}

// selectBeingReadLocked returns the failed jobs that may add instances to a selection.
func (s *sender) selectBeingReadLocked(selection Selection) []*jobs.Job {
	return slices.DeleteFunc(s.jobs.BeingReadLocked(), func(j *jobs.Job) bool { return !s.maySelectLocked(selection, j) })
}

// isReadingJobsLocked reports whether failed jobs or the stored backlog may still add instances to a selection.
func (s *sender) isReadingJobsLocked(selection Selection) bool {
	return s.countBeingReadLocked(s.selectBeingReadLocked(selection)) > 0
}

// maySelectLocked reports whether a selection may match instances of a job that is not yet settled.
func (s *sender) maySelectLocked(selection Selection, j *jobs.Job) bool {
	serverMatches := !j.IsIdentified() || s.servers.IsNameOf(selection.Server, j.To())
	jobMatches := selection.Job == "" || selection.Job == j.ID()
	return serverMatches && jobMatches
}

// countBeingReadLocked counts those of the jobs that are not yet settled. The stored backlog counts
// as one job while it is being read, because the number of its jobs is not known.
func (s *sender) countBeingReadLocked(jobs []*jobs.Job) (count int) {
	for _, j := range jobs {
		if s.jobs.IsFailingLocked(j) {
			count++
		}
	}
	if s.rt.CapabilitiesLocked().TracksFailedJobs && (!s.rt.IsLoadedLocked() || s.labels.IsImportingLocked()) {
		return max(count, 1)
	}
	return count
}

// isCatchingUpLocked reports whether labels or the jobs of an earlier process have yet to enter the backlog.
func (s *sender) isCatchingUpLocked() bool {
	return s.labels.IsCatchingUpLocked() || s.jobs.HasEndedLocked((*jobs.Job).IsRestored)
}
