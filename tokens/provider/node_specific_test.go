package provider

import (
	"net/http"
	"net/url"
	"testing"
)

func TestError_NodeSpecific(t *testing.T) {
	for _, c := range []struct {
		status           int
		retryAfter, body string
		want             bool
	}{
		{401, "", `{"error":"invalid_client"}`, true},
		{400, "", `{"error":"invalid_grant"}`, true},
		{400, "", `{"error":"invalid_scope"}`, true},
		{403, "", `<html>blocked</html>`, true},
		{401, "30", `{"error":"invalid_client"}`, false},
		{400, "", `{"error":"invalid_grant","error_description":"AADSTS50196: a request loop"}`, false},
		{429, "", `<html>slow down</html>`, false},
		{502, "", `<html>bad gateway</html>`, false},
		{503, "", `{"error":"temporarily_unavailable"}`, false},
	} {
		resp := &http.Response{StatusCode: c.status, Header: http.Header{"Retry-After": {c.retryAfter}}}
		parsed := parseErrorResponse(resp.Header, []byte(c.body))
		if got := errorFromResponse(resp, &parsed, new(url.URL)).NodeSpecific(); got != c.want {
			t.Errorf("%d %s: got %v", c.status, c.body, got)
		}
	}
	if ownError := (Error{Code: CodeCredentials, Status: 401, RetryAfter: configErrorBackoff}); ownError.NodeSpecific() {
		t.Error("an error that a program has created no longer binds the fleet")
	}
}
