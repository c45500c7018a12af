package proxyresend

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/orthanc"
	"orthanc-oauth/internal/app/proxylist"
	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/resend/journal"
)

// This file finds the jobs of partly read uploads in Orthanc's history. They name the images that the proxy has not seen.

// job is an upload job that has ended.
type job struct {
	period
	server    string // This is Orthanc's name for it.
	hasFailed bool
	imageIDs  []string
	images    map[string]*orthanc.Instance // It is nil until the job's images have been looked up.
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

// matchJobs gives as many uploads as it can a job of their own, which has the upload's first image.
func matchJobs(uploads []proxylist.PartialUpload, jobs []*job, has func(*job, proxylist.Hash) bool) map[uploadKey]*job {
	jobs = slices.SortedFunc(slices.Values(jobs), func(a, b *job) int { return a.to.Compare(b.to) })
	matched := map[uploadKey]*job{}
	for _, u := range uploads {
		if i := slices.IndexFunc(jobs, func(j *job) bool { return j.mayHaveMade(u) && has(j, u.Image) }); i >= 0 {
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

// findJobsForSelection is findJobs, but also reads jobs if the selection leaves out the doubts, so that an incomplete
// study is still limited to the images of its jobs. It then reads only the jobs of the selected entries. An earlier job
// may have been dropped, and naming a study overrides its drop.
func (r *Resend) findJobsForSelection(ctx context.Context, d *delivery, entries, selectedDoubts []*entry) (further []*entry, err error) {
	selectsAll := r.Selection.Study == "" && r.Selection.State == ""
	if selectsAll || len(selectedDoubts) > 0 {
		return r.findJobs(ctx, d, selectedDoubts)
	}
	unchecked, _, err := readEntries(ctx, r.site.client, r.site.instance, admin.UnsentSelection{Server: d.server, State: resend.StateUnchecked})
	if err != nil {
		return nil, err
	}
	isSelected := map[uploadKey]bool{}
	for _, e := range entries {
		for _, upload := range e.record.PartialUploads {
			isSelected[keyOfUpload(upload)] = true
		}
	}
	for _, doubt := range unchecked.doubts {
		doubt.record.PartialUploads = slices.DeleteFunc(doubt.record.PartialUploads, func(u proxylist.PartialUpload) bool { return !isSelected[keyOfUpload(u)] })
	}
	_, err = r.findJobs(ctx, d, unchecked.doubts)
	return nil, err
}

// findJobs tells a delivery what the failed jobs of its doubts were to send. It returns entries for those studies of the
// jobs that the list lacks. A study that the list has is sent only if its own entry is, so its hold applies.
func (r *Resend) findJobs(ctx context.Context, d *delivery, doubts []*entry) (further []*entry, err error) {
	d.jobImages = map[string]map[string]bool{}
	d.hasJob = map[uploadKey]bool{}
	i := slices.IndexFunc(doubts, d.isFor) // No job was meant for a new Url.
	if i < 0 {
		return nil, nil
	}
	doubt := doubts[i]
	d.doubtID = doubt.ID
	d.uploadsOf = map[string][]proxylist.PartialUpload{}
	if d.seen, err = r.locateSeen(doubt.record); err != nil {
		return nil, err
	}
	name, err := r.site.chooseName(doubt)
	if err != nil {
		return nil, nil //nolint:nilerr // The entries and the doubt report it.
	}
	if err := r.readJobs(d, name, doubt.record); err != nil || len(d.jobImages) == 0 {
		return nil, err
	}
	listed, err := r.readListedStudies(ctx, d.server)
	if err != nil {
		return nil, err
	}
	for _, id := range slices.Sorted(maps.Keys(d.jobImages)) {
		if len(listed[id]) == 0 && !d.seen[id].IsDropped {
			further = append(further, &entry{
				Server: d.server, Study: id, State: resend.StateWaiting, ID: journal.Key(doubt.record.To.Hash, id),
				record: proxylist.Record{To: doubt.record.To, Study: id, Host: doubt.record.Host},
			})
		}
	}
	return further, nil
}

// readJobs adds the images of the jobs that have made the uploads of a doubt to a delivery.
func (r *Resend) readJobs(d *delivery, name string, doubt proxylist.Record) (err error) {
	var candidates []*job
	for _, j := range r.history.named {
		if j.server != name || !slices.ContainsFunc(doubt.PartialUploads, j.mayHaveMade) || r.history.wasStoppedLater(j) {
			continue
		}
		if j.images, err = orthanc.NewRESTClient(r.site.locator.API).LocateInstances(j.imageIDs); err != nil {
			return fmt.Errorf("cannot read the images of a failed job: %w", err)
		}
		candidates = append(candidates, j)
	}
	matched := matchJobs(doubt.PartialUploads, candidates, func(j *job, first proxylist.Hash) bool {
		return slices.ContainsFunc(j.imageIDs, func(id string) bool { return proxylist.HashOf(j.images[id].Content().UID) == first })
	})
	for _, upload := range doubt.PartialUploads {
		j := matched[keyOfUpload(upload)]
		if j == nil {
			continue
		}
		d.hasJob[keyOfUpload(upload)] = true
		delivered := r.history.deliveredSince(name, j.to)
		for _, id := range j.imageIDs {
			image := j.images[id]
			if image == nil {
				if !delivered[id] {
					d.deleted++
				}
				continue
			}
			if d.jobImages[image.Study] == nil {
				d.jobImages[image.Study] = map[string]bool{}
			}
			d.jobImages[image.Study][id] = true
			if !slices.Contains(d.uploadsOf[image.Study], upload) {
				d.uploadsOf[image.Study] = append(d.uploadsOf[image.Study], upload)
			}
		}
	}
	return nil
}

// listJobStudy has the list remember that a job had missing images of a study, unless its entry covers them already.
// The resend's own jobs are about to push that job out of Orthanc's history, and the resend may fail or be killed.
func (r *Resend) listJobStudy(ctx context.Context, s *study) error {
	uploads := s.delivery.uploadsOf[s.id]
	if len(uploads) == 0 || s.record.IsIncomplete || s.hasOnlyFailedImages() || s.record.Hold == resend.HoldOwnHeaders {
		return nil
	}
	body := proxylist.JobStudy{Doubt: s.delivery.doubtID, Study: s.record.Study, Uploads: uploads}
	if result := action.SendWithBody(ctx, r.site.client, r.site.instance, "unsent/extend", body); !result.OK {
		return fmt.Errorf("cannot list a study of a failed job: %s", result.Error)
	}
	record, err := r.site.readRecord(ctx, s.ID)
	if err == nil && record.Uploads > 0 {
		s.record = record
		s.latest = record
	}
	return err
}

// locateSeen returns the studies of a doubt by Orthanc's IDs.
func (r *Resend) locateSeen(doubt proxylist.Record) (map[string]proxylist.SeenStudy, error) {
	seen := map[string]proxylist.SeenStudy{}
	for _, s := range doubt.Seen {
		id, err := r.site.locator.FindStudy(proxylist.Record{Study: s.Study, StudyUID: s.StudyUID})
		if err != nil {
			return nil, err
		}
		seen[id] = s
	}
	return seen, nil
}

// readListedStudies returns the entries that a server has now, by Orthanc's IDs of their studies.
func (r *Resend) readListedStudies(ctx context.Context, server string) (map[string][]*entry, error) {
	_, entries, err := readEntries(ctx, r.site.client, r.site.instance, admin.UnsentSelection{Server: server})
	listed := map[string][]*entry{}
	for _, e := range entries {
		id, err := r.site.locator.FindStudy(e.record)
		if err != nil {
			return nil, err
		}
		listed[id] = append(listed[id], e)
	}
	return listed, err
}
