package report

import (
	"fmt"
	"io"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/util/wording"
)

// FailuresResult holds the recent failures of one instance.
type FailuresResult struct {
	apiclient.ResultHeader
	admin.Failures
}

// maxFailuresPerCause keeps the causes on the screen.
const maxFailuresPerCause = 5

// failureRow is a failure with the instance that has reported it.
type failureRow struct {
	instance string
	transfers.Failure
}

// showFailures lists the newest failures under their cause. Failed uploads come first.
func showFailures(w io.Writer, instances []FailuresResult) error {
	screen := newReportScreen(w, len(instances))
	var uploads, others []failureRow
	for _, i := range instances {
		if screen.checkResponded(i.ResultHeader) && len(i.Failures.Failures) == 0 {
			screen.addText(i.URL, "No failures since the instance started.")
		}
		for _, f := range i.Failures.Failures {
			if f.Operation == "STOW" {
				uploads = append(uploads, failureRow{i.URL, f})
			} else {
				others = append(others, failureRow{i.URL, f})
			}
		}
	}
	screen.flushNotices()
	newestFirst := func(a, b failureRow) int { return b.Time.Compare(a.Time) }
	slices.SortStableFunc(uploads, newestFirst)
	slices.SortStableFunc(others, newestFirst)
	for _, group := range groupBy(slices.Concat(uploads, others), func(r failureRow) [2]string { return [2]string{r.Cause, r.Advice} }) {
		showFailureGroup(screen, group)
	}
	return screen.finish()
}

// showFailureGroup shows failures that have the same cause.
func showFailureGroup(screen *reportScreen, group []failureRow) {
	screen.AddParagraph(wording.Count(len(group), "failure", "failures") + ": " + group[0].Cause)
	hasOneText := len(distinct(group, func(r failureRow) string { return r.ArchiveText })) == 1
	if hasOneText && group[0].ArchiveText != "" {
		screen.AddDetail("", "The archive said: "+group[0].ArchiveText)
	}
	screen.addAdvice(screen.Advise(group[0].Remedy, distinct(group, func(r failureRow) string { return r.instance })...), false)
	grid := &terminal.Grid{
		Headings: []string{"TIME", "SERVER", "WHAT", "INSTANCE", "REQUEST", "SENT", "JOB", "THE ARCHIVE SAID"},
		Optional: []string{"JOB", "SENT", "REQUEST"},
	}
	for _, r := range group[:min(len(group), maxFailuresPerCause)] {
		if hasOneText {
			r.ArchiveText = ""
		}
		grid.AddRow(r.Time.Local().Format(time.DateTime), r.Server, r.Operation, screen.instanceCell(r.instance), r.RequestID, uploadProgress(r.Failure), r.Job, r.ArchiveText)
	}
	screen.AddList(grid)
	if more := len(group) - maxFailuresPerCause; more > 0 {
		screen.AddDetail("", fmt.Sprintf("and %d more; add --wide to list all", more))
	}
}

// PrintFailures prints the recent failures with their causes.
func PrintFailures(w io.Writer, instances []FailuresResult) error {
	if terminal.Width(w) > 0 {
		return showFailures(w, instances)
	}
	t := terminal.NewTable(w, "INSTANCE", "TIME", "SERVER", "WHAT", "FAILED", "SENT", "REQUEST", "JOB", "WHY")
	for _, i := range instances {
		if apiclient.CheckResponded(t, i.ResultHeader) && len(i.Failures.Failures) == 0 {
			t.AddRow(i.URL, "none", "", "", "", "", "", "", "no failures since the instance started")
		}
		for _, f := range i.Failures.Failures {
			t.AddRow(i.URL, f.Time.Local().Format(time.DateTime), f.Server, f.Operation, f.Side, uploadProgress(f), f.RequestID, f.Job,
				JoinNonEmpty(". The archive said: ", f.Cause, f.ArchiveText))
			t.AddAdvice(f.Cause, f.Remedy, i.URL)
		}
	}
	return t.Print()
}

// uploadProgress formats how much of a failed upload was sent.
func uploadProgress(f transfers.Failure) string {
	switch {
	case f.Operation != "STOW":
		return ""
	case f.Size == 0:
		return fmt.Sprintf("%.1f MB", float64(f.Sent)/1e6)
	}
	return fmt.Sprintf("%.1f MB of %.1f MB", float64(f.Sent)/1e6, float64(f.Size)/1e6)
}
