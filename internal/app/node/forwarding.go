package node

import (
	"context"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
)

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
			problem := hint.Warning{Text: config.SidecarCannotForward, Advice: config.SidecarForwardAdvice}
			all[s.Name] = diagnosis.StatusOfForwarding(forward.Status{Problem: problem})
		}
	}
	return all
}

// scriptChecks returns a note for an Orthanc that forwards with forward.lua, although it could use Forward.
func (n *Node) scriptChecks() []doctor.Check {
	conf := n.currentState().conf
	if n.cfg.Resend == nil || n.cfg.Resend.Capabilities().RefusesForward() || conf.CountForwarding() > 0 || !conf.HasForwardScript() {
		return nil
	}
	note := doctor.Finding{
		Name: diagnosis.FindingForward, State: doctor.StateNote,
		Observed: "Orthanc forwards with forward.lua, which can fail or skip a study without showing in the status",
		Fix:      `switch to the setting Forward, as in "Switch from the script" of docs/operations/forwarding-script.md`,
	}
	return []doctor.Check{{Group: diagnosis.FindingForward, Name: "script", Run: func(context.Context) []doctor.Finding { return []doctor.Finding{note} }}}
}
