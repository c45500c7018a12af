package node

import (
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
)

// fleet returns what this instance knows about the others, without asking them.
func (n *Node) fleet() admin.Fleet {
	return admin.Fleet{HasUnseenPeers: n.currentState().conf.Backend == config.BackendRedis, Cluster: n.backend.clusterStatus(nil)}
}

// checkFleet reports the situation of the other instances. It leaves those that are offline to checkPeers,
// which knows whether they are still wanted.
func checkFleet(assessment admin.Assessment) (findings []doctor.Finding) {
	names := map[admin.NoticeKind]string{admin.NoticePeerTrouble: doctor.FindingAttention, admin.NoticePeerUnknown: "not checked"}
	for _, notice := range assessment.Notices {
		if name := names[notice.Kind]; name != "" {
			findings = append(findings, doctor.Finding{Name: name, State: doctor.StateNote, Observed: notice.Text, Fix: notice.AdviceLine()})
		}
	}
	return findings
}
