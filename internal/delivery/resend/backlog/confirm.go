package backlog

import (
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/domain/upload"
)

const (
	// foreignHeaders stands for the headers of jobs that another process has seen. They are never
	// stored, so no upload can match them.
	foreignHeaders = "foreign"
	// maxAwaitedHeaders bounds the digests of an item, because a header may differ in each job.
	maxAwaitedHeaders = 8
)

// Confirmation describes the uploads in which the archive has confirmed an instance.
type Confirmation struct {
	BeganAt     time.Time
	Headers     string // See upload.Request.Headers.
	IsDuplicate bool   // The archive had the instance already.
	Job         string // This job is being settled.
	IsOfJob     bool   // There is no doubt that it has made the uploads.
	Study       string // It is empty unless the job belongs to an order, whose images need not be listed.
}

// Confirm removes an instance from the groups of a destination for which a confirmation counts.
func (b *Backlog) Confirm(hash, instance string, c Confirmation) {
	if c.Study != "" {
		b.noteStoredImage(progress.Study{Destination: hash, ID: c.Study})
	}
	for _, it := range b.itemsOf(hash, instance) {
		b.noteStoredImage(it.group.StudyKey())
		if h := it.sending.half; h != nil {
			h.stored = true
		}
		if c.clearsItem(it) {
			b.remove(it)
			b.hooks.Confirmed(it.group.StudyKey(), instance, c.IsDuplicate && !it.details.MayBeStored)
		}
	}
}

// noteStoredImage tells the waiting group of a study, if it has one, that the archive has stored one of its images.
func (b *Backlog) noteStoredImage(study progress.Study) {
	if g := b.waitingGroup(study); g != nil {
		g.retry.RecordStoredImage()
	}
}

// clearsItem reports whether an item is done, given that the uploads have confirmed its instance. If
// the item waits for several sets of headers, it strikes out those of the uploads.
func (c Confirmation) clearsItem(it *item) bool {
	switch {
	case c.BeganAt.Before(it.wantedAt):
		return false
	case it.isOnlyFor(c.Job) && c.IsOfJob: // Its headers may not have been known before.
		return true
	case it.group.key.Hold != HoldOwnHeaders:
		return c.Headers == ""
	}
	it.headers = slices.DeleteFunc(it.awaitedHeaders(), func(headers string) bool {
		return headers == c.Headers || headers == upload.UnseenHeaders(c.Job) && c.IsOfJob
	})
	return len(it.headers) == 0
}

// awaitedHeaders returns the digests of the headers with which an item in HoldOwnHeaders has yet to arrive.
func (it *item) awaitedHeaders() []string {
	if len(it.headers) == 0 {
		return []string{foreignHeaders}
	}
	return it.headers
}

// inheritHeaders adds the digests that other jobs have left in the existing items to those of a job.
func inheritHeaders(existing []*item, job string, headers []string) []string {
	for _, it := range existing {
		if it.group.key.Hold != HoldOwnHeaders || it.isOnlyFor(job) {
			continue
		}
		headers = slices.Concat(headers, it.awaitedHeaders())
		slices.Sort(headers)
		if headers = slices.Compact(headers); len(headers) > maxAwaitedHeaders {
			headers = []string{foreignHeaders}
		}
	}
	return headers
}
