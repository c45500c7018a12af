package backlog

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// Result describes a job that has ended, or images of Forward that are listed without one.
type Result struct {
	Job         string
	To          archives.Destination
	Undelivered []string                     // Orthanc's ids
	Instances   map[string]*orthanc.Instance // It lacks the instances that were deleted.
	Failure     schedule.Failure
	// WasTokenRejected is true if the archive rejected the token after the proxy could no longer repeat the upload.
	WasTokenRejected bool
	// Judge decides about one undelivered instance. It gets the NotProcessedAt of the previous verdict on that file.
	Judge func(instance string, notProcessedAt time.Time) Verdict
}

// Verdict says what follows for an instance that a job has not delivered.
type Verdict struct {
	Hold        Hold
	Cause       cause.Cause
	MayBeStored bool // The upload ended without a clear result.
	SharesUID   bool // See itemDetails.SharesUID.
	// NotProcessedAt is when the archive first reported upload.OutcomeNotProcessed, or zero.
	NotProcessedAt time.Time
	// MissingHeaders has the digests of the HttpHeaders with which the instance has yet to arrive.
	MissingHeaders []string
}

// Order describes the images of Forward that a Result is about.
type Order struct {
	ArrivedAt, DueAt time.Time
	Seq              int64 // The place of the first image in Orthanc's log.
	WasTried         bool  // A job was submitted, or Orthanc has rejected one.
	KeepsPlace       bool  // The images count as queued even if the archive has just come back.
	IsListOnly       bool  // The images were never queued.
}

// firstAttempt is the Result of a job that did not come from the backlog.
type firstAttempt struct {
	Result
	submittedAt time.Time
	order       *Order
	described   map[*Group]bool // The attempt has been recorded in these groups.
}

// RecordFailure adds the instances that a user's job or an order has not delivered, and schedules their next
// attempt. It skips deleted ones, which the caller may pass to RecordDeleted. SubmittedAt is zero if the job
// belonged to an earlier process, and order is nil for a user's job.
func (b *Backlog) RecordFailure(result Result, submittedAt time.Time, order *Order) {
	attempt := &firstAttempt{Result: result, submittedAt: submittedAt, order: order, described: map[*Group]bool{}}
	for _, id := range result.Undelivered {
		if info := result.Instances[id]; info != nil {
			b.recordInstance(attempt, id, info)
		}
	}
	for g := range attempt.described {
		b.logHeld(g)
	}
}

func (b *Backlog) recordInstance(attempt *firstAttempt, id string, info *orthanc.Instance) {
	existing := b.itemsOf(attempt.To.Hash, id)
	details := itemDetails{Job: attempt.Job, File: info.FileUUID, SharesUID: slices.ContainsFunc(existing, (*item).sharesUID)}
	for _, it := range existing {
		if it.details.File == details.File {
			details.MayBeStored = details.MayBeStored || it.details.MayBeStored
			details.NotProcessedAt = it.details.NotProcessedAt
		}
	}
	verdict := attempt.Judge(id, details.NotProcessedAt)
	if wasInterrupted := verdict.Hold == HoldCancelled || verdict.Hold == HoldPaused; wasInterrupted && slices.ContainsFunc(existing, (*item).isReplaceable) {
		return // The instance stays as an earlier job has left it.
	}
	details.record(verdict)
	headers := inheritHeaders(existing, attempt.Job, verdict.MissingHeaders)

	g := b.ensureGroup(attempt.To, verdict.Hold, info.Study)
	if !attempt.described[g] {
		attempt.described[g] = true
		b.describeGroup(g, attempt, verdict.Cause)
		b.saveGroup(g)
	}
	b.countCrashes(g, attempt, info, existing)
	added := b.replaceItems(existing, g, id, details, attempt.submittedAt)
	if verdict.Hold == HoldOwnHeaders {
		added.headers = headers
	}
	if verdict.Hold == NotHeld && b.deservesImmediateRetry(attempt.Result) {
		b.request(added, requestImmediate)
	}
}

func (d *itemDetails) record(verdict Verdict) {
	d.MayBeStored = d.MayBeStored || verdict.MayBeStored
	d.SharesUID = d.SharesUID || verdict.SharesUID
	d.NotProcessedAt = verdict.NotProcessedAt
}

// describeGroup records the failure in a group that instances of the job are about to enter.
func (b *Backlog) describeGroup(g *Group, attempt *firstAttempt, cause cause.Cause) {
	switch {
	case g.key.Hold != NotHeld:
		g.setCause(cause)
	case attempt.order != nil:
		b.describeOrderGroup(g, attempt, cause)
	case g.hasPlace() && b.scheduleOf(g).IsDown(): // A user's attempt must not delay the study.
	default:
		g.details.Cause = cause
		b.scheduleRetry(g, attempt.Failure)
	}
}

// describeOrderGroup describes the waiting group that the images of an order are about to enter. During an
// outage, a new group keeps the order's place in the queue.
func (b *Backlog) describeOrderGroup(g *Group, attempt *firstAttempt, cause cause.Cause) {
	order := attempt.order
	isNew := len(g.items) == 0
	if !isNew && !order.WasTried {
		return // The images share the schedule of the rest of their study.
	}
	g.details.Cause = cause
	keepsPlace := b.scheduleOf(g).IsDown() || order.KeepsPlace
	if keepsPlace && isNew && b.servers.Forwards(g.key.Hash) && !order.IsListOnly {
		g.details.Queued = &queuePlace{ArrivedAt: order.ArrivedAt, Seq: order.Seq}
		g.details.Since = order.DueAt
	}
	if g.hasPlace() && !order.WasTried {
		g.retry.ScheduleAt(time.Now())
	} else {
		b.scheduleRetry(g, attempt.Failure)
	}
}

// replaceItems adds an instance to a group, and removes those of its existing items that the new result makes obsolete.
func (b *Backlog) replaceItems(existing []*item, g *Group, instance string, details itemDetails, wantedAt time.Time) *item {
	ofSeveralJobs := slices.ContainsFunc(existing, func(it *item) bool {
		isMerged := it.group == g || it.isReplaceable() && g.key.Hold != HoldOwnHeaders
		return isMerged && !it.isOnlyFor(details.Job)
	})
	added := b.add(g, instance, details)
	added.ofSeveralJobs = ofSeveralJobs
	added.wantedAt = later(added.wantedAt, wantedAt)
	for _, it := range existing {
		switch {
		case it == added:
		case it.group.IsLost(), // The instance exists again.
			it.isOnlyFor(details.Job), // The same job has ended differently before.
			it.isReplaceable() && added.isReplaceable():
			added.wantedAt = later(added.wantedAt, it.wantedAt)
			b.remove(it)
		}
	}
	return added
}

// scheduleRetry has the next attempt of a waiting group scheduled, and saves the group. A group that fails while
// its archive works loses its place in the queue of Forward.
func (b *Backlog) scheduleRetry(g *Group, failure schedule.Failure) {
	isOrder := failure.Kind == schedule.OrderJob
	failure.IsForwarded = isOrder || b.servers.Forwards(g.key.Hash)
	failure.WasUntried = isOrder || g.isUntried()
	if !b.scheduleOf(g).IsDown() {
		g.details.Queued = nil
	}
	failure.IsQueued = g.hasPlace()
	b.servers.RecordFailure(g.key.Hash, &g.retry, failure)
	b.saveGroup(g)
}

func (b *Backlog) deservesImmediateRetry(result Result) bool {
	return result.WasTokenRejected && b.servers.IsAutomatic(result.To.Hash)
}
