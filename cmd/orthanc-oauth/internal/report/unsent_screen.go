package report

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// maxStudiesPerCause keeps a long list from pushing its cause off the screen. It does not apply with
// --details, whose purpose is the list.
const maxStudiesPerCause = 20

// unsentRow is an unsent study with the instance that lists it.
type unsentRow struct {
	instance string
	unsentStudy

	isExplained  bool // A notice above the list has the advice.
	isCauseShown bool // That notice has the study's cause too.
}

// showUnsent lists the studies under their state and cause, those that need a decision first.
func showUnsent(w io.Writer, instances []UnsentResult, withDetails bool) error {
	screen := newReportScreen(w, len(instances))
	var rows []unsentRow
	for _, i := range instances {
		if screen.checkResponded(i.ResultHeader) {
			screen.addNotices(i.URL, i.situation()...)
			for _, s := range i.Studies {
				rows = append(rows, unsentRow{i.URL, s, i.isExplained(s.UnsentStudy), i.showsCause(s.UnsentStudy)})
			}
		}
	}
	screen.flushNotices()
	urgency := []resend.State{resend.StateLost, resend.StateHeld, resend.StateWaiting, resend.StateUnchecked}
	slices.SortStableFunc(rows, func(a, b unsentRow) int { return slices.Index(urgency, a.State) - slices.Index(urgency, b.State) })
	for _, group := range groupBy(rows, func(r unsentRow) [2]string { return [2]string{stateWithHold(r.UnsentStudy), r.shownCause()} }) {
		showUnsentGroup(screen, group, withDetails)
	}
	for _, i := range instances {
		if i.Error != "" {
			continue
		}
		if len(i.Studies) == 0 {
			empty := i.describeEmptyList()
			screen.addText(i.URL, empty.Advice, empty.Mentions...)
		}
		for _, note := range slices.Concat(i.labelNotes(), i.notes()) {
			screen.addText(i.URL, note)
		}
		for _, l := range i.relevantLimitations() {
			screen.addNotices(i.URL, diagnosis.Notice{Text: wording.Capitalize(l.Text), Remedy: l.Remedy})
		}
	}
	return screen.finish()
}

// shownCause returns what follows the heading of a study's group. The cause of a waiting study may be
// over, and that of a queued one was never its own.
func (r unsentRow) shownCause() string {
	switch {
	case !r.isExplained:
		return ": " + r.Cause
	case r.Queued, r.isCauseShown:
		return ""
	}
	return "; last failure: " + r.Cause
}

// showUnsentGroup shows studies that have the same state and cause.
func showUnsentGroup(screen *reportScreen, group []unsentRow, withDetails bool) {
	first := group[0]
	servers := distinct(group, func(r unsentRow) string { return cmp.Or(r.Server, "an unknown server") })
	var counts []string
	for _, ofServer := range groupBy(group, func(r unsentRow) string { return r.Server }) {
		studies := wording.Count(len(distinct(ofServer, func(r unsentRow) string { return r.Study })), "study", "studies")
		if slices.ContainsFunc(ofServer, func(r unsentRow) bool { return r.Study == "" }) { // Such an entry can stand for many studies.
			studies = "images"
		}
		counts = append(counts, studies+" for "+servers[len(counts)])
	}
	screen.AddParagraph(wording.Capitalize(string(first.State)) + ", " + wording.AbbreviateNames(counts) + first.shownCause())
	// The advice for the oldest entry comes first, because its period for verify covers the others too.
	oldestFirst := slices.SortedStableFunc(slices.Values(group), func(a, b unsentRow) int { return cmp.Compare(b.AgeSeconds, a.AgeSeconds) })
	advised := slices.IndexFunc(oldestFirst, func(r unsentRow) bool { return r.Advice != "" })
	if !first.isExplained && advised >= 0 {
		instances := distinct(group, func(r unsentRow) string { return r.instance })
		screen.addAdvice(screen.Advise(oldestFirst[advised].Remedy, instances...), false)
		var commands []hint.Command
		for _, r := range oldestFirst {
			commands = append(commands, actionsOn(r.UnsentStudy)...)
		}
		for _, same := range groupBy(commands, hint.Command.String) {
			screen.AddCommand(same[0], instances...)
		}
	}
	grid := &terminal.Grid{
		Headings: []string{"STUDY", "ACCESSION", "DATE", "SERVER", "INSTANCE", "IMAGES", "AGE", "NEXT ATTEMPT"},
		Optional: []string{"NEXT ATTEMPT", "AGE", "IMAGES"},
	}
	shown := group
	if !withDetails {
		shown = group[:min(len(group), maxStudiesPerCause)]
	}
	for _, r := range shown {
		server := ""
		if len(servers) > 1 {
			server = cmp.Or(r.Server, "unknown")
		}
		accession, date := "", ""
		if withDetails {
			accession, date = r.detailCells()
		}
		images := imageCount(r.UnsentStudy)
		if r.Incomplete {
			images += " or more"
		}
		grid.AddRow(cmp.Or(r.Study, "unknown"), accession, date, server, screen.instanceCell(r.instance),
			images, wording.Seconds(r.AgeSeconds), nextAttempt(r.UnsentStudy))
	}
	screen.AddList(grid)
	if more := len(group) - len(shown); more > 0 {
		screen.AddDetail("", fmt.Sprintf("and %d more; add --wide to list all", more))
	}
}
