package proxy

import (
	"io"
	"net/http"
	"strconv"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/upload"
)

const invalidTokenBody = `{"error": "invalid_token"}`

func TestInvalidToken_ReachesTheCallerAndBlamesNoStudy(t *testing.T) {
	for _, status := range []int{http.StatusBadRequest, http.StatusInternalServerError} {
		t.Run(strconv.Itoa(status), func(t *testing.T) {
			observer := newRecordingObserver(upload.Policy{})
			inVirtualTime(t, readAndRespond(status, invalidTokenBody), 0, func(t *testing.T, r *proxyFixture) {
				resp, body := r.do(r.newJobUpload())
				wantEqual(t, "status", resp.StatusCode, status)
				wantEqual(t, "body", body, invalidTokenBody)
				result := <-observer.results
				if !result.Failed || !result.Unavailable || result.Divisible || result.Others == upload.OutcomeRefused {
					t.Errorf("the study is blamed: %+v", result)
				}
				r.wantLastFailure(problem.SideArchive, causeToken)
				wantEqual(t, "tokens", r.idp.grantCount(), 2)
				wantEqual(t, "the test passes", r.proxy.Probe(t.Context(), "pacs").Accepted, false)
			}, observer.install)
		})
	}
}

// The archive responds long before the end of an upload that is too large for a replay.
func TestInvalidToken_EarlyResponseReachesTheCaller(t *testing.T) {
	inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
		io.CopyN(io.Discard, req.Body, 1000)
		w.WriteHeader(http.StatusBadRequest)
		io.WriteString(w, invalidTokenBody)
	}, time.Minute, func(t *testing.T, r *proxyFixture) {
		resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(100<<10))))
		wantEqual(t, "status", resp.StatusCode, http.StatusBadRequest)
		wantEqual(t, "body", body, invalidTokenBody)
	})
}
