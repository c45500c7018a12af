package admin

import (
	"context"
	"net/http"
	"testing"
)

const exampleStudyID = "27f7126f-4f66fb14-03f4081b-f9341db2-53925988"

// The ID becomes part of a request to Orthanc, which needs no login from the plugin.
func TestVerdict_JudgesOnlyAStudyIDFromThisSite(t *testing.T) {
	h := newTestHandler(t, func(c *Config) {
		c.Judge = func(_ context.Context, _, study string) Verdict {
			t.Errorf("%q was judged", study)
			return VerdictSelected
		}
	})
	const route = "/dicomweb-oauth/servers/pacs/verdict?study="
	for _, study := range []string{"", "../system", exampleStudyID + "/archive"} {
		if w := serveRequest(t, h, http.MethodGet, route+study, ""); w.Code != http.StatusBadRequest {
			t.Errorf("%q: %d", study, w.Code)
		}
	}
	if w := serveRequest(t, h, http.MethodGet, route+exampleStudyID, "", "Sec-Fetch-Site", "cross-site"); w.Code != http.StatusForbidden {
		t.Errorf("from another site: %d", w.Code)
	}
}
