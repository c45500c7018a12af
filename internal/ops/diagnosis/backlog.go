package diagnosis

import (
	"fmt"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// This file defines the JSON data about unsent studies. It identifies a study only by Orthanc's ID.

// Backlog supplies the facts about the studies that have not reached their archive.
type Backlog interface {
	Summary() resend.Summary
	Progress() resend.Progress
	Capabilities() resend.Capabilities
}

// OverdueAfter is how long a study may wait before it needs an operator's attention. By then,
// automatic resending has been trying for ten minutes.
const OverdueAfter = 15 * time.Minute

// BacklogStatus summarizes the unsent studies of all servers.
type BacklogStatus struct {
	Waiting        BacklogCounts   `json:"waiting"`
	Held           BacklogCounts   `json:"held"`
	Lost           BacklogCounts   `json:"lost"`
	Unchecked      BacklogCounts   `json:"unchecked"`
	NeedsAttention bool            `json:"needs_attention"` // a study is held, lost, unchecked or overdue, nothing will retry one, or resending is not working
	Automatic      bool            `json:"automatic"`       // waiting studies are resent without a request
	Progress       *ResendProgress `json:"progress,omitempty"`

	// JobsBeingRead counts the failed jobs whose images are not in the list yet.
	JobsBeingRead int `json:"jobs_being_read"`
	// UnrecordedDrops counts the dropped studies whose metadata does not say so yet.
	UnrecordedDrops int `json:"unrecorded_drops,omitempty"`
	// TracksFailedJobs is nil while Orthanc is starting, and otherwise true.
	TracksFailedJobs *bool `json:"tracks_failed_jobs,omitempty"`
	// ResentByCommand says that only the command resend sends the entries that have an ID.
	ResentByCommand bool `json:"resent_by_command,omitempty"`
	// Sidecar says that the instance's address is not that of Orthanc.
	Sidecar bool `json:"sidecar,omitempty"`
	// JobWorkers is the number of jobs that Orthanc runs at a time. A sidecar does not know it.
	JobWorkers int `json:"job_workers,omitempty"`
	// Limitations holds only those limitations that affect the current list.
	Limitations []hint.Warning `json:"limitations,omitempty"`
}

// BacklogCounts counts the unsent studies in one state.
type BacklogCounts struct {
	Studies       int   `json:"studies"`
	Instances     int   `json:"instances"`
	OldestSeconds int64 `json:"oldest_seconds"` // 0 if there are no studies
	// UnknownStudies is the part of Studies that stands for entries without a study.
	UnknownStudies int `json:"unknown_studies,omitempty"`
}

// ResendProgress describes the resends that operators have requested, counted in images.
type ResendProgress struct {
	Started        time.Time `json:"started"`
	Requested      int       `json:"requested"`
	Remaining      int       `json:"remaining"` // not yet confirmed or failed
	Confirmed      int       `json:"confirmed"`
	AlreadyPresent int       `json:"already_present"`
	Failed         int       `json:"failed"`
	Error          string    `json:"error,omitempty"` // why Orthanc did not accept the last job, or why the count is incomplete

	// JobsBeingRead counts the selected jobs whose images are not yet part of Requested.
	JobsBeingRead int `json:"jobs_being_read"`
	// ReadingQueue says that due images of Forward may still be added to Requested.
	ReadingQueue bool `json:"reading_queue,omitempty"`
}

// IsRunning reports whether the resend still has images to send, or jobs or a queue to read.
func (p *ResendProgress) IsRunning() bool {
	return p.Remaining > 0 || p.JobsBeingRead > 0 || p.ReadingQueue
}

// StatusOfBacklog returns the status of a backlog, given its current summary.
func StatusOfBacklog(b Backlog, summary resend.Summary) *BacklogStatus {
	total := summary.Total
	capabilities := b.Capabilities()
	status := &BacklogStatus{
		Waiting: CountsOf(total.Waiting), Held: CountsOf(total.Held), Lost: CountsOf(total.Lost), Unchecked: CountsOf(total.Unchecked),
		NeedsAttention: total.Held.Studies+total.Lost.Studies+total.Unchecked.Studies > 0 || IsOverdue(total.Waiting) || summary.Fault != nil,
		Automatic:      capabilities.Automatic, Progress: ProgressOf(b),
		JobsBeingRead: summary.JobsBeingRead, Limitations: RelevantLimitations(capabilities, summary),
		ResentByCommand: capabilities.UsesProxyList(), Sidecar: capabilities.IsSidecar, UnrecordedDrops: summary.UnrecordedDrops,
	}
	for _, server := range summary.Servers {
		status.NeedsAttention = status.NeedsAttention || awaitsRequest(server)
	}
	if capabilities.Known {
		status.TracksFailedJobs = new(true)
		status.JobWorkers = capabilities.ConcurrentJobs
	}
	return status
}

// awaitsRequest reports whether a server has a waiting study that nothing will retry.
func awaitsRequest(server resend.ServerSummary) bool {
	return server.ByCommand > 0 || !server.IsAutomatic && server.Sending.Studies < server.Waiting.Studies
}

// RelevantLimitations returns the limitations that matter for the current list. The doctor and the
// log explain all of them; repeating them with every list would hide the advice that is needed.
func RelevantLimitations(c resend.Capabilities, summary resend.Summary) []hint.Warning {
	total := summary.Total
	if c.UsesProxyList() { // The situation says what such a list lacks.
		c.TracksFailedJobs = true
		c.NoJobHistory = false
	}
	if total.Lost.UnknownStudies == summary.Gaps { // No job has been lost at a restart.
		c.TracksQueuedJobs = true
		c.FixedIdentifier = true
	}
	if total.Waiting.Studies+total.Held.Studies == 0 { // There is nothing to forget or to take over.
		c.ReadOnly = false
		c.SharedDatabase = false
	}
	return resend.LimitationsOf(c)
}

// DescribeJobsBeingRead says that failed jobs are not in the list yet.
func DescribeJobsBeingRead(count int) string {
	return wording.Count(count, "failed job is", "failed jobs are") + " still being read"
}

// DescribeJobCounts says that users or scripts have uploads under way, which are not in the list.
func DescribeJobCounts(jobs resend.JobCounts) string {
	text := "Orthanc has " + wording.Count(jobs.Total, "unfinished upload job", "unfinished upload jobs")
	if jobs.Paused > 0 {
		text += fmt.Sprintf(" (%d paused)", jobs.Paused)
	}
	return text
}

// CountsOf converts the time of the oldest study into its current age.
func CountsOf(c resend.Counts) BacklogCounts {
	return BacklogCounts{Studies: c.Studies, Instances: c.Instances, OldestSeconds: ageInSeconds(c.OldestAt), UnknownStudies: c.UnknownStudies}
}

// DescribeStudies names a number of studies, of which some may be entries without a study. Those are
// not counted, because one such entry can stand for many studies. The noun gets the given prefix.
func DescribeStudies(prefix string, studies, unknown int) string {
	const unknownText = "images from unknown studies"
	known := wording.Count(studies-unknown, prefix+"study", prefix+"studies")
	switch unknown {
	case 0:
		return known
	case studies:
		return prefix + unknownText
	}
	return known + " and " + unknownText
}

// DescribeLost says what is lost, as in "1 unsent study is lost".
func DescribeLost(lost resend.Counts) string {
	verb := " are lost"
	if lost.Studies == 1 && lost.UnknownStudies == 0 {
		verb = " is lost"
	}
	return DescribeStudies("unsent ", lost.Studies, lost.UnknownStudies) + verb
}

// IsOverdue reports whether the oldest of the waiting studies is older than OverdueAfter.
func IsOverdue(waiting resend.Counts) bool {
	return waiting.Studies > 0 && time.Since(waiting.OldestAt) > OverdueAfter
}

// ageInSeconds returns 0 for the zero time, and for a time from a clock that is ahead.
func ageInSeconds(since time.Time) int64 {
	if since.IsZero() {
		return 0
	}
	return max(0, int64(time.Since(since)/time.Second))
}

// ProgressOf returns nil if no resend has been requested yet.
func ProgressOf(b Backlog) *ResendProgress {
	p := b.Progress()
	if p.Requested == 0 && p.JobsBeingRead == 0 && !p.HasReadQueue && p.Error == "" {
		return nil
	}
	return &ResendProgress{
		Started: p.StartedAt.UTC(), Requested: p.Requested, Remaining: p.Remaining,
		Confirmed: p.Confirmed, AlreadyPresent: p.AlreadyPresent, Failed: p.Failed, Error: p.Error, JobsBeingRead: p.JobsBeingRead,
		ReadingQueue: p.IsReadingQueue,
	}
}

// String describes the progress in one line.
func (p *ResendProgress) String() string {
	var parts []string
	if p.Requested > 0 {
		parts = append(parts, fmt.Sprintf("%d of %s confirmed", p.Confirmed, wording.Count(p.Requested, "image", "images")))
	}
	for _, part := range []struct {
		count int
		label string
	}{{p.AlreadyPresent, "already present"}, {p.Failed, "failed"}, {p.Remaining, "remaining"}} {
		if part.count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", part.count, part.label))
		}
	}
	if p.JobsBeingRead > 0 {
		parts = append(parts, DescribeJobsBeingRead(p.JobsBeingRead))
	}
	if p.ReadingQueue {
		parts = append(parts, "the queue of Forward is still being read")
	}
	return strings.Trim(strings.Join(parts, ", ")+"; "+p.Error, "; ")
}
