package node

import (
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/transfers"
)

func TestCapabilityFindings_AnOldPluginIsMinorUntilResendingIsNeeded(t *testing.T) {
	totals := func(total resend.ServerSummary) diagnosis.Assessment {
		return diagnosis.Assessment{Backlog: resend.Summary{Total: total}}
	}
	for name, c := range map[string]struct {
		resends, forwards, isMinor bool
		assessment                 diagnosis.Assessment
	}{
		"nothing has failed": {isMinor: true},
		"a query has failed": {isMinor: true, assessment: diagnosis.Assessment{Servers: []diagnosis.ServerStatus{{LastFailure: new(transfers.Failure)}}}},
		"Resend":             {resends: true},
		"Forward":            {forwards: true},
		"a failed upload":    {assessment: diagnosis.Assessment{Servers: []diagnosis.ServerStatus{{LastFailedUpload: new(transfers.Failure)}}}},
		"a failed job":       {assessment: totals(resend.ServerSummary{Waiting: resend.Counts{Studies: 1}})},
		"lost at a restart":  {assessment: totals(resend.ServerSummary{Lost: resend.Counts{Studies: 1}})},
	} {
		for version, hasList := range map[string]bool{"1.17": false, "1.20": true} {
			capabilities := resend.Capabilities{Known: true, DICOMwebVersion: version, TracksFailedJobs: hasList, Automatic: c.resends}
			findings := capabilityFindings(capabilities, c.forwards, hasFailedUploads(c.assessment))
			f := findings[len(findings)-1]
			warns := strings.Contains(f.Brief, "restart") && strings.Contains(f.Brief, "verify") != hasList && strings.Contains(f.Fix, "before a restart")
			if f.IsMinor != c.isMinor || !warns || len("note "+f.Brief) > 80 {
				t.Errorf("%s with %s: %+v", name, version, f)
			}
		}
	}
	readOnly := resend.Capabilities{Known: true, TracksFailedJobs: true, TracksQueuedJobs: true, ReadOnly: true}
	if f := capabilityFindings(readOnly, false, false)[1]; f.IsMinor || f.Brief != "" {
		t.Errorf("another limitation is shortened: %+v", f)
	}
}

func TestPeerFinding_NamesBindAddr(t *testing.T) {
	for _, c := range []struct{ bind, peer, want string }{
		{"127.0.0.1", "10.0.0.2:7946", "remove Gossip.BindAddr"},
		{"::1", "[fd00::2]:7946", "remove Gossip.BindAddr"},
		{"127.0.0.1", "127.0.0.1:7947", "start the instance"},
		{"0.0.0.0", "10.0.0.2:7946", "its Gossip.BindAddr"},
	} {
		probe := &cluster.Look{Addr: netip.MustParseAddrPort(c.peer), Err: &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}}
		if f := explainLoopbackBind(peerFinding(probe, true), probe, c.bind); !strings.Contains(f.Fix, c.want) {
			t.Errorf("%+v: got %q", c, f.Fix)
		}
	}
}
