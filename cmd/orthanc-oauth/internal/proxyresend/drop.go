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
	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/droprecord"
	"orthanc-oauth/internal/app/orthanc"
	"orthanc-oauth/internal/app/proxylist"
	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/util/wording"
)

// entriesPerDrop keeps a request below the 64 KiB that an instance accepts.
const entriesPerDrop = 250

// Drop drops the selected studies. At a sidecar, it first records their images in Orthanc, as the plugin does by itself.
// A study without that record stays listed unless IsForced is set. The record could not be made later, and send and
// forward.lua would deliver a study that was meant to be withheld.
type Drop struct {
	Selection admin.UnsentSelection
	IsForced  bool
	// Repeat returns the command line that repeats the drop at an instance, with a flag and its values in front.
	Repeat func(instance, flag string, values ...string) string
}

// Run drops the studies at each instance.
//
// A second drop of a study whose rejected images were given up withholds the rest of it. No instance can decide that,
// because the first drop may just have run on another Orthanc with the same database.
func (d Drop) Run(ctx context.Context, c *apiclient.Client, instances []string) []action.Result {
	results := apiclient.RequestEach(ctx, c, instances, action.LabelStudies(d.dropAt, "done"))
	hasGivenUp := slices.ContainsFunc(results, func(result action.Result) bool { return result.HasGivenUp })
	if hasGivenUp || !admin.IsOrthancID(d.Selection.Study) || d.Selection.State != "" {
		return results
	}
	for i, result := range results {
		if result.OK || result.IsUnlisted {
			results[i] = d.withholdRest(ctx, c, result)
		}
	}
	return results
}

// withholdRest withholds the selected study from the servers for which images of it were given up, and adds that to a result.
func (d Drop) withholdRest(ctx context.Context, c *apiclient.Client, result action.Result) action.Result {
	api, names, err := d.findGivenUp(ctx, c, result.URL)
	if err != nil && result.IsUnlisted { // A drop that has succeeded needs no further access to Orthanc.
		return withFailure(result, "earlier drops of the study cannot be read: "+err.Error())
	}
	for _, name := range names {
		images, err := droprecord.WithholdStudy(api, d.Selection.Study, name)
		if result.IsUnlisted {
			result = action.Result{URL: result.URL, OK: true}
		}
		if err != nil {
			return withFailure(result, "the study was not withheld: "+err.Error())
		}
		result.Studies = max(result.Studies, 1)
		result.Summary = joinClauses(result.Summary, fmt.Sprintf("withheld the whole study (%s) from %s", wording.Count(images, "image", "images"), name))
	}
	if len(names) == 0 {
		return result
	}
	// Forward reads the record only when images become due, so the instance has to drop those that are due already.
	switch due := d.dropAt(ctx, c, result.URL); {
	case due.OK:
		result.Summary = joinClauses(result.Summary, due.Summary)
	case !due.IsUnlisted:
		return withFailure(result, "Forward may still send the images that are due, so repeat this command: "+due.Error)
	}
	return result
}

// findGivenUp returns Orthanc's names of the selected servers for which images of the selected study were given up.
func (d Drop) findGivenUp(ctx context.Context, c *apiclient.Client, instance string) (api orthanc.Client, names []string, err error) {
	s := &site{client: c, instance: instance}
	if c.MayBeForSidecar() {
		if s, _, err = readEntries(ctx, c, instance, d.Selection); err != nil {
			return api, nil, err
		}
	}
	if s.orthanc, err = orthancrest.Of(c, instance, s.isSidecar); err != nil {
		return api, nil, err
	}
	api = s.orthanc.With(ctx)
	record, err := droprecord.Read(api, d.Selection.Study)
	if names = record.ServersWithGivenUp(); len(names) == 0 || d.Selection.Server == "" {
		return api, names, err
	}
	if err := s.connect(ctx); err != nil {
		return api, nil, err
	}
	selected, err := s.namesInOrthanc(&entry{Server: d.Selection.Server})
	return api, slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(selected, name) }), err
}

func (d Drop) dropAt(ctx context.Context, c *apiclient.Client, instance string) action.Result {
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
		entries, err = s.listNamedStudy(ctx, d.Selection, entries)
		records.isUnreachable = err != nil && s.serverURLs == nil
	}
	if err == nil {
		records, err = s.recordDrops(ctx, entries)
	}
	if d.IsForced {
		request.Force = true
		result := records.noteGivenUp(ctx, postDrop(ctx, c, instance, request))
		if cause := cmp.Or(err, records.whyAbsent); cause != nil && result.OK && result.Studies > 0 {
			result.Summary += fmt.Sprintf("; the drop is not recorded in Orthanc, so verify calls these images missing, and send offers them (%v)", cause)
		}
		return result
	}
	result := action.Result{URL: instance}
	if err != nil {
		if records.isUnreachable {
			result.Advice = []string{"start Orthanc, or give its address and login: " + d.Repeat(instance, "orthanc", "URL")}
		}
		return withFailure(result, fmt.Sprintf("nothing was dropped, because the drop cannot be recorded in Orthanc: %v", err))
	}
	if len(records.recorded) > 0 || len(records.absent) == 0 { // Without any entry, the instance says why there is none.
		result = records.noteGivenUp(ctx, d.dropRecorded(ctx, s, records.recorded))
	}
	if len(records.absent) == 0 {
		return result
	}
	result.Advice = append(result.Advice, "if no Orthanc has these images any more, drop them without a record: "+d.Repeat(instance, "force"))
	return withFailure(result, fmt.Sprintf("%s not dropped, because %v", wording.Count(countStudies(records.absent), "study was", "studies were"), records.whyAbsent))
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
			total.IsUnlisted = result.IsUnlisted && len(entries) == 0
			return withFailure(total, result.Error)
		}
		total.Studies += result.Studies
		total.Summary = joinClauses(total.Summary, result.Summary)
	}
	if left := countStudies(entries) - total.Studies; left > 0 {
		return withFailure(total, wording.Count(left, "study has", "studies have")+" failed again or left the list meanwhile; repeat this command, and check the archive")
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
	givenUp          []resend.StudyName // These are Orthanc's names.
	givenUpAsListed  []resend.StudyName // These are the sidecar's names, which --server takes.
	otherImages      int                // See resend.Selected.
	isUnreachable    bool
}

// noteGivenUp adds what a sidecar cannot count by itself.
func (r dropRecords) noteGivenUp(ctx context.Context, result action.Result) action.Result {
	result.HasGivenUp = result.HasGivenUp || len(r.givenUp) > 0
	if others := admin.DescribeOtherImages(r.givenUpAsListed, r.otherImages); result.OK && others.Text != "" {
		result.Summary += "; " + others.Text + " (" + terminal.AdviseIn(ctx, others.Remedy, result.URL) + ")"
	}
	return result
}

func (s *site) recordDrops(ctx context.Context, entries []*entry) (records dropRecords, err error) {
	if len(entries) == 0 {
		return records, nil
	}
	if err := s.connect(ctx); err != nil {
		return dropRecords{isUnreachable: true}, err
	}
	for _, e := range entries {
		whyAbsent, err := s.recordDrop(e, &records)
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
	records.otherImages = proxylist.CountOtherImages(s.locator.Client, records.givenUp)
	return records, nil
}

// recordDrop returns whyAbsent if this Orthanc lacks the images or the server of an entry.
func (s *site) recordDrop(e *entry, records *dropRecords) (whyAbsent, err error) {
	names, whyAbsent := s.namesInOrthanc(e)
	if whyAbsent != nil {
		return whyAbsent, nil
	}
	isGivenUp := e.Hold.DropGivesUp()
	study, images, err := s.locator.LocateDrop(e.record, isGivenUp)
	if err != nil {
		return nil, err
	}
	if len(images) == 0 {
		return fmt.Errorf("the Orthanc at %s does not have the images; if another Orthanc has sent them, give its address with --orthanc", s.orthanc.BaseURL), nil
	}
	write := droprecord.Add
	if isGivenUp {
		write = droprecord.GiveUp
		records.givenUp = append(records.givenUp, resend.StudyName{Server: names[0], Study: study})
		records.givenUpAsListed = append(records.givenUpAsListed, resend.StudyName{Server: e.Server, Study: study})
	}
	for _, name := range names {
		if err := write(s.locator.Client, study, name, images); err != nil {
			return nil, err
		}
	}
	return nil, nil
}
