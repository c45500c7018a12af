package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"orthanc-oauth/internal/ops/doctor"
)

// groupStatus is the doctor's heading for the reasons of the status that no check has found.
const groupStatus = "status"

// These values of doctor.Finding.Subject stand for problems that both the status and a check of the doctor find.
const (
	SubjectHost         = "host"
	SubjectReload       = "reload"
	SubjectUnusableFile = "unusable file"
	SubjectWaitingFile  = "waiting file"
	SubjectEndsEarly    = "tokens end early for " // The server's name follows.
	subjectResendFault  = "resend fault"
)

// GroupOfServer returns the doctor's heading of the findings about a server.
func GroupOfServer(name string) string { return "server " + name }

// AddToReport makes a report fail if the instance is not healthy. It adds each reason that no failed check has named.
func (s *Status) AddToReport(report *doctor.Report) {
	var findings []doctor.Finding
	for _, n := range s.degrading {
		if !hasFound(report, n) {
			findings = append(findings, findingOf(groupStatus, n))
		}
	}
	report.Groups = slices.Clone(report.Groups) // Other callers may share the report.
	report.AddFindings(groupStatus, findings)
}

// hasFound reports whether a failed check has the subject of a notice, or has tested the very thing that the notice is about.
func hasFound(report *doctor.Report, n Notice) bool {
	isAboutServers := n.isServersProblem || n.Kind == NoticeUnusable
	for _, group := range report.Groups {
		isTested := isAboutServers && slices.ContainsFunc(n.Servers, func(server string) bool { return group.Name == GroupOfServer(server) }) ||
			n.Kind == NoticeSharing && group.Name == doctor.GroupSharing
		for _, f := range group.Findings {
			if f.State == doctor.StateFailed && (isTested || f.Subject == n.subjectOrKind()) {
				return true
			}
		}
	}
	return false
}

// subjectOrKind returns the value of doctor.Finding.Subject for a notice.
func (n Notice) subjectOrKind() string { return cmp.Or(n.subject, fmt.Sprint(n.Kind, n.Servers)) }
