package node

import (
	"slices"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/catchup"
	"orthanc-oauth/internal/app/doctor"
)

// withAdviceOnMissingStudies completes the fix for each failing server whose failed uploads no list has. Once
// the cause is fixed, the doctor finds no problem, although the images are still missing. The groups may belong
// to a report that is reused, so the result is a copy.
func withAdviceOnMissingStudies(groups []doctor.Group, servers []admin.ServerStatus) []doctor.Group {
	groups = slices.Clone(groups)
	for _, server := range servers {
		g := slices.IndexFunc(groups, func(g doctor.Group) bool { return g.Name == groupOfServer(server.Name) })
		if g < 0 || server.AdviceOnMissingStudies == "" {
			continue
		}
		findings := slices.Clone(groups[g].Findings)
		first := slices.IndexFunc(findings, func(f doctor.Finding) bool { return f.State == doctor.StateFailed })
		if first >= 0 && catchup.Find(findings[first].Fix) == "" {
			findings[first].Fix = admin.ThenAdvise(findings[first].Fix, server.AdviceOnMissingStudies)
		}
		groups[g].Findings = findings
	}
	return groups
}
