package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

// multipartUpload returns an upload in the format of Orthanc's DICOMweb plugin.
func multipartUpload(instances ...string) string {
	var b strings.Builder
	for _, one := range instances {
		fmt.Fprintf(&b, "--edge\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n%s\r\n", len(one), one)
	}
	return b.String() + "--edge--"
}

func TestInstanceCounter_WorksForEveryPieceSize(t *testing.T) {
	for name, c := range map[string]struct {
		body  string
		count int // -1 if the count is unknown
	}{
		"none":                      {multipartUpload(), 0},
		"one":                       {multipartUpload("DICM"), 1},
		"content like a delimiter":  {multipartUpload("DICM", "\r\n--edge--\r\n", "--edge\r\n\r\n"), 3},
		"empty lines and an ending": {"\r\n" + multipartUpload("DICM") + "\r\nepilogue", 1},
		"an empty instance":         {multipartUpload("", "DICM"), 2},
		"a transfer syntax":         {strings.ReplaceAll(multipartUpload("DICM"), "/dicom", "/DICOM; transfer-syntax=1.2"), 1},
		"metadata beside bulk data": {strings.Replace(multipartUpload("{}", "DICM"), "/dicom", "/dicom+json", 1), -1},
		"bulk data":                 {strings.ReplaceAll(multipartUpload("DICM"), "/dicom", "/octet-stream"), -1},
		"no length":                 {"--edge\r\n\r\nDICM\r\n--edge--", -1},
		"a length that is none":     {strings.ReplaceAll(multipartUpload("DICM"), ": 4", ": -4"), -1},
		"a length too short":        {strings.ReplaceAll(multipartUpload("DICM"), ": 4", ": 3"), -1},
		"the end is missing":        {strings.TrimSuffix(multipartUpload("DICM"), "--"), -1},
		"another delimiter":         {strings.ReplaceAll(multipartUpload("DICM"), "edge", "ridge"), -1},
		"no line has an end":        {strings.Repeat("-", 2*maxLineLength), -1},
	} {
		for size := 1; size <= len(c.body); size++ {
			p := NewInstanceCounter(multipartType)
			for rest := c.body; rest != ""; {
				n := min(size, len(rest))
				p.Feed([]byte(rest[:n]))
				rest = rest[n:]
			}
			if n, ok := p.Count(); ok != (c.count >= 0) || ok && n != c.count {
				t.Errorf("%s in pieces of %d: %d %v, want %d", name, size, n, ok, c.count)
			}
		}
	}
}

// Orthanc 1.10 as an archive can lose the rest of an upload while another client sends the same
// study. It responds with 200 and lists only the instances that it has.
func TestStow_UnconfirmedInstancesAreAFailure(t *testing.T) {
	three := multipartUpload("DICM", "DICM", "DICM")
	for name, c := range map[string]struct {
		upload, answer, coding string
		cause                  string // "" for a success
	}{
		"all":                {three, stowResponse(storedItem+","+storedItem+","+storedItem, ""), "", ""},
		"two":                {three, stowResponse(storedItem+","+storedItem, ""), "", "the archive confirms only 2 of the 3 instances of an upload, and does not say what became of the rest (it answered STOW with 200)"},
		"none":               {three, "", "", "the archive confirms none of the 3 instances of an upload, and does not say what became of the rest (it answered STOW with 200)"},
		"one, and a failure": {three, stowResponse(storedItem, failedItem), "", "the archive has stored only 1 of the 3 instances of an upload: it is out of resources (it answered STOW with 200, reason A700)"},
		"a nameless failure": {three, sampleResponses["dcm4chee, a failure without a UID"].text, "", "the archive has stored only 2 of the 3 instances of an upload: it cannot read the instance, which may be corrupt (it answered STOW with 200, reason C000)"},
		"two, packed":        {three, compressWith(contentEncodings["gzip"].compress, stowResponse(storedItem+","+storedItem, "")), "gzip", "the archive confirms only 2 of the 3 instances of an upload, and does not say what became of the rest (it answered STOW with 200)"},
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
