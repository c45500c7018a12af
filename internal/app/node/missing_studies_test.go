package node

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
)

const sidecarAdvice = "run orthanc-oauth verify pacs --since 7d on Orthanc's machine to find the missing studies"

// askAdmin returns the response of an admin route.
func askAdmin(t *testing.T, n *Node, method, route string) string {
	t.Helper()
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), method, "/dicomweb-oauth/"+route, nil))
	return rec.Body.String()
}

// A sidecar has no list of unsent studies. The doctor is asked twice, because it reuses its report.
func TestSidecar_AdvisesOnMissingStudiesOnlyAfterFailedUploads(t *testing.T) {
	t.Parallel()
	routes := []string{"GET failures", "GET servers", "GET status", "GET doctor", "GET doctor", "POST servers/pacs/test"}
	for _, name := range []string{"client secret wrong", "archive down", "archive's certificate", "role missing", "archive's quota gone"} {
		for _, method := range []string{http.MethodPost, http.MethodGet} {
			t.Run(name+", "+method, func(t *testing.T) {
				t.Parallel()
				n := failureCases[name].startNode(t)
				for range 3 { // Some failures count only once they repeat.
					n.Data().ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), method, "/pacs/studies", strings.NewReader("a study")))
				}
				for _, route := range routes {
					routeMethod, path, _ := strings.Cut(route, " ")
					body := askAdmin(t, n, routeMethod, path)
					count := strings.Count(body, sidecarAdvice)
					isRepeated := count > 1 && (path == "doctor" || routeMethod == http.MethodPost)
					if (count > 0) != (method == http.MethodPost) || isRepeated || strings.Contains(body, "send a study") {
						t.Errorf("%s has the advice %d times: %s", route, count, body)
					}
				}
			})
		}
	}
}

// A test that passes clears the status, so it is the last to tell a reader who has already fixed the cause.
func TestSidecar_AdvisesOnMissingStudiesInATestUntilAnUploadSucceeds(t *testing.T) {
	t.Parallel()
	var isUp atomic.Bool
	n := failureCase{archive: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isUp.Load() {
			panic(http.ErrAbortHandler)
		}
		respondWith(http.StatusNoContent, "").ServeHTTP(w, r)
	})}.startNode(t)
	for _, wantAdvice := range []bool{true, false} {
		n.Data().ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
		isUp.Store(true)
		if body := askAdmin(t, n, http.MethodPost, "servers/pacs/test"); !strings.Contains(body, `"status":"success"`) || strings.Contains(body, sidecarAdvice) != wantAdvice {
			t.Errorf("want a success whose advice is %t: %s", wantAdvice, body)
		}
	}
}

// Orthanc breaks off its uploads when it stops, and its queued jobs are dropped too.
func TestSidecar_AdvisesOnMissingStudiesIfTheClientStops(t *testing.T) {
	t.Parallel()
	n := failureCase{}.startNode(t)
	upload := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pacs/studies", iotest.ErrReader(errors.New("connection reset")))
	n.Data().ServeHTTP(httptest.NewRecorder(), upload)
	all, text := getFailures(t, n, "")
	if len(all.Failures) != 1 || all.Failures[0].Side != "caller" || !strings.Contains(all.Failures[0].Advice, sidecarAdvice) || strings.Contains(text, "Orthanc was stopping") {
		t.Error(text)
	}
}
