package diagnosis

import (
	"slices"
	"strings"

	"orthanc-oauth/internal/app/doctor"
)

// groupStatus is the doctor's heading for the reasons of the status that no check has found.
const groupStatus = "status"

// GroupOfServer returns the doctor's heading of the findings about a server.
func GroupOfServer(name string) string { return "server " + name }

// AddToReport makes a report fail if the instance is not healthy. It adds each reason that no failed check has named.
func (s *Status) AddToReport(report *doctor.Report) {
	var findings []doctor.Finding
	for _, n := range s.degrading {
		if !isNamedIn(report, n) {
			findings = append(findings, findingOf(groupStatus, n))
		}
	}
	report.Groups = slices.Clone(report.Groups) // Other callers may share the report.
	report.AddFindings(groupStatus, findings)
}

// isNamedIn reports whether a failed check has the words of a notice, or has tested the very thing that the notice is about.
func isNamedIn(report *doctor.Report, n Notice) bool {
	words := strings.ToLower(strings.TrimSuffix(n.Text, "."))
	for _, group := range report.Groups {
		isAboutServer := n.isServersProblem && slices.ContainsFunc(n.Servers, func(server string) bool { return group.Name == GroupOfServer(server) })
		isSameSubject := isAboutServer || n.Kind == NoticeSharing && group.Name == doctor.GroupSharing
		for _, f := range group.Findings {
			observed := strings.ToLower(f.Observed)
			hasWords := strings.Contains(observed, words) || observed != "" && strings.Contains(words, observed)
			if f.State == doctor.StateFailed && (isSameSubject || hasWords) {
				return true
			}
		}
	}
	return false
}
