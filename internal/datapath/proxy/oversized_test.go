package proxy

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"orthanc-oauth/internal/datapath/problem"
)

func TestOversizedRequest_IsAFailureOnlyForAKnownCaller(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusOK))
	record := func(path, password string) {
		req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
		req.SetBasicAuth(testUser, password)
		r.proxy.RecordOversizedRequest(req, "over the limit of 24 KiB")
	}
	record("/pacs/studies", "wrong")
	record("/unknown/studies", testPassword)
	wantEqual(t, "failures", r.proxy.Record("pacs").LastFailure == nil, true)
	record("/pacs/studies", testPassword)
	r.wantLastFailure(problem.SideCaller, "over the limit of 24 KiB")
	wantEqual(t, "the archive is blamed", r.proxy.Record("pacs").Archive.Fails(), false)
}
