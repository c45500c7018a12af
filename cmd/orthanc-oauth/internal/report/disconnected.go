package report

import (
	"cmp"
	"slices"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/doctor"
)

// Members call an instance offline once it has left their gossip. It may still be running, with another backend
// or gossip secret. If it could be one of the instances that have just responded, a report therefore says only
// what is certain.

// rewordOfflineFindings rewords the findings about peers that may be running.
func rewordOfflineFindings(results []DoctorResult) {
	instances := instancesOf(results)
	for _, result := range results {
		for _, f := range result.findings() {
			if mayBeRunning(f.Peers, instances) {
				f.MarkRunning()
			}
		}
	}
}

// rewordOfflineNotices rewords the notices about peers that may be running.
func rewordOfflineNotices(instances []StatusResult) {
	for _, instance := range instances {
		if instance.Status == nil {
			continue
		}
		for i := range instance.Status.Situation {
			if n := &instance.Status.Situation[i]; mayBeRunning(n.Peers, instances) {
				n.Text = cmp.Or(n.IfRunning, n.Text)
				n.Peers = doctor.MarkRunning(n.Peers)
			}
		}
	}
}

// mayBeRunning reports whether one of the peers may be among the instances.
func mayBeRunning(peers []doctor.Peer, instances []StatusResult) bool {
	return slices.ContainsFunc(instances, func(r StatusResult) bool { return slices.ContainsFunc(peers, r.mayBe) })
}

// mayBe reports whether an instance has responded and could be the given peer. Without gossip, an instance has
// neither the name nor the address by which the members knew it.
func (r StatusResult) mayBe(peer doctor.Peer) bool {
	if r.Status == nil {
		return false
	}
	return r.Status.Backend.Name != config.BackendGossip || r.Self.Address == peer.Address || r.Self.Name == peer.Name
}
