package diagnosis

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
)

func TestCapabilityFindings_AnOldPluginIsMinorUntilResendingIsNeeded(t *testing.T) {
	totals := func(total resend.ServerSummary) Assessment {
		return Assessment{Backlog: resend.Summary{Total: total}}
	}
	for name, c := range map[string]struct {
		resends, forwards, isMinor bool
		assessment                 Assessment
	}{
		"nothing has failed": {isMinor: true},
		"a query has failed": {isMinor: true, assessment: Assessment{Servers: []ServerStatus{{LastFailure: new(transfers.Failure)}}}},
		"Resend":             {resends: true},
		"Forward":            {forwards: true},
		"a failed upload":    {assessment: Assessment{Servers: []ServerStatus{{LastFailedUpload: new(transfers.Failure)}}}},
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
