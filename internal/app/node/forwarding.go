package node

import (
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/forward"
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
