package report

import (
	"slices"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/wording"
)

// FlagMissingServers adds a finding to the report of each instance that lacks an archive of the others. With
// Redis, it fails if most of the others have the archive. Otherwise it is a note, as in AcceptExtraServers.
// Instances with different backends, or without a common archive, count as separate sites.
func FlagMissingServers(results []DoctorResult) {
	for _, result := range results {
		own := result.Instance
		if own.Status == nil || own.Status.Backend.Name == config.BackendMemory {
			continue
		}
		others := slices.DeleteFunc(instancesOf(results), func(other StatusResult) bool {
			hasSameBackend := other.Status != nil && other.Status.Backend.Name == own.Status.Backend.Name
			return other.URL == own.URL || !hasSameBackend || !slices.ContainsFunc(other.Servers, own.hasServerLike)
		})
		missing, isUsual := own.missingServers(others)
		if len(missing) == 0 {
			continue
		}
		names := wording.AbbreviateNames(missing)
		finding := doctor.Finding{Name: "servers", State: doctor.StateNote, Observed: "this instance cannot send to " + names + ", which only other instances have"}
		if isUsual && own.Status.Backend.Name == config.BackendRedis {
			finding.State = doctor.StateFailed
			finding.Fix = "configure " + names + " on all instances" + checkSitesSeparately
		}
		result.AddFindings(doctor.GroupSharing, []doctor.Finding{finding})
	}
}

// missingServers returns the names of the servers that only the others have, and whether most of the others
// have one of them. It leaves out the servers whose key a gossip member lacks, which its peers report.
func (r StatusResult) missingServers(others []StatusResult) (names []string, isUsual bool) {
	for _, other := range others {
		for _, server := range other.Servers {
			hasKey := slices.ContainsFunc(r.Servers, func(own diagnosis.ServerStatus) bool { return own.KeyPrefix == server.KeyPrefix })
			isReportedByPeers := r.Status.Backend.Name == config.BackendGossip && !hasKey
			if r.hasServerLike(server) || isReportedByPeers {
				continue
			}
			names = appendIfNew(names, server.Name)
			isUsual = isUsual || isInMinority(others, func(o StatusResult) bool { return o.hasServerLike(server) })
		}
	}
	return names, isUsual
}
