package report

import (
	"slices"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
)

// Members call an instance offline once it has left their gossip. It may still be running, with another backend
// or gossip secret. If it could be one of the instances that have just responded, a report therefore says only
// what is certain.

// rewordOfflineFindings applies rewordOffline to the findings of all reports.
func rewordOfflineFindings(results []DoctorResult) {
	instances := instancesOf(results)
	for _, result := range results {
		for _, f := range result.findings() {
			f.Observed, f.Peers = rewordOffline(f.Observed, f.Peers, instances)
		}
	}
}

// rewordOfflineNotices applies rewordOffline to the situations of all instances.
func rewordOfflineNotices(instances []StatusResult) {
	for _, instance := range instances {
		if instance.Status == nil {
			continue
		}
		for i := range instance.Status.Situation {
			n := &instance.Status.Situation[i]
			n.Text, n.Peers = rewordOffline(n.Text, n.Peers, instances)
		}
	}
}

// rewordOffline returns a text and the peers that it is about. It leaves both unchanged, unless one of the peers
// may be among the instances.
func rewordOffline(text string, peers []doctor.Peer, instances []StatusResult) (string, []doctor.Peer) {
	if !slices.ContainsFunc(instances, func(r StatusResult) bool { return slices.ContainsFunc(peers, r.mayBe) }) {
		return text, peers
	}
	return doctor.RewordAsDisconnected(text, peers)
}

// mayBe reports whether an instance has responded and could be the given peer. Without gossip, an instance has
// neither the name nor the address by which the members knew it.
func (r StatusResult) mayBe(peer doctor.Peer) bool {
	if r.Status == nil {
		return false
	}
	return r.Status.Backend.Name != config.BackendGossip || r.Self.Address == peer.Address || r.Self.Name == peer.Name
}
