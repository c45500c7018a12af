package proxyresend

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/droprecord"
	"orthanc-oauth/internal/app/resend"
)

// entriesPerDrop keeps a request below the 64 KiB that an instance accepts.
const entriesPerDrop = 250

// Drop drops the selected studies. At a sidecar, it first records their images in Orthanc, as the plugin does by itself.
// A study without that record stays listed unless IsForced is set. The record could not be made later, and send and
// forward.lua would deliver a study that was meant to be withheld.
type Drop struct {
	Selection admin.UnsentSelection
	IsForced  bool
	// ForcedCommand returns the command line that repeats the drop at an instance with --force.
	ForcedCommand func(instance string) string
}

// Run is an apiclient.Request.
func (d Drop) Run(ctx context.Context, c *apiclient.Client, instance string) action.Result {
	request := admin.SidecarDrop{UnsentSelection: d.Selection}
	if !c.MayBeForSidecar() {
		return postDrop(ctx, c, instance, request)
	}
	s, entries, err := readEntries(ctx, c, instance, d.Selection)
	switch {
	case err != nil && !d.IsForced:
		return action.Result{URL: instance, Error: fmt.Sprintf("nothing was dropped, because the list of unsent studies cannot be read: %v", err)}
	case err == nil && !s.isSidecar:
		return postDrop(ctx, c, instance, request)
	}
	var records dropRecords
	if err == nil {
		records, err = s.recordDrops(ctx, entries)
	}
	if d.IsForced {
		request.Force = true
		result := postDrop(ctx, c, instance, request)
		if cause := cmp.Or(err, records.whyAbsent); cause != nil && result.OK && result.Studies > 0 {
			result.Summary += fmt.Sprintf("; the drop is not recorded in Orthanc, so verify calls these images missing, and send offers them (%v)", cause)
		}
		return result
	}
	if err != nil {
		return d.refuse(action.Result{URL: instance}, fmt.Sprintf("nothing was dropped, because the drop cannot be recorded in Orthanc: %v", err))
	}
	result := action.Result{URL: instance}
	if len(records.recorded) > 0 || len(records.absent) == 0 { // Without any entry, the instance says why there is none.
		result = d.dropRecorded(ctx, s, records.recorded)
	}
	if len(records.absent) == 0 {
		return result
	}
	return d.refuse(result, fmt.Sprintf("%s not dropped, because %v", diagnosis.Count(countStudies(records.absent), "study was", "studies were"), records.whyAbsent))
}

// refuse adds to a result that studies stay listed.
func (d Drop) refuse(result action.Result, reason string) action.Result {
	result = withFailure(result, reason)
	result.Advice = append(result.Advice, "to drop without a record, so that send and forward.lua can still deliver what an Orthanc has, run: "+d.ForcedCommand(result.URL))
	return result
}

// dropRecorded drops these entries and no others.
func (d Drop) dropRecorded(ctx context.Context, s *site, entries []*entry) action.Result {
	// A study stays in one request if possible, because each response names the servers that still list its studies.
	slices.SortStableFunc(entries, func(a, b *entry) int { return strings.Compare(a.Study, b.Study) })
	total := action.Result{URL: s.instance, OK: true}
	for first := 0; first == 0 || first < len(entries); first += entriesPerDrop {
		request := admin.SidecarDrop{UnsentSelection: d.Selection, Recorded: map[string]time.Time{}}
		for _, e := range entries[first:min(first+entriesPerDrop, len(entries))] {
			request.Recorded[e.ID] = e.record.FailedAt
		}
		result := postDrop(ctx, s.client, s.instance, request)
		if !result.OK {
			total.Advice = result.Advice
			return withFailure(total, result.Error)
		}
		total.Studies += result.Studies
		total.Summary = joinClauses(total.Summary, result.Summary)
	}
	if left := countStudies(entries) - total.Studies; left > 0 {
		return withFailure(total, diagnosis.Count(left, "study has", "studies have")+" failed again or left the list meanwhile; repeat this command, and check the archive")
	}
	return total
}

func postDrop(ctx context.Context, c *apiclient.Client, instance string, request admin.SidecarDrop) action.Result {
	return action.SendWithBody(ctx, c, instance, "unsent/drop", request)
}

// withFailure makes a result fail, and keeps what it says about the studies that were dropped.
func withFailure(result action.Result, reason string) action.Result {
	result.OK = false
	result.Error = joinClauses(result.Summary, result.Error, reason)
	result.Summary = ""
	return result
}

func joinClauses(clauses ...string) string {
	return strings.Join(slices.DeleteFunc(clauses, func(clause string) bool { return clause == "" }), "; ")
}

// countStudies counts as the instance does: a study once for each of its servers.
func countStudies(entries []*entry) int {
	names := map[resend.StudyName]bool{}
	for _, e := range entries {
		names[resend.StudyName{Server: e.Server, Study: e.Study}] = true
	}
	return len(names)
}

// dropRecords divides entries into those whose drop is recorded, and those that this Orthanc cannot have sent.
type dropRecords struct {
	recorded, absent []*entry
	whyAbsent        error
}

func (s *site) recordDrops(ctx context.Context, entries []*entry) (records dropRecords, err error) {
	if len(entries) == 0 {
		return records, nil
	}
	if err := s.connect(ctx); err != nil {
		return records, err
	}
	for _, e := range entries {
		whyAbsent, err := s.recordDrop(e)
		switch {
		case err != nil:
			return records, err
		case whyAbsent != nil:
			records.absent = append(records.absent, e)
			records.whyAbsent = whyAbsent
		default:
			records.recorded = append(records.recorded, e)
		}
	}
	return records, nil
}

// recordDrop returns whyAbsent if this Orthanc lacks the images or the server of an entry.
func (s *site) recordDrop(e *entry) (whyAbsent, err error) {
	names, whyAbsent := s.namesInOrthanc(e)
	if whyAbsent != nil {
		return whyAbsent, nil
	}
	found, err := s.locator.Locate(e.record)
	if err != nil {
		return nil, err
	}
	images := slices.Concat(found.Listed, found.Others)
	if len(images) == 0 {
		return fmt.Errorf("the Orthanc at %s does not have the images; if another Orthanc has sent them, give its address with --orthanc", s.orthanc.BaseURL), nil
	}
	for _, name := range names {
		if err := droprecord.Add(s.locator.API, found.Study, name, images); err != nil {
			return nil, err
		}
	}
	return nil, nil
}
