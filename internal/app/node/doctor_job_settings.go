package node

import (
	"context"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

// jobSettingChecks returns the check of Orthanc's settings for jobs, if this Orthanc forwards. Its
// findings are only notes, because forwarding loses nothing with lower values.
func (n *Node) jobSettingChecks() []doctor.Check {
	conf := n.currentState().conf
	servers := conf.CountForwarding()
	if servers == 0 || conf.Sidecar.Listen != "" || n.jobSettings == (config.JobSettings{}) {
		return nil
	}
	var findings []doctor.Finding
	addNote := func(r config.Recommendation, isNeeded bool) {
		if isNeeded {
			findings = append(findings, doctor.Finding{Name: diagnosis.FindingForward, State: doctor.StateNote, Observed: r.Reason, Fix: r.Change})
		}
	}
	addNote(n.jobSettings.RecommendWorkers(servers))
	addNote(n.jobSettings.RecommendHistorySize())
	if len(findings) == 0 {
		return nil
	}
	return []doctor.Check{{Group: diagnosis.FindingForward, Name: "job settings", Run: func(context.Context) []doctor.Finding { return findings }}}
}
