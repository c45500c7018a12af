package node

import (
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/doctor"
)

// fleet returns what this instance knows about the others, without asking them.
func (n *Node) fleet() diagnosis.Fleet {
	return diagnosis.Fleet{HasUnseenPeers: n.currentState().conf.Backend == config.BackendRedis, Cluster: n.backend.clusterStatus(nil)}
}

// checkFleet reports the situation of the other instances. One that is offline may have unsent studies, and
// checkPeers finds it only if it is in Gossip.Peers.
func checkFleet(assessment diagnosis.Assessment) (findings []doctor.Finding) {
	names := map[diagnosis.NoticeKind]string{
		diagnosis.NoticePeerTrouble: doctor.FindingAttention,
		diagnosis.NoticePeerOffline: doctor.FindingAttention,
		diagnosis.NoticePeerUnknown: "not checked",
	}
	for _, notice := range assessment.Notices {
		name := names[notice.Kind]
		if notice.IsAboutOldPeers {
			name = doctor.FindingTooOld
		}
		if name != "" {
			findings = append(findings, doctor.Finding{Name: name, State: doctor.StateNote, Observed: notice.Text, Fix: notice.AdviceLine(), Peers: notice.Peers})
		}
	}
	return findings
}
