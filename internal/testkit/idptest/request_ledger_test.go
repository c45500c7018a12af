package idptest

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// The judge of the chaos suites derives the permitted backoff from these fields.
func TestRequests_HaveTheStatusAndTheRetryAfter(t *testing.T) {
	for status, response := range map[int]Response{
		http.StatusTooManyRequests:    {Kind: Throttle, RetryAfter: "3"},
		http.StatusServiceUnavailable: {Kind: Refuse, Status: http.StatusServiceUnavailable},
		http.StatusOK:                 {Kind: HTML},
	} {
		idp := newIdP()
		idp.Always(response)
		idp.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/token", nil))
		if got := idp.Requests()[0]; got.Status != status || got.RetryAfter != response.RetryAfter {
			t.Errorf("%s is recorded as %+v", response.Kind, got)
		}
	}
}
