package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

// These tests wait for errorBodyTimeout in real time. The proxy closes a body to interrupt a read. Since
// Go 1.27, net/http then waits for a mutex that the read holds, during which virtual time cannot advance.

// stallBody sends a response's head and the given start of its body, and returns when the proxy has closed
// the connection.
func stallBody(w http.ResponseWriter, req *http.Request, status int, start string) {
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("Content-Length", "100")
	w.WriteHeader(status)
	io.WriteString(w, start)
	http.NewResponseController(w).Flush()
	<-req.Context().Done()
}

// These responses are not forwarded, so the proxy must not wait for the rest of their bodies. The proxy
// itself discards the redirect, and package tokens the rejection.
func TestResponse_DiscardedBodyThatStallsDoesNotBlock(t *testing.T) {
	for _, status := range []int{http.StatusTemporaryRedirect, http.StatusUnauthorized} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			closed := make(chan struct{})
			r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
				if req.URL.Path == "/dicom-web/moved" || req.Header.Get("Authorization") == "Bearer token-2" {
					return
				}
				defer close(closed)
				w.Header().Set("Location", "/dicom-web/moved")
				stallBody(w, req, status, "")
			})
			resp, _ := r.get("/pacs/studies")
			wantEqual(t, "status", resp.StatusCode, http.StatusOK)
			<-closed
		})
	}
}

func TestRejection_SlowErrorBodyIsCutOff(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) { stallBody(w, req, http.StatusForbidden, "drip") })
	resp, body := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, http.StatusBadGateway)
	if got, _ := remoteErrorIn(parseErrorBody(t, body))["body"].(string); !strings.HasPrefix(got, "drip") {
		t.Errorf("the error quotes %q of the body", got)
	}
}
