package node

import (
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
)

// fleet returns what this instance knows about the others, without asking them.
func (n *Node) fleet() diagnosis.Fleet {
	return diagnosis.Fleet{HasUnseenPeers: n.currentState().conf.Backend == config.BackendRedis, Cluster: n.backend.clusterStatus(nil)}
}
