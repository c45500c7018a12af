package proxy

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"
)

const oneDuplicate = `{"00081198":{"vr":"SQ","Value":[{"00081155":{"vr":"UI","Value":["1.2"]},"00081197":{"vr":"US","Value":[45070]}}]},
	"00081199":{"vr":"SQ","Value":[{"00081155":{"vr":"UI","Value":["1.3"]}}]}}`

const bothStored = `{"00081199":{"Value":[{"00081155":{"vr":"UI","Value":["1.3"]}},{"00081155":{"vr":"UI","Value":["1.2"]}}],"vr":"SQ"}}`

// A duplicate that no attempt of this transfer can have caused means that the archive keeps
// another version of the instance. The caller must learn that.
func TestDuplicates_CountAsStoredOnlyIfAnEarlierAttemptMayHaveStoredThem(t *testing.T) {
	const atHeader = -http.StatusServiceUnavailable // refuses without asking for the body
	for name, c := range map[string]struct {
		refusals []int
		stored   bool
	}{
		"no refusal":                   {nil, false},
		"503 after the body":           {[]int{503}, true},
		"429 after the body":           {[]int{429}, false},
		"429 twice":                    {[]int{429, 429}, false},
		"503, then 429":                {[]int{503, 429}, true},
		"429, then 503 after the body": {[]int{429, 503}, true},
		"429, then 503 at the header":  {[]int{429, atHeader}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var attempts atomic.Int32
			inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
				attempt := int(attempts.Add(1)) - 1
				if attempt < len(c.refusals) && c.refusals[attempt] == atHeader {
					w.WriteHeader(http.StatusServiceUnavailable)
					return
				}
				io.Copy(io.Discard, req.Body)
				if attempt < len(c.refusals) {
					w.WriteHeader(c.refusals[attempt])
					return
				}
				w.Header().Set("Content-Type", "application/dicom+json")
				w.WriteHeader(http.StatusConflict)
				io.WriteString(w, oneDuplicate)
			}, 0, func(t *testing.T, r *proxyFixture) {
				wantStatus, wantBody := http.StatusConflict, oneDuplicate
				if c.stored {
					wantStatus, wantBody = http.StatusOK, bothStored
				}
				resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1000))))
				wantEqual(t, "status", resp.StatusCode, wantStatus)
				wantEqual(t, "body", body, wantBody)
				r.waitForMetric(float64(min(len(c.refusals), 1)), "transfers_delayed_total", "pacs", "accepted")
				wantEqual(t, "status of the next upload", r.upload("/pacs/studies", 1000).status, http.StatusConflict)
			})
		})
	}
}
