package diagnosis

import (
	"slices"

	"orthanc-oauth/internal/ops/doctor"
)

// This file turns an assessment into the doctor's findings.

// FindingForward is the doctor's heading and the name of its findings about forwarding.
const FindingForward = "forward"

// isAboutForwarding reports whether a notice describes the queue of a server with Forward, and not the
// studies that have failed.
func isAboutForwarding(notice Notice, servers []ServerStatus) bool {
	switch notice.Kind {
	case NoticeForwardOff, NoticeOldScript, NoticeNothingMatches:
		return true
	case NoticeHeld, NoticeLost, NoticeUnchecked, NoticeKeepsFailing, NoticeRetrying,
		NoticeListFull, NoticeListIncomplete, NoticeUnfinishedJobs:
		return false
	}
	return slices.ContainsFunc(servers, func(s ServerStatus) bool {
		return s.Forward != nil && slices.Contains(notice.Servers, s.Name)
	})
}

// ForwardFindings reports the queue of each server with Forward, and where Forward is off.
func ForwardFindings(assessment Assessment) (findings []doctor.Finding) {
	isOffForAll := len(assessment.serversWithoutForward()) == len(assessment.Servers)
	for _, notice := range assessment.Notices {
		if isAboutStudies(notice) && isAboutForwarding(notice, assessment.Servers) {
			finding := findingOf(FindingForward, notice)
			finding.IsOff = notice.Kind == NoticeForwardOff && isOffForAll
			findings = append(findings, finding)
		}
	}
	for _, notice := range assessment.CompareForwarding() {
		findings = append(findings, findingOf(doctor.FindingForwardDiffers, notice))
	}
	return findings
}

// FleetFindings reports the situation of the other instances. One that is offline may have unsent studies, and
// checkPeers finds it only if it is in Gossip.Peers.
func FleetFindings(assessment Assessment) (findings []doctor.Finding) {
	names := map[NoticeKind]string{
		NoticePeerTrouble:   doctor.FindingAttention,
		NoticePeerOffline:   doctor.FindingAttention,
		NoticePeerUnknown:   "not checked",
		NoticePeerMayBeOver: "not checked",
	}
	for _, notice := range assessment.Notices {
		name := names[notice.Kind]
		if notice.IsAboutOldPeers {
			name = doctor.FindingTooOld
		}
		if name != "" {
			findings = append(findings, doctor.Finding{Name: name, State: doctor.StateNote, Observed: notice.Text, IfRunning: notice.IfRunning, Peers: notice.Peers}.WithSteps(notice.Steps))
		}
	}
	return findings
}

// UploadFindings reports why uploads to a server fail, have failed or will soon fail. If studies wait because of a
// problem, the finding has the words of their notice, so that a summary can show both findings as one.
func UploadFindings(assessment Assessment, name string) (findings []doctor.Finding) {
	server := assessment.Server(name)
	if f := server.LastFailedUpload; server.State == StateLastFailed {
		return []doctor.Finding{doctor.Finding{Name: doctor.FindingLastUpload, State: doctor.StateNote, Observed: f.Cause}.WithFix(f.Remedy)}
	}
	p := server.Problem
	if p == nil {
		return nil
	}
	f := doctor.Finding{Name: "images", State: doctor.StateFailed, Observed: p.Effect() + ": " + p.Cause}.WithFix(p.Remedy)
	for _, notice := range assessment.Notices {
		if notice.HasWaitingStudies() && slices.Contains(notice.Servers, name) {
			f.Observed = notice.Text
			f = f.WithSteps(notice.Steps)
		}
	}
	return []doctor.Finding{f}
}

// isAboutStudies reports whether a notice says more than the checks of the token and the archive do.
func isAboutStudies(notice Notice) bool {
	switch notice.Kind {
	case NoticeQueriesFail, NoticeTokenAtRisk, NoticeLastFailed, NoticeMayBeOver, NoticeUnusable:
		return false
	case NoticeCannotSend:
		return notice.HasWaitingStudies()
	}
	return !notice.IsAboutPeers()
}

// findingOf converts a notice. The finding fails if the notice degrades the status.
func findingOf(name string, notice Notice) doctor.Finding {
	finding := doctor.Finding{Name: name, State: doctor.StateNote, Observed: notice.Text, Subject: notice.subjectOrKind()}.WithSteps(notice.Steps)
	switch {
	case notice.Degrades:
		finding.State = doctor.StateFailed
	case notice.Level == LevelOK:
		finding.State = doctor.StateOK
	default:
		finding.NeedsAttention = notice.HasDelayedStudies()
	}
	return finding
}
