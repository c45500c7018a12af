package proxy

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// Items of a STOW-RS response in JSON, and a whole response in XML.
const (
	storedItem           = `{"00081155":{"vr":"UI","Value":["1.2.3"]}}`
	failedItem           = `{"00081155":{"vr":"UI","Value":["1.2.4"]},"00081197":{"vr":"US","Value":[42752]}}`
	failedItemWithoutUID = `{"00081197":{"vr":"US","Value":[49152]}}`
	failedXMLResponse    = `<NativeDicomModel><DicomAttribute tag="00081198" vr="SQ"><Item number="1"><DicomAttribute tag="00081155" vr="UI"><Value number="1">1.2.4</Value></DicomAttribute><DicomAttribute tag="00081197" vr="US" keyword="FailureReason"><Value number="1">290</Value></DicomAttribute></Item></DicomAttribute></NativeDicomModel>`
)

const multipartType = `multipart/related; type="application/dicom"; boundary=edge`

// stowResponse returns a STOW-RS response in JSON with the given stored and failed items.
func stowResponse(stored, failed string) string {
	return `{"00081199":{"vr":"SQ","Value":[` + stored + `]},"00081198":{"vr":"SQ","Value":[` + failed + `]}}`
}

func gzipped(text string) string {
	var b strings.Builder
	w := gzip.NewWriter(&b)
	io.WriteString(w, text)
	w.Close()
	return b.String()
}

func TestStow_FailedInstancesAreAFailureRegardlessOfStatus(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		answer string
		cause  string // "" for a success
	}{
		"all":                         {200, stowResponse(storedItem+","+storedItem, ""), ""},
		"all, and something changed":  {202, stowResponse(storedItem, ""), ""},
		"some":                        {202, stowResponse(storedItem+","+storedItem, failedItem), "the archive has stored only 2 of the 3 images of an upload: the archive is out of resources (STOW returned HTTP 202, reason A700)"},
		"some, and a happy status":    {200, stowResponse(storedItem, failedItem+","+failedItem), "the archive has stored only 1 of the 3 images of an upload: the archive is out of resources (STOW returned HTTP 200, reason A700)"},
		"none, and a happy status":    {200, stowResponse("", failedItem), "the archive has stored none of the images: the archive is out of resources (STOW returned HTTP 200, reason A700)"},
		"none":                        {409, failedXMLResponse, "the archive has stored none of the images: the archive does not support the SOP class (STOW returned HTTP 409, reason 0122)"},
		"none, for an unknown reason": {409, stowResponse("", strings.ReplaceAll(failedItem, "42752", "7")), "the archive has stored none of the images (STOW returned HTTP 409, reason 0007)"},
		"a status and no word":        {202, "", "the archive stored only some of the images, or modified them (STOW returned HTTP 202)"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(c.status)
				for _, b := range []byte(c.answer) { // one byte at a time
					_, _ = w.Write([]byte{b})
					_ = http.NewResponseController(w).Flush()
				}
			})
			resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
			if resp.StatusCode != c.status || body != c.answer {
				t.Errorf("%d %s", resp.StatusCode, body)
			}
			if c.cause == "" {
				r.waitForMetric(1, "transfers_total", "pacs", "ok")
				if f := r.proxy.Record("pacs").LastFailure; f != nil {
					t.Errorf("%+v", f)
				}
				return
			}
			r.waitForMetric(1, "transfers_total", "pacs", "remote_error")
			r.wantLastFailure("archive", c.cause)
			if log := r.log.String(); !strings.Contains(log, fmt.Sprintf("cause=%q", c.cause)) || strings.Contains(log, "1.2.") {
				t.Errorf("the log has other words, or a UID: %s", log)
			}
		})
	}
}

// Orthanc sends no instances when a failed job is retried, and treats any 200 as a success.
func TestStow_EmptyUploadFails(t *testing.T) {
	r := newFixture(t, func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })
	for body, want := range map[string]int{
		"--edge--":                       http.StatusBadRequest,
		"\r\n--edge--\r\n":               http.StatusBadRequest,
		"--edge\r\n\r\nDICM\r\n--edge--": http.StatusOK,
	} {
		req := r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader(body))
		req.Header.Set("Content-Type", multipartType)
		if resp, text := r.do(req); resp.StatusCode != want {
			t.Errorf("%q: %d %s", body, resp.StatusCode, text)
		}
	}
	r.waitForMetric(2, "transfers_total", "pacs", "rejected")
	r.wantLastFailure("caller", "the upload contained no images")
}

// Orthanc 1.10 as an archive can lose the rest of an upload while another client sends the same
// study. It responds with 200 and lists only the instances that it has.
func TestStow_UnconfirmedInstancesAreAFailure(t *testing.T) {
	three := strings.Repeat("--edge\r\nContent-Type: application/dicom\r\nContent-Length: 4\r\n\r\nDICM\r\n", 3) + "--edge--"
	for name, c := range map[string]struct {
		upload, answer, coding string
		cause                  string // "" for a success
	}{
		"all":                {three, stowResponse(storedItem+","+storedItem+","+storedItem, ""), "", ""},
		"two":                {three, stowResponse(storedItem+","+storedItem, ""), "", "the archive confirmed only 2 of the 3 images of an upload and reported no error, so the unconfirmed images may not have been stored (STOW returned HTTP 200)"},
		"none":               {three, "", "", "the archive confirmed none of the 3 images of an upload and reported no error, so the unconfirmed images may not have been stored (STOW returned HTTP 200)"},
		"one, and a failure": {three, stowResponse(storedItem, failedItem), "", "the archive has stored only 1 of the 3 images of an upload: the archive is out of resources (STOW returned HTTP 200, reason A700)"},
		"a nameless failure": {three, stowResponse(storedItem+","+storedItem, failedItemWithoutUID), "", "the archive has stored only 2 of the 3 images of an upload: the archive cannot read the image, which may be corrupt (STOW returned HTTP 200, reason C000)"},
		"two, packed":        {three, gzipped(stowResponse(storedItem+","+storedItem, "")), "gzip", "the archive confirmed only 2 of the 3 images of an upload and reported no error, so the unconfirmed images may not have been stored (STOW returned HTTP 200)"},
		"not to be read":     {three, "compressed", "gzip", ""},
		"metadata and bulk":  {strings.ReplaceAll(three, "application/dicom", "application/dicom+xml"), stowResponse(storedItem, ""), "", ""},
		"not to be counted":  {"--edge\r\n\r\nDICM\r\n--edge--", stowResponse("", ""), "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t, func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body) // The number of instances is known only at the end of the upload.
				if c.coding != "" {
					w.Header().Set("Content-Encoding", c.coding)
				}
				_, _ = w.Write([]byte(c.answer))
			})
			req := r.newRequest(http.MethodPost, "/pacs/studies", strings.NewReader(c.upload))
			req.Header.Set("Content-Type", multipartType)
			if resp, body := r.do(req); resp.StatusCode != http.StatusOK || body != c.answer {
				t.Errorf("%d %s", resp.StatusCode, body)
			}
			if c.cause == "" {
				r.waitForMetric(1, "transfers_total", "pacs", "ok")
				return
			}
			r.waitForMetric(1, "transfers_total", "pacs", "remote_error")
			r.wantLastFailure("archive", c.cause)
		})
	}
}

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
