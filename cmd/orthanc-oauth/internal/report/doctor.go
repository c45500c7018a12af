package report

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/util/sanitize"
)

// DoctorResult holds the doctor's report of one instance.
type DoctorResult struct {
	apiclient.ResultHeader
	*doctor.Report

	Files map[string][]byte `json:"-"` // contents of the support bundle, by file name

	// Warnings counts the warnings about a configuration that has not been started yet. Some of them
	// mean that Orthanc will not start.
	Warnings int `json:"-"`

	isFleetSplit bool // some of the checked instances keep separate tokens; see WarnAboutSeparateTokens
}

// Succeeded implements apiclient.Result.
func (r DoctorResult) Succeeded() bool { return r.Error == "" && r.OK }

// ASCIIMarks mark the findings if the terminal cannot show Unicode.
var ASCIIMarks = map[doctor.State]string{doctor.StateOK: "ok", doctor.StateNote: "note", doctor.StateFailed: "WRONG"}

// MarksForLocale returns Unicode marks for a UTF-8 locale, and ASCIIMarks otherwise.
func MarksForLocale(getenv func(string) string) map[doctor.State]string {
	locale := strings.ToLower(cmp.Or(getenv("LC_ALL"), getenv("LC_CTYPE"), getenv("LANG")))
	if strings.Contains(locale, "utf-8") || strings.Contains(locale, "utf8") {
		return map[doctor.State]string{doctor.StateOK: "✓", doctor.StateNote: "·", doctor.StateFailed: "✗"}
	}
	return ASCIIMarks
}

// FailureLabel summarizes why an instance has sent no report.
func failureLabel(result DoctorResult) string {
	if result.IsRefused() {
		return result.FailureLabel()
	}
	return "no response"
}

// showDoctor shows each report between a line that names the failed checks and a line that counts
// them. A long report scrolls, so the result must also be at its end.
func showDoctor(w io.Writer, results []DoctorResult, marks map[doctor.State]string) error {
	screen := newReportScreen(w, len(results))
	for _, result := range results {
		if !screen.checkResponded(result.ResultHeader) {
			continue
		}
		failed := failedChecks(result.Report)
		if heading := JoinNonEmpty(": ", screen.instanceCell(result.URL), describeFailedChecks(failed)); heading != "" {
			screen.AddParagraph(heading)
		}
		for _, g := range result.Groups {
			grid := &terminal.Grid{Headings: make([]string, 3)}
			for _, f := range g.Findings {
				grid.AddRow(marks[f.State], f.Name, f.Observed)
				if f.Fix != "" {
					grid.AddRow("", "", "fix: "+f.Fix)
				}
			}
			screen.AddParagraph(g.Name)
			screen.AddDetailGrid(grid)
		}
		screen.AddParagraph(result.conclusion())
	}
	return screen.finish()
}

// failedChecks returns the name of each failed finding, after that of its group.
func failedChecks(report *doctor.Report) (names []string) {
	for _, g := range report.Groups {
		for _, f := range g.Findings {
			if f.State == doctor.StateFailed {
				names = append(names, f.Name+" ("+g.Name+")")
			}
		}
	}
	return names
}

func describeFailedChecks(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "Failed checks: " + admin.AbbreviateNames(slices.Compact(slices.Clone(names)))
}

// conclusion returns the last line of a report.
func (r DoctorResult) conclusion() string {
	switch failed := failedChecks(r.Report); {
	case len(failed) > 0:
		return terminal.Pluralize(len(failed), "problem") + " to fix."
	case r.Warnings > 0:
		return "No check failed, but the configuration has " + terminal.Pluralize(r.Warnings, "warning") + "; see above before you restart."
	case r.isFleetSplit:
		return `No check failed, but some of the instances do not share their tokens; see "` + doctor.GroupSharing + `".`
	case r.hasFinding(doctor.FindingAttention):
		return `No problems found on this instance, but another one needs attention; see "` + doctor.GroupFleet + `".`
	case r.hasFinding(doctor.FindingForwardDiffers):
		return "No problems found. But only some instances forward; check that this is intended."
	}
	return "No problems found."
}

func (r DoctorResult) hasFinding(name string) bool {
	return slices.ContainsFunc(r.Groups, func(g doctor.Group) bool {
		return slices.ContainsFunc(g.Findings, func(f doctor.Finding) bool { return f.Name == name })
	})
}

// PrintDoctor prints the findings of each instance, with the given marks for their states.
func PrintDoctor(w io.Writer, results []DoctorResult, marks map[doctor.State]string) error {
	if terminal.Width(w) > 0 {
		return showDoctor(w, results, marks)
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0) // a line without a tab resets the column widths
	for _, result := range results {
		fmt.Fprintln(t, sanitize.Line(result.URL))
		if result.Error != "" {
			fmt.Fprintf(t, "  %s  %s: %s\n", marks[doctor.StateFailed], failureLabel(result), sanitize.Line(result.Error))
			continue
		}
		for _, g := range result.Groups {
			fmt.Fprintf(t, "\n%s\n", sanitize.Line(g.Name))
			for _, f := range g.Findings {
				fmt.Fprintf(t, "  %s\t%s\t%s\n", marks[f.State], sanitize.Line(f.Name), sanitize.Line(f.Observed))
				if f.Fix != "" {
					fmt.Fprintf(t, "  \t\tfix: %s\n", sanitize.Line(f.Fix))
				}
			}
		}
		if _, err := fmt.Fprintf(t, "\n%s\n", result.conclusion()); err != nil {
			return err
		}
	}
	return t.Flush()
}
