package resend

import (
	"fmt"
	"strings"
	"testing"
)

func TestCapabilities_FollowTheVersionOfTheDICOMwebPlugin(t *testing.T) {
	for version, limit := range map[string]string{"1.7": "only by the command", "1.18": "still queued", "1.23": "", "mainline": ""} {
		withOrthanc(t, orthancOptions{dicomWeb: version}, func(m *member) {
			limits := LimitationsOf(m.engine.Capabilities())
			if limit == "" && len(limits) > 0 || limit != "" && (len(limits) != 1 || !strings.Contains(limits[0].Text, limit) || m.logged("1.23") != 1) {
				m.Errorf("%s: %+v", version, limits)
			}
			_, err := m.engine.Resend(m.Context(), Selection{})
			m.fail("a")
			summary, old := m.engine.Summary(), version == "1.7"
			if err != nil || m.lastPolicy().WillBeResent == old || m.engine.Capabilities().UsesProxyList() != old || (summary.Unsent == 0) != old {
				m.Errorf("%s: %v, %+v, %+v", version, err, m.lastPolicy(), summary)
			}
			if advises := strings.Contains(fmt.Sprint(limits), "verify finds them"); advises != old {
				m.Errorf("%s: %+v", version, limits)
			}
			if failures := m.reportedFailures(); len(failures) != 1 || len(failures[0].Requests) != 1 {
				m.Errorf("%s: %+v", version, failures)
			}
		})
	}
}

func TestCapabilities_AskForAFixedIdentifierOnlyWithADatabasePlugin(t *testing.T) {
	for options, warnings := range map[orthancOptions]int{{}: 0, {shared: true}: 1, {shared: true, identifier: "orthanc-0"}: 0} {
		withOrthanc(t, options, func(m *member) {
			if n := m.logged("DatabaseServerIdentifier is not set"); n != warnings {
				m.Errorf("%+v: %d warnings", options, n)
			}
		})
	}
}
