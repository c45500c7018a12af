package node

import (
	"context"
	"maps"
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

// forwardReasons returns the reasons why forwarding degrades the status.
func forwardReasons(servers []admin.ServerStatus) (reasons []string) {
	for _, s := range servers {
		if f := s.Forward; f != nil && f.Problem != "" {
			reasons = append(reasons, "server "+s.Name+": "+f.Problem+"; "+f.Advice)
		}
	}
	return reasons
}

// checkForwarding reports the queue of each server with Forward.
func (n *Node) checkForwarding(context.Context) (findings []doctor.Finding) {
	all := n.forwardStatus()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		status, prefix := all[name], "server "+name+": "
		if status.Working {
			findings = append(findings, doctor.Finding{Name: findingForward, State: doctor.StateOK, Observed: prefix + status.Text})
		}
		if status.Problem != "" {
			findings = append(findings, doctor.Finding{Name: findingForward, State: doctor.StateFailed, Observed: prefix + status.Problem, Fix: status.Advice})
		}
	}
	return findings
}
