package report

import (
	"net/netip"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/doctor"
)

// Version 1.5.0 and older name their peers only in the texts of their findings. Without this file, a
// rolling upgrade would blame an older instance for a peer that is down. Version 1.6.0 and older do not
// mark the features that are turned off. The literals below come from those versions, so they do not
// follow the wording of this version.

// completeOlderFindings returns the findings of a group with the fields that a newer instance would have set.
func completeOlderFindings(g doctor.Group, asked []doctor.Peer) []doctor.Finding {
	findings := slices.Clone(g.Findings)
	failedProbe := ""
	for i, f := range findings {
		if strings.HasSuffix(f.Observed, "(CacheBackend is memory)") || strings.HasPrefix(f.Observed, "Forward is off for ") {
			findings[i].IsOff = true
		}
		firstWord, rest, _ := strings.Cut(f.Observed, " ")
		if len(f.Peers) > 0 {
			continue
		}
		_, err := netip.ParseAddrPort(firstWord)
		if f.State == doctor.StateFailed && strings.HasPrefix(f.Name, "peer ") && err == nil {
			findings[i].Peers = []doctor.Peer{{Name: firstWord, Address: firstWord}}
			failedProbe = f.Name
		}
		j := slices.IndexFunc(asked, func(p doctor.Peer) bool { return p.Name == firstWord })
		if f.Name == doctor.FindingAttention && strings.HasPrefix(rest, "needs attention") && j >= 0 {
			findings[i].Peers = asked[j : j+1]
		}
	}
	for i, f := range findings {
		if f.Name == "members" && f.CausedBy == "" && strings.HasPrefix(f.Observed, "alone") {
			findings[i].CausedBy = failedProbe
		}
	}
	return findings
}
