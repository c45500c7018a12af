package proxyresend

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/ops/admin"
)

// This file finds failed jobs in Orthanc's history. They name the images that the proxy has not seen.

// job is an upload job that has ended.
type job struct {
	period
	server    string // This is Orthanc's name for it.
	hasFailed bool
	imageIDs  []string

	// lookUp sets these fields. They leave out the images that Orthanc no longer has.
	studyOf map[string]string // It has the study of each image.
	uids    map[proxylist.Hash]bool

	// findJobs sets these fields.
	upload proxylist.PartialUpload // It leads a later resend to the job.
	source jobSource
}

// jobSource says what has led to a failed job.
type jobSource int

const (
	sourceStudy     jobSource = iota // The job counts only for the studies whose entries have its upload.
	sourceUnchecked                  // The unchecked entry has its upload.
	sourceGap                        // It has failed while the sidecar was down, so no upload of it is known.
)

// lookUp reads the images of a job from Orthanc, unless that has been done.
func (s *site) lookUp(j *job) error {
	if j.studyOf != nil {
		return nil
	}
	images, err := s.locator.Client.LocateInstances(j.imageIDs)
	if err != nil {
		return fmt.Errorf("cannot read the images of a failed job: %w", err)
	}
	j.studyOf = map[string]string{}
	j.uids = map[proxylist.Hash]bool{}
	for id, image := range images {
		j.studyOf[id] = image.Study
		j.uids[proxylist.HashOf(image.MainDicomTags.SOPInstanceUID)] = true
	}
	return nil
}

// uploadKey is a proxylist.PartialUpload that can be compared.
type uploadKey struct {
	failedAt int64
	image    proxylist.Hash
}

func keyOfUpload(u proxylist.PartialUpload) uploadKey {
	return uploadKey{u.FailedAt.UnixMicro(), u.Image}
}

// mayHaveMade reports whether the times of a failed job fit an upload. A job that was created later does not, even by
// a moment, because it may be a script's retry with other studies.
func (j *job) mayHaveMade(u proxylist.PartialUpload) bool {
	return j.hasFailed && j.from.Before(u.FailedAt) && hasJobFor([]time.Time{j.to}, u.FailedAt, u.FailedAt)
}

// hasFailedIn reports whether a job has failed in a gap. It leaves out the job of the last upload before the gap.
func (j *job) hasFailedIn(gap proxylist.PartialUpload) bool {
	isLater := j.from.After(gap.GapSince) || j.to.After(gap.GapSince.Add(jobLag))
	return j.hasFailed && !gap.GapSince.IsZero() && isLater && j.to.Before(gap.FailedAt.Add(jobLag))
}

// matchJobs gives as many uploads as it can a job of their own, which has the upload's first image.
func matchJobs(uploads []proxylist.PartialUpload, jobs []*job, has func(*job, proxylist.PartialUpload) bool) map[uploadKey]*job {
	jobs = slices.SortedFunc(slices.Values(jobs), func(a, b *job) int { return a.to.Compare(b.to) })
	matched := map[uploadKey]*job{}
	for _, u := range uploads {
		if i := slices.IndexFunc(jobs, func(j *job) bool { return j.mayHaveMade(u) && has(j, u) }); i >= 0 {
			matched[keyOfUpload(u)] = jobs[i]
			jobs = slices.Delete(jobs, i, i+1)
		}
	}
	return matched
}

// deliveredSince returns the IDs of the images that jobs for a server of Orthanc have delivered since a time. An
// older job does not count, because a resubmitted one skips the images that it had read, and still succeeds.
func (h jobHistory) deliveredSince(name string, since time.Time) map[string]bool {
	delivered := map[string]bool{}
	for _, j := range h.named {
		if j.server != name || j.hasFailed || j.from.Before(since) {
			continue
		}
		for _, id := range j.imageIDs {
			delivered[id] = true
		}
	}
	return delivered
}

// explainUploads is matchJobs for the jobs in Orthanc's history. An upload gets no job if another one, which has other
// images and explains no upload, was running at the same time and could have made it too.
func explainUploads(uploads []proxylist.PartialUpload, jobs []*job, has func(*job, proxylist.PartialUpload) bool) map[uploadKey]*job {
	matched := matchJobs(uploads, jobs, has)
	rivals := withoutJobs(jobs, matched)
	for _, u := range uploads {
		j := matched[keyOfUpload(u)]
		if j != nil && slices.ContainsFunc(rivals, func(rival *job) bool {
			overlaps := rival.from.Before(j.to) && j.from.Before(rival.to)
			return overlaps && rival.mayHaveMade(u) && has(rival, u) && !slices.Equal(rival.imageIDs, j.imageIDs)
		}) {
			delete(matched, keyOfUpload(u))
		}
	}
	return matched
}

func withoutJobs(jobs []*job, matched map[uploadKey]*job) []*job {
	isMatched := map[*job]bool{}
	for _, j := range matched {
		isMatched[j] = true
	}
	return slices.DeleteFunc(slices.Clone(jobs), func(j *job) bool { return isMatched[j] })
}

// findJobs tells a delivery what the failed jobs of the selected entries were to send. It returns entries for those
// studies of the unchecked entry's jobs that the list lacks. A study that the list has is sent only if its own entry is,
// so its hold applies.
func (s *site) findJobs(ctx context.Context, d *delivery, entries, uncheckedEntries []*entry) (further []*entry, err error) {
	if i := slices.IndexFunc(uncheckedEntries, d.isFor); i >= 0 { // No job was meant for a new Url.
		d.uncheckedEntry = uncheckedEntries[i]
		if d.seen, err = s.locateSeen(d.uncheckedEntry.record); err != nil {
			return nil, err
		}
		entries = append(slices.Clone(entries), d.uncheckedEntry)
	}
	selected := listUploads(entries)
	jobs := slices.DeleteFunc(slices.Clone(s.history.named), func(j *job) bool {
		isWanted := slices.ContainsFunc(selected, j.mayHaveMade) || slices.ContainsFunc(selected, j.hasFailedIn)
		return !isWanted || s.history.wasStoppedLater(j)
	})
	if len(jobs) == 0 {
		return nil, nil
	}
	listed, unchecked, err := s.readListedStudies(ctx, d.server)
	if err != nil {
		return nil, err
	}
	if err := s.readJobs(ctx, d, jobs, listed, unchecked); err != nil {
		return nil, err
	}
	for _, id := range slices.Sorted(maps.Keys(d.jobImages)) {
		if len(listed[id]) == 0 && !d.seen[id].IsDropped {
			further = append(further, &entry{
				Server: d.server, Study: id, State: resend.StateWaiting, ID: journal.Key(d.uncheckedEntry.record.To.Hash, id),
				record: proxylist.Record{To: d.uncheckedEntry.record.To, Study: id, Host: d.uncheckedEntry.record.Host},
			})
		}
	}
	return further, nil
}

// listUploads returns each partly read upload of the entries once, the oldest first.
func listUploads(entries []*entry) []proxylist.PartialUpload {
	uploads := map[uploadKey]proxylist.PartialUpload{}
	for _, e := range entries {
		for _, u := range e.record.PartialUploads {
			uploads[keyOfUpload(u)] = u
		}
	}
	return slices.SortedFunc(maps.Values(uploads), func(a, b proxylist.PartialUpload) int { return a.FailedAt.Compare(b.FailedAt) })
}

func (e *entry) hasUpload(upload proxylist.PartialUpload) bool {
	return slices.ContainsFunc(e.record.PartialUploads, func(u proxylist.PartialUpload) bool { return keyOfUpload(u) == keyOfUpload(upload) })
}

// readJobs adds those of the jobs to a delivery that belong to the list. It matches them with all uploads of the server,
// because a selected upload could otherwise take the job of another one.
func (s *site) readJobs(ctx context.Context, d *delivery, jobs []*job, listed map[string][]*entry, unchecked []*entry) error {
	all := slices.Concat(unchecked, slices.Concat(slices.Collect(maps.Values(listed))...))
	nameOf := map[uploadKey]string{}
	for _, e := range all {
		name, _ := s.chooseName(e) // The entry reports an error when it is sent.
		for _, u := range e.record.PartialUploads {
			nameOf[keyOfUpload(u)] = name
		}
	}
	gapName := s.findNameForGap(ctx, d)
	names := append(slices.Collect(maps.Values(nameOf)), gapName)
	jobs = slices.DeleteFunc(jobs, func(j *job) bool { return !slices.Contains(names, j.server) })
	for _, j := range jobs {
		if err := s.lookUp(j); err != nil {
			return err
		}
	}
	uploads := listUploads(all)
	matched := explainUploads(uploads, jobs, func(j *job, u proxylist.PartialUpload) bool {
		return j.server == nameOf[keyOfUpload(u)] && j.uids[u.Image]
	})
	for _, u := range uploads {
		if j := matched[keyOfUpload(u)]; j != nil {
			j.upload = u
			j.source = sourceStudy
			if d.uncheckedEntry != nil && d.uncheckedEntry.hasUpload(u) {
				j.source = sourceUnchecked
			}
			d.addJob(j, s.history, listed)
		}
	}
	for _, j := range withoutJobs(jobs, matched) {
		if gapName != "" && j.server == gapName && slices.ContainsFunc(d.uncheckedEntry.record.PartialUploads, j.hasFailedIn) {
			j.upload = proxylist.PartialUpload{FailedAt: j.to}
			for uid := range j.uids {
				j.upload.Image = max(j.upload.Image, uid) // Any image will do.
			}
			j.source = sourceGap
			d.addJob(j, s.history, listed)
		}
	}
	return nil
}

// findNameForGap returns Orthanc's name for the server of the unchecked entry, or "". After a crash, that entry lacks
// the host which leads to this name, so the function adds it for the studies that get an entry.
func (s *site) findNameForGap(ctx context.Context, d *delivery) string {
	if d.uncheckedEntry == nil {
		return ""
	}
	name, _ := s.findName(ctx, d, d.uncheckedEntry) // The comparison reports an error.
	if u, err := url.Parse(s.orthancServers[name].URL); err == nil && s.isSidecar {
		d.uncheckedEntry.record.Host = cmp.Or(d.uncheckedEntry.record.Host, u.Host)
	}
	if chosen, _ := s.chooseName(d.uncheckedEntry); chosen != name {
		return ""
	}
	return name
}

// addJob adds the images of a failed job to their studies.
func (d *delivery) addJob(j *job, history jobHistory, listed map[string][]*entry) {
	d.hasJob[keyOfUpload(j.upload)] = true
	delivered := history.deliveredSince(j.server, j.to)
	for _, id := range j.imageIDs {
		study := j.studyOf[id]
		switch {
		case j.source == sourceStudy && !slices.ContainsFunc(listed[study], func(e *entry) bool { return e.hasUpload(j.upload) }):
		case delivered[id] && (study == "" || j.source == sourceGap): // A retry may have had its own headers too.
		case study == "":
			d.deleted++
		default:
			if d.jobImages[study] == nil {
				d.jobImages[study] = map[string]bool{}
			}
			d.jobImages[study][id] = true
			if !slices.Contains(d.jobsOf[study], j) {
				d.jobsOf[study] = append(d.jobsOf[study], j)
			}
		}
	}
}

// locateSeen returns the studies of an unchecked entry by Orthanc's IDs.
func (s *site) locateSeen(uncheckedEntry proxylist.Record) (map[string]proxylist.SeenStudy, error) {
	seen := map[string]proxylist.SeenStudy{}
	for _, study := range uncheckedEntry.Seen {
		id, err := s.locator.FindStudy(proxylist.Record{Study: study.Study, StudyUID: study.StudyUID})
		if err != nil {
			return nil, err
		}
		seen[id] = study
	}
	return seen, nil
}

// readListedStudies returns the entries that a server has now, by Orthanc's IDs of their studies, and its unchecked entries.
func (s *site) readListedStudies(ctx context.Context, server string) (listed map[string][]*entry, unchecked []*entry, err error) {
	now, entries, err := readEntries(ctx, s.client, s.instance, admin.UnsentSelection{Server: server})
	if err != nil {
		return nil, nil, err
	}
	listed = map[string][]*entry{}
	for _, e := range entries {
		id, err := s.locator.FindStudy(e.record)
		if err != nil {
			return nil, nil, err
		}
		listed[id] = append(listed[id], e)
	}
	return listed, now.uncheckedEntries, nil
}
