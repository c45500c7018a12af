package node

import (
	"slices"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/forward"
	"orthanc-oauth/internal/app/resend"
)

// findingForward is the doctor's heading and the name of its findings about forwarding.
const findingForward = "forward"

// forwardStatus returns the state of each server with Forward, by name.
func (n *Node) forwardStatus() map[string]*admin.ForwardStatus {
	all := map[string]*admin.ForwardStatus{}
	if n.cfg.Forward != nil {
		for name, status := range n.cfg.Forward.Status() {
			all[name] = admin.StatusOfForwarding(status)
		}
		return all
	}
	conf := n.currentState().conf
	for _, s := range conf.Servers {
		if s.Forward && conf.Sidecar.Listen != "" {
			problem := resend.Limitation{Text: config.SidecarCannotForward, Advice: config.SidecarForwardAdvice}
			all[s.Name] = admin.StatusOfForwarding(forward.Status{Problem: problem})
		}
	}
	return all
}

// isAboutForwarding reports whether a notice describes the queue of a server with Forward, and not the
// studies that have failed.
func isAboutForwarding(notice admin.Notice, servers []admin.ServerStatus) bool {
	switch notice.Kind {
	case admin.NoticeForwardOff:
		return true
	case admin.NoticeHeld, admin.NoticeLost, admin.NoticeKeepsFailing, admin.NoticeRetrying,
		admin.NoticeListFull, admin.NoticeListIncomplete, admin.NoticeUnfinishedJobs:
		return false
	}
	return slices.ContainsFunc(servers, func(s admin.ServerStatus) bool { return s.Forward != nil && slices.Contains(notice.Servers, s.Name) })
}

// checkForwarding reports the queue of each server with Forward, and where Forward is off.
func checkForwarding(assessment admin.Assessment) (findings []doctor.Finding) {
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
