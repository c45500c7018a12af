package node

import (
	"slices"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/forward"
	"orthanc-oauth/internal/app/resend"
)

// findingForward is the doctor's heading and the name of its findings about forwarding.
const findingForward = "forward"

// forwardStatus returns the state of each server with Forward, by name.
func (n *Node) forwardStatus() map[string]*diagnosis.ForwardStatus {
	all := map[string]*diagnosis.ForwardStatus{}
	if n.cfg.Forward != nil {
		for name, status := range n.cfg.Forward.Status() {
			all[name] = diagnosis.StatusOfForwarding(status)
		}
		return all
	}
	conf := n.currentState().conf
	for _, s := range conf.Servers {
		if s.Forward && conf.Sidecar.Listen != "" {
			problem := resend.Limitation{Text: config.SidecarCannotForward, Advice: config.SidecarForwardAdvice}
			all[s.Name] = diagnosis.StatusOfForwarding(forward.Status{Problem: problem})
		}
	}
	return all
}

// isAboutForwarding reports whether a notice describes the queue of a server with Forward, and not the
// studies that have failed.
func isAboutForwarding(notice diagnosis.Notice, servers []diagnosis.ServerStatus) bool {
	switch notice.Kind {
	case diagnosis.NoticeForwardOff:
		return true
	case diagnosis.NoticeHeld, diagnosis.NoticeLost, diagnosis.NoticeKeepsFailing, diagnosis.NoticeRetrying,
		diagnosis.NoticeListFull, diagnosis.NoticeListIncomplete, diagnosis.NoticeUnfinishedJobs:
		return false
	}
	return slices.ContainsFunc(servers, func(s diagnosis.ServerStatus) bool {
		return s.Forward != nil && slices.Contains(notice.Servers, s.Name)
	})
}

// checkForwarding reports the queue of each server with Forward, and where Forward is off.
func checkForwarding(assessment diagnosis.Assessment) (findings []doctor.Finding) {
	for _, notice := range assessment.Notices {
		if isAboutStudies(notice) && isAboutForwarding(notice, assessment.Servers) {
			findings = append(findings, findingOf(findingForward, notice))
		}
	}
	for _, notice := range assessment.CompareForwarding() {
		findings = append(findings, findingOf(doctor.FindingForwardDiffers, notice))
	}
	return findings
}
