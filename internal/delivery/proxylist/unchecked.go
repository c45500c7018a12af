package proxylist

import (
	"cmp"
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// An unchecked entry says that a job may have had studies which the proxy has not seen. No upload ends it, because an upload cannot
// show that it belongs to the same job. This file has what an unchecked entry remembers, so that the command resend can end it.

// These are the causes of an unchecked entry.
var (
	causePartlyRead  = cause.Cause{Kind: cause.PartlyRead, Text: "failed uploads were only partly read, so their jobs may have had further studies"}
	causeInterrupted = cause.Cause{Kind: cause.PartlyRead, Text: "an upload was broken off, as by a stop of Orthanc or of the sidecar, so the studies of other jobs may be missing too"}
	causeNotClosed   = cause.Cause{Kind: cause.NotClosed, Text: "Orthanc or the sidecar has ended without closing the list of unsent studies, so that list may lack failed uploads"}
)

// causeOfJob is the cause of a study that only its job has named.
var causeOfJob = cause.Text("a failed job had this study")

// These limits bound the size of a record, which each failure rewrites. Orthanc forgets all but its last few jobs anyway.
const (
	maxPartialUploads = 1000
	maxSeenStudies    = 5000
)

// PartialUpload describes a failed upload that was not read to its end, so that its job can be found in Orthanc's
// history. The zero value stands for any number of uploads whose jobs must not be looked for.
type PartialUpload struct {
	FailedAt time.Time `json:"failed_at,omitzero"`
	Image    Hash      `json:"image,omitempty"` // This is the SOP Instance UID of its first image.
	// GapSince, if it is set, makes the item stand for all uploads that a crash has hidden from then until FailedAt.
	GapSince time.Time `json:"gap_since,omitzero"`
}

func untraceable() []PartialUpload { return []PartialUpload{{}} }

// SeenStudy is a study that has been listed beside an unchecked entry.
type SeenStudy struct {
	Study    string `json:"study"` // This field and the next are those of a Record.
	StudyUID Hash   `json:"study_uid,omitempty"`
	// Confirmed counts the images in the upload that has delivered the study since.
	Confirmed int  `json:"confirmed,omitempty"`
	IsDropped bool `json:"dropped,omitempty"`
}

func (r *Record) seen() SeenStudy { return SeenStudy{Study: r.Study, StudyUID: r.StudyUID} }

func (r *Record) addPartialUploads(later []PartialUpload) {
	all := slices.Concat(r.PartialUploads, later)
	slices.SortFunc(all, func(a, b PartialUpload) int { return a.FailedAt.Compare(b.FailedAt) })
	if all = slices.CompactFunc(all, func(a, b PartialUpload) bool { return a.FailedAt.IsZero() && b.FailedAt.IsZero() }); len(all) > maxPartialUploads {
		all = append(untraceable(), all[len(all)-maxPartialUploads+1:]...)
	}
	r.PartialUploads = all
}

// addSeen replaces what the record has said about the same studies.
func (r *Record) addSeen(later []SeenStudy) {
	isReplaced := map[string]bool{}
	for _, s := range later {
		isReplaced[s.Study] = true
	}
	r.Seen = append(slices.DeleteFunc(slices.Clone(r.Seen), func(s SeenStudy) bool { return isReplaced[s.Study] }), later...)
	if len(r.Seen) > maxSeenStudies { // A forgotten drop must not let a job's study be sent.
		r.Seen = r.Seen[:maxSeenStudies]
		r.PartialUploads = untraceable()
	}
}

// addUncheckedLocked notes that the job of a failure may have had other studies than those that were seen.
func (l *List) addUncheckedLocked(failure Record, cause cause.Cause, seen []SeenStudy) *entry {
	return l.addLocked(Record{
		To: failure.To, Cause: cause, Since: failure.Since, FailedAt: failure.FailedAt, Uploads: 1,
		Host: failure.Host, PartialUploads: failure.PartialUploads, Seen: seen,
	}, "")
}

// addGapLocked notes that a crash has hidden the failures for a server since a time.
func (l *List) addGapLocked(server resend.Server, since time.Time) {
	now := time.Now()
	gap := Record{
		To: archives.NewDestination(server.Name, server.URL), Since: since, FailedAt: now,
		PartialUploads: []PartialUpload{{FailedAt: now, GapSince: since}},
	}
	l.addUncheckedLocked(gap, causeNotClosed, nil)
}

// JobStudy says that the jobs of some partly read uploads had more images of a study than the list knows.
type JobStudy struct {
	UncheckedID string          `json:"doubt"` // This is the ID of the unchecked entry of those uploads.
	Study       string          `json:"study"` // This is the field of its Record, or else Orthanc's id.
	Uploads     []PartialUpload `json:"partial_uploads"`
	Host        string          `json:"host,omitempty"` // It is needed after a crash, which leaves the unchecked entry without one.
	// WhyHeld, if it is set, holds the study until an operator selects it.
	WhyHeld string `json:"why_held,omitempty"`
}

// Extend gives a study an incomplete entry, which still names it when Orthanc has forgotten the jobs. The error is
// resend.ErrNoMatch if the unchecked entry has left the list.
func (l *List) Extend(ctx context.Context, s JobStudy) error {
	defer l.flushSoon(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	uncheckedEntry := l.entries[s.UncheckedID]
	if uncheckedEntry == nil || !uncheckedEntry.IsUnchecked() {
		return resend.ErrNoMatch
	}
	failure := Record{
		To: uncheckedEntry.To, Study: s.Study, Cause: causeOfJob, Since: uncheckedEntry.Since, FailedAt: uncheckedEntry.FailedAt, Uploads: 1,
		Host: cmp.Or(uncheckedEntry.Host, s.Host), IsIncomplete: true, PartialUploads: s.Uploads,
	}
	e := l.findLocked(failure, "")
	isNew := e == nil
	if isNew {
		e = l.addLocked(failure, "")
	}
	if e.Study == "" { // The list is full.
		return nil
	}
	l.updateLocked(e, func() {
		if !isNew {
			e.IsIncomplete = true
			e.addPartialUploads(s.Uploads)
		}
		if s.WhyHeld != "" && !e.IsLeftOut() && !e.WasDropped() {
			e.Hold = resend.HoldCancelled
			e.Cause = causeOfJob.And(cause.Text(s.WhyHeld))
		}
	})
	return nil
}

// noteInUncheckedLocked tells the unchecked entry of a destination, if there is one, what has become of some studies.
func (l *List) noteInUncheckedLocked(hash string, studies ...SeenStudy) {
	for _, e := range l.byStudy[studyKey{hash: hash}] {
		if e.IsUnchecked() {
			e.addSeen(studies)
			l.journal.Put(e.id, e.Record)
		}
	}
}

// deliveredStudies returns the studies of an upload, each with the number of its confirmed images.
func deliveredStudies(result upload.Result) (studies []SeenStudy) {
	index := map[string]int{}
	for image, outcome := range result.Images {
		if image.Study == "" {
			continue
		}
		if _, isKnown := index[image.Study]; !isKnown {
			index[image.Study] = len(studies)
			studies = append(studies, SeenStudy{Study: image.Study, StudyUID: uncertainStudyUID(image)})
		}
		if outcome.IsConfirmed() {
			studies[index[image.Study]].Confirmed++
		}
	}
	return studies
}
