package report

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
)

// DoctorResult holds the doctor's report of one instance.
type DoctorResult struct {
	apiclient.ResultHeader
	*doctor.Report

	Self doctor.Peer `json:"-"` // It is set only if several instances are asked; see Identify.

	Instance StatusResult `json:"-"` // It is set only if several instances are asked.

	// IsOfSidecar says that the instance is a sidecar.
	IsOfSidecar bool `json:"-"`

	Files map[string][]byte `json:"-"` // contents of the support bundle, by file name

	// Warnings counts the warnings about a configuration that has not been started yet. Some of them
	// mean that Orthanc will not start.
	Warnings int `json:"-"`
}

// Succeeded implements apiclient.Result.
func (r DoctorResult) Succeeded() bool { return r.Error == "" && r.OK }

// IsSidecar tells apiclient.PrintResults how to complete commands.
func (r DoctorResult) IsSidecar() bool { return r.IsOfSidecar }

// findings returns the findings of all groups, so that the caller can change them.
func (r DoctorResult) findings() (all []*doctor.Finding) {
	if r.Report == nil {
		return nil
	}
	for _, g := range r.Groups {
		for i := range g.Findings {
			all = append(all, &g.Findings[i])
		}
	}
	return all
}

func instancesOf(results []DoctorResult) []StatusResult {
	return mapItems(results, func(r DoctorResult) StatusResult { return r.Instance })
}

// stateOff selects the mark of a finding with IsOff, which must not look like a feature that works.
// A pipe keeps the mark of the finding's State, because scripts read that column.
const stateOff doctor.State = "off"

func displayedState(f doctor.Finding) doctor.State {
	if f.IsOff && f.State == doctor.StateOK {
		return stateOff
	}
	return f.State
}

// ASCIIMarks mark the findings if the terminal cannot show Unicode.
var ASCIIMarks = map[doctor.State]string{doctor.StateOK: "ok", doctor.StateNote: "note", doctor.StateFailed: "WRONG", stateOff: "--"}

// MarksForLocale returns Unicode marks for a UTF-8 locale, and ASCIIMarks otherwise.
func MarksForLocale(getenv func(string) string) map[doctor.State]string {
	locale := strings.ToLower(cmp.Or(getenv("LC_ALL"), getenv("LC_CTYPE"), getenv("LANG")))
	if strings.Contains(locale, "utf-8") || strings.Contains(locale, "utf8") {
		return map[doctor.State]string{doctor.StateOK: "✓", doctor.StateNote: "·", doctor.StateFailed: "✗", stateOff: "-"}
	}
	return ASCIIMarks
}

// failureLabel summarizes why an instance has sent no report.
func failureLabel(result DoctorResult) string {
	if result.IsRefused() {
		return result.FailureLabel()
	}
	if result.IsWrongProgram {
		return "wrong address"
	}
	return "no response"
}

// PrintDoctor prints the findings of the instances, with the given marks for their states, and ends with one
// verdict for all of them. A terminal gets a summary, and a pipe every finding.
func PrintDoctor(w io.Writer, results []DoctorResult, marks map[doctor.State]string) error {
	rewordOfflineFindings(results)
	summary := summarizeDoctor(results)
	if terminal.Width(w) > 0 {
		return showDoctor(w, summary, marks)
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0) // a line without a tab resets the column widths
	for _, result := range results {
		fmt.Fprintln(t, sanitize.Line(result.URL))
		if result.Error != "" {
			fmt.Fprintf(t, "  %s  %s: %s\n\n", marks[doctor.StateFailed], failureLabel(result), sanitize.Line(result.Error))
			continue
		}
		for _, g := range result.Groups {
			fmt.Fprintf(t, "\n%s\n", sanitize.Line(g.Name))
			for _, f := range g.Findings {
				if f.State == doctor.StateOK { // The other findings may quote an archive.
					f.Observed = terminal.Advise(w, hint.Remedy{Advice: f.Observed, Mentions: f.Commands}, result.URL)
				}
				fmt.Fprintf(t, "  %s\t%s\t%s\n", marks[f.State], sanitize.Line(f.Name), sanitize.Line(f.Observed))
				if fix := terminal.Advise(w, hint.Remedy{Advice: f.Fix, Mentions: f.Commands}, result.URL); fix != "" {
					fmt.Fprintf(t, "  \t\tfix: %s\n", sanitize.Line(fix))
				}
			}
		}
		fmt.Fprintln(t)
	}
	fmt.Fprintln(t, sanitize.Line(summary.verdict()))
	return t.Flush()
}
