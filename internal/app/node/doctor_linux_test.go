package node

import (
	"testing"

	"orthanc-oauth/internal/ops/doctor"
)

func TestDoctor_ChecksOnlyWhatConcernsItsHostOnThisMachine(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, sidecarListen                 string
		standalone, wantDisk, wantOpenFiles bool
	}{
		{name: "plugin", wantDisk: true, wantOpenFiles: true},
		{name: "plugin before its start", standalone: true, wantDisk: true},
		{name: "sidecar", sidecarListen: "127.0.0.1:8043", wantOpenFiles: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			section := newDoctorEnv(t, envFault{}).sectionWith(nil)
			conf := parseSection(t, section)
			conf.Sidecar.Listen = c.sidecarListen
			var report doctor.Report
			if c.standalone {
				report = diagnoseStandalone(t, section)
			} else {
				n, _ := startConfiguredNode(t, conf)
				report = n.doctor.RunChecks(t.Context())
			}
			for name, want := range map[string]bool{"free disk": c.wantDisk, "open files": c.wantOpenFiles} {
				if got := stateOf(report, name) != ""; got != want {
					t.Errorf("the report has a finding %q: %v, want %v", name, got, want)
				}
			}
		})
	}
}
