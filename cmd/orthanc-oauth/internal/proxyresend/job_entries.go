package proxyresend

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/proxylist"
	"orthanc-oauth/internal/app/resend"
)

// This file gives entries to the studies that only a failed job names.

// listJobStudy has the list remember that failed jobs had images of a study. The resend's own jobs are about to push
// those jobs out of Orthanc's history, and the resend may fail or be killed. With a reason, the study is held.
func (s *site) listJobStudy(ctx context.Context, d *delivery, e *entry, id, whyHeld string) (proxylist.Record, error) {
	body := proxylist.JobStudy{UncheckedID: d.uncheckedEntry.ID, Study: e.record.Study, Host: e.record.Host, WhyHeld: whyHeld}
	for _, j := range d.jobsOf[id] {
		if !e.hasUpload(j.upload) {
			body.Uploads = append(body.Uploads, j.upload)
		}
	}
	if len(body.Uploads) == 0 {
		return e.record, nil
	}
	if result := action.SendWithBody(ctx, s.client, s.instance, "unsent/extend", body); !result.OK {
		return e.record, fmt.Errorf("cannot list a study of a failed job: %s", result.Error)
	}
	record, err := s.readRecord(ctx, e.ID)
	if record.Uploads == 0 {
		return e.record, err
	}
	return record, nil
}

// listNamedStudy gives the selected study an entry for each server for which only a failed job names it, so that it can
// be dropped. It returns the selected entries. They are held, so that a drop that fails lets no resend send them.
func (s *site) listNamedStudy(ctx context.Context, selection admin.UnsentSelection, entries []*entry) ([]*entry, error) {
	if !admin.IsOrthancID(selection.Study) || selection.State != "" {
		return entries, nil
	}
	unchecked, _, err := readEntries(ctx, s.client, s.instance, admin.UnsentSelection{Server: selection.Server, State: resend.StateUnchecked})
	if err != nil {
		return entries, err
	}
	uncheckedEntries := slices.DeleteFunc(unchecked.uncheckedEntries, func(uncheckedEntry *entry) bool {
		return slices.ContainsFunc(entries, func(e *entry) bool { return e.Server == uncheckedEntry.Server })
	})
	if len(uncheckedEntries) == 0 {
		return entries, nil
	}
	if err := s.connect(ctx); err != nil {
		return entries, err
	}
	s.history = readJobHistory(ctx, s.orthanc)
	for _, uncheckedEntry := range uncheckedEntries {
		d, err := s.newDelivery(ctx, uncheckedEntry.Server)
		if err != nil {
			return entries, err
		}
		further, err := s.findJobs(ctx, d, nil, []*entry{uncheckedEntry})
		if i := slices.IndexFunc(further, func(e *entry) bool { return e.Study == selection.Study }); i >= 0 && !d.wasRetried(selection.Study, s.history) {
			further[i].record, err = s.listJobStudy(ctx, d, further[i], selection.Study, "its drop has not been completed")
			entries = append(entries, further[i])
		}
		if err != nil {
			return entries, err
		}
	}
	return entries, nil
}

// wasRetried reports whether later uploads have delivered what the failed jobs had of a study. A drop would then only seem
// to withhold it.
func (d *delivery) wasRetried(study string, history jobHistory) bool {
	first := d.jobsOf[study][0]
	delivered := history.deliveredSince(first.server, first.to)
	isLeft := func(id string) bool { return !delivered[id] }
	return d.seen[study].Confirmed >= len(d.jobImages[study]) || !slices.ContainsFunc(slices.Collect(maps.Keys(d.jobImages[study])), isLeft)
}
