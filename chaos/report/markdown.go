package report

import (
	"fmt"
	"slices"
	"strings"

	"orthanc-oauth/chaos/history"
)

// renderMarkdown returns the report as a table with one column per backend.
func (r Report) renderMarkdown() string {
	var out strings.Builder
	out.WriteString("| |")
	for _, backend := range Backends {
		fmt.Fprintf(&out, " `%s` |", backend)
	}
	out.WriteString("\n|---|" + strings.Repeat("---|", len(Backends)) + "\n")
	for _, row := range tableRows {
		fmt.Fprintf(&out, "| %s |", row.name)
		for _, backend := range Backends {
			text := "not run"
			if run, ok := r.Runs[backend]; ok {
				text = row.cell(run)
			}
			fmt.Fprintf(&out, " %s |", text)
		}
		out.WriteString("\n")
	}
	return out.String() + "\n" + r.describeSubjects()
}

// These labels are those of the rows that the tests of the page read.
const (
	rowFailed      = "**Failed transfers**"
	rowUnexplained = "… unexplained"
)

// countExcused returns the function for a cell that counts the failures with certain verdicts.
func countExcused(verdicts ...history.Verdict) func(Run) string {
	return func(run Run) string {
		count := 0
		for _, verdict := range verdicts {
			count += run.Excused[verdict]
		}
		return fmt.Sprint(count)
	}
}

// describeSubjects says which versions and which machine were measured. It names the backends only
// if their runs differ in that.
func (r Report) describeSubjects() string {
	var subjects, sentences []string
	for _, backend := range Backends {
		run, ok := r.Runs[backend]
		if !ok {
			continue
		}
		subject := fmt.Sprintf("version %s and Orthanc %s on %s", run.Versions["orthanc-oauth"], upstreamVersion(run.Versions["orthanc"]), run.Hardware)
		subjects = append(subjects, subject)
		sentences = append(sentences, fmt.Sprintf("`%s` was measured with %s.", backend, subject))
	}
	if distinct := slices.Compact(subjects); len(distinct) == 1 {
		return "Measured with " + distinct[0] + ".\n"
	}
	return strings.Join(sentences, " ") + "\n"
}

// tableRows defines the label and the cells of each row of the table.
var tableRows = []struct {
	name string
	cell func(run Run) string
}{
	{"Faults injected", func(run Run) string { return fmt.Sprint(run.Faults) }},
	{"Transfers", func(run Run) string { all, _ := run.Total(); return fmt.Sprint(all) }},
	{rowFailed, func(run Run) string { _, failed := run.Total(); return fmt.Sprintf("**%d**", failed) }},
	{"… Orthanc down", countExcused(history.Excused, history.Unanswered)},
	{"… network fault", countExcused(history.Unreached)},
	{"… no provider", countExcused(history.Unlendable)},
	{"… waiting to retry", countExcused(history.Recovering)},
	{rowUnexplained, func(run Run) string { return fmt.Sprint(run.Ours()) }},
	{"Transfers without OAuth", func(run Run) string { all, _ := run.ControlTotal(); return fmt.Sprint(all) }},
	{"**Failed transfers without OAuth**", func(run Run) string { _, failed := run.ControlTotal(); return fmt.Sprintf("**%d**", failed) }},
	{"Tokens issued", func(run Run) string { return fmt.Sprint(run.Acquisitions) }},
	{"Unnecessary tokens per fault", func(run Run) string { return fmt.Sprintf("%.2f", run.MeanExtra()) }},
	{"Longest delay of a transfer (s)", func(run Run) string { return fmt.Sprintf("%.2f", run.Stall().Seconds) }},
	{"Longest delay of a transfer without OAuth (s)", func(run Run) string { return fmt.Sprintf("%.2f", run.ControlStall().Seconds) }},
	{"Longest delay in getting a token (s)", func(run Run) string { return fmt.Sprintf("%.2f", run.Tokens.Stall.Seconds) }},
	{"Orthanc crashes during shutdown", func(run Run) string {
		if run.Aborts == nil {
			return "not counted"
		}
		return fmt.Sprint(*run.Aborts)
	}},
	{"Secrets found in logs and responses", func(run Run) string { return fmt.Sprint(run.Leaks) }},
}

// upstreamVersion strips the Debian suffix from a package version.
func upstreamVersion(version string) string {
	version, _, _ = strings.Cut(version, "+")
	return version
}
