package proxy

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/app/resend/upload"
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
			request := r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("images"))
			request.Header.Set("Content-Type", `multipart/related; type="application/dicom"; boundary=b`)
			r.do(request)
			time.Sleep(pause)
			question := r.newRequest(http.MethodGet, "/pacs/studies", nil)
			question.Header.Set(upload.RefusalHeader, "1")
			_, body := r.do(question)
			var response struct{ Data upload.Refusal }
			if err := json.Unmarshal([]byte(body), &response); err != nil {
				t.Fatal(err)
			}
			return response.Data
		}
		wantEqual(t, "after a 413", askAfter(http.StatusRequestEntityTooLarge, time.Second), upload.Refusal{IsAboutImages: true})
		wantEqual(t, "after a 502", askAfter(http.StatusBadGateway, time.Second), upload.Refusal{})
		wantEqual(t, "after a 429", askAfter(http.StatusTooManyRequests, 100*time.Second), upload.Refusal{RetryAfterSeconds: 500})
		wantEqual(t, "queries", queries.Load(), 0)
	})
}
