package report

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

// withStatus gives each result the status of an instance of fleetOf.
func withStatus(words string, results ...DoctorResult) []DoctorResult {
	for i, instance := range fleetOf(words) {
		if instance.Status == nil || instance.Status.Backend.Name != "gossip" {
			results[i].Self = doctor.Peer{}
		}
		instance.URL = results[i].URL
		instance.Self = results[i].Self
		results[i].Instance = instance
	}
	return results
}

func TestAcceptExtraServers_AcceptsOnlyAServerThatTheOthersLack(t *testing.T) {
	research := diagnosis.ServerStatus{Name: "research", URL: "https://research/dicom", Shared: true, KeyPrefix: "other"}
	eastHas := func(name, url string) func(_, east *DoctorResult) {
		return func(_, east *DoctorResult) {
			east.Instance.Servers = append(east.Instance.Servers, diagnosis.ServerStatus{Name: name, URL: url})
		}
	}
	for name, c := range map[string]struct {
		change           func(north, east *DoctorResult)
		isNote, succeeds bool
	}{
		"the others lack it":      {func(_, _ *DoctorResult) {}, true, true},
		"one has a third archive": {eastHas("teaching", "https://research/teaching"), true, true},
		"another check fails":     {func(north, _ *DoctorResult) { north.AddFindings(notReloaded.Name, notReloaded.Findings) }, true, false},
		"one has the name":        {change: eastHas("Research", "https://elsewhere")},
		"one has the Url":         {change: eastHas("study", "https://RESEARCH:443/dicom/")},
		"it has Forward":          {change: func(north, _ *DoctorResult) { north.Instance.Servers[1].Forward = new(diagnosis.ForwardStatus) }},
		"one shares nothing":      {change: func(_, east *DoctorResult) { east.Instance.Servers[0].KeyPrefix = "wrong" }},
		"one has not responded": {change: func(_, east *DoctorResult) {
			*east = DoctorResult{}
			east.Error = "connection refused"
		}},
	} {
		// The advice is spelled out, because released instances send these words.
		differs := groupOf(doctor.GroupSharing, doctor.Finding{
			Name: "configuration", State: doctor.StateFailed, Peers: []doctor.Peer{peerNamed("south"), peerNamed("east")},
			Server: "research", Fix: "configure server research on all instances with the same TokenEndpoint, ClientId, client secret, Scope and Audience",
		})
		results := withStatus("gossip gossip gossip", reportOf("north", differs), reportOf("south"), reportOf("east"))
		results[0].Instance.Servers = append(results[0].Instance.Servers, research)
		c.change(&results[0], &results[2])
		AcceptExtraServers(results)
		out := unwrapped(printDoctorAt(t, 80, results...))
		hasNote := strings.Contains(out, "south, east cannot send to research")
		if hasNote != c.isNote || strings.Contains(out, "client secret") == c.isNote || results[0].Succeeded() != c.succeeds {
			t.Errorf("%s: succeeded: %v\n%s", name, results[0].Succeeded(), out)
		}
	}
}
