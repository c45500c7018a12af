package node

import (
	"maps"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/doctor"
)

func TestDoctor_RecommendsJobSettingsOnlyForForwarding(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		forwards bool
		orthanc  map[string]any
		want     string
	}{
		{false, nil, ""},
		{true, nil, "ConcurrentJobs JobsHistorySize"},
		{true, map[string]any{"ConcurrentJobs": 3, "JobsHistorySize": 100}, "ConcurrentJobs"},
		{true, map[string]any{"ConcurrentJobs": 4, "JobsHistorySize": 100}, ""},
	} {
		section := newTestEnv(t).configSection(secretFile(t, oldSecret), nil)
		servers := section["Servers"].(map[string]any)
		for name, server := range servers {
			servers[name] = withSetting(server, "Forward", c.forwards)
		}
		file := map[string]any{"DicomWebOAuth": section}
		maps.Copy(file, c.orthanc)
		var settings []string
		for _, check := range startReloadableNode(t, file).jobSettingChecks() {
			for _, f := range check.Run(t.Context()) {
				settings = append(settings, strings.Fields(f.Observed)[0])
				if f.State != doctor.StateNote {
					t.Errorf("%+v is not a note", f)
				}
			}
		}
		if got := strings.Join(settings, " "); got != c.want {
			t.Errorf("Forward %t with %v: got %q, want %q", c.forwards, c.orthanc, got, c.want)
		}
	}
}
