package proxy

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

func TestRefusal_TellsAPauseFromARejectionWithoutAskingTheArchive(t *testing.T) {
	var status, queries atomic.Int32
	archive := func(w http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodGet {
			queries.Add(1)
		}
		io.Copy(io.Discard, req.Body)
		w.Header().Set("Retry-After", "600")
		w.WriteHeader(int(status.Load()))
	}
	inVirtualTime(t, archive, 0, func(t *testing.T, r *proxyFixture) {
		askAfter := func(failure int32, pause time.Duration) upload.Refusal {
			status.Store(failure)
			r.sendOperation(dicomweb.OpStore, "")
			time.Sleep(pause)
			return r.askForRefusal(dicomweb.OpStore)
		}
		wantEqual(t, "after a 413", askAfter(http.StatusRequestEntityTooLarge, time.Second), upload.Refusal{IsAboutImages: true})
		wantEqual(t, "after a 502", askAfter(http.StatusBadGateway, time.Second), upload.Refusal{})
		wantEqual(t, "after a 429", askAfter(http.StatusTooManyRequests, 100*time.Second), upload.Refusal{RetryAfterSeconds: 500})
		wantEqual(t, "queries", queries.Load(), 0)
	})
}

func (p *proxyFixture) askForRefusal(operation string) upload.Refusal {
	question := p.newRequest(http.MethodGet, "/pacs/studies", nil)
	question.Header.Set(upload.RefusalHeader, operation)
	_, body := p.do(question)
	var response struct{ Data upload.Refusal }
	must(p.t, json.Unmarshal([]byte(body), &response))
	return response.Data
}

// sendOperation sends a query or an upload with the given query string, and returns the status.
func (p *proxyFixture) sendOperation(operation, query string) int {
	request := p.newRequest(http.MethodGet, "/pacs/studies?"+query, nil)
	if operation == dicomweb.OpStore {
		request = p.newRequest(http.MethodPost, "/pacs/studies?"+query, strings.NewReader("--b\r\nContent-Type: application/dicom\r\n\r\nimage\r\n--b--\r\n"))
		request.Header.Set("Content-Type", `multipart/related; type="application/dicom"; boundary=b`)
	}
	resp, _ := p.do(request)
	return resp.StatusCode
}

func TestRefusal_EndsOnlyWithALaterSuccessOfItsKind(t *testing.T) {
	archive := func(w http.ResponseWriter, req *http.Request) {
		io.Copy(io.Discard, req.Body)
		switch req.URL.RawQuery {
		case "maintenance":
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusServiceUnavailable)
		case "invalid":
			w.WriteHeader(http.StatusBadRequest)
		case "page":
			io.WriteString(w, "<html><body>Back soon</body></html>")
		case "slow":
			time.Sleep(10 * time.Second)
		}
	}
	for kind, other := range map[string]string{dicomweb.OpStore: dicomweb.OpQuery, dicomweb.OpQuery: dicomweb.OpStore} {
		inVirtualTime(t, archive, 0, func(t *testing.T, r *proxyFixture) {
			isPaused := func(operation string) bool { return r.askForRefusal(operation).RetryAfterSeconds > 0 }
			go r.sendOperation(kind, "slow")
			time.Sleep(time.Second)
			r.sendOperation(kind, "maintenance")
			wantEqual(t, other+" is paused by "+kind, isPaused(other), false)
			time.Sleep(time.Minute)
			wantEqual(t, kind+" is paused after an earlier request has succeeded", isPaused(kind), true)
			r.sendOperation(other, "")
			r.sendOperation(kind, "invalid")
			r.sendOperation(kind, "page")
			wantEqual(t, kind+" is paused after "+other+", an error and a web page", isPaused(kind), true)
			r.sendOperation(kind, "")
			wantEqual(t, kind+" is paused after a success", isPaused(kind), false)
		})
	}
}

func TestRefusal_ForAUsedUpQuotaCountsAsARateLimit(t *testing.T) {
	for _, c := range []struct {
		retryAfter, challenge, body string
		isQuota                     bool
	}{
		{"3000", "", "Out of call volume quota.", true},
		{"3000", `Bearer realm="error=none"`, "<html><body>Quota</body></html>", true},
		{"3000", `Bearer realm="pacs", error="insufficient_scope"`, "", false},
		{"0", "", "", false},
		{"", "", "", false},
	} {
		archive := func(w http.ResponseWriter, req *http.Request) {
			io.Copy(io.Discard, req.Body)
			w.Header().Set("Retry-After", c.retryAfter)
			w.Header().Set("WWW-Authenticate", c.challenge)
			w.WriteHeader(http.StatusForbidden)
			io.WriteString(w, c.body)
		}
		inVirtualTime(t, archive, 0, func(t *testing.T, r *proxyFixture) {
			var status int
			for range 10 {
				time.Sleep(time.Minute)
				status = r.sendOperation(dicomweb.OpStore, "")
			}
			advice := r.proxy.Record("pacs").LastFailure.Advice
			for what, got := range map[string]bool{
				"the status is 429":        status == http.StatusTooManyRequests,
				"the advice names a quota": strings.Contains(advice, "quota"),
				"uploads are paused":       r.askForRefusal(dicomweb.OpStore).RetryAfterSeconds == 3000,
				"the token was kept":       r.idp.grantCount() == 1,
			} {
				if got != c.isQuota {
					t.Errorf("%+v: %s: %v", c, what, got)
				}
			}
		})
	}
}
