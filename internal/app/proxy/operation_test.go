package proxy

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
)

func TestClassifyOperation_UsesDICOMServiceNames(t *testing.T) {
	base, err := url.Parse("http://archive/dicom-web/")
	must(t, err)
	for _, c := range []struct{ method, path, want string }{
		{"POST", "studies", "STOW"},
		{"POST", "studies/1.2.3", "STOW"},
		{"GET", "studies", "QIDO"},
		{"GET", "studies/1.2.3/series", "QIDO"},
		{"HEAD", "studies/1.2.3/series/4/instances", "QIDO"},
		{"GET", "studies/1.2.3", "WADO"},
		{"GET", "studies/1.2.3/metadata", "WADO"},
		{"GET", "", "WADO"}, // ?requestType=WADO
		{"DELETE", "studies/1.2.3", "DELETE"},
		{"POST", "workitems/1.2.3", "UPS"},
		{"BREW", "studies", "other"},
		{"POST", "", "other"},
		{"POST", "studies/1.2.3/export", "other"},
	} {
		target, err := joinURL(base, c.path, "")
		must(t, err)
		req := &http.Request{Method: c.method, ContentLength: -1}
		wantEqual(t, c.method+" "+c.path, ClassifyOperation(req, base, target), c.want)
	}
	wantEqual(t, "without a target", ClassifyOperation(&http.Request{Method: "GET"}, base, nil), "WADO")
}

func TestOperation_OnlyQueriesRetrievalsAndStoresAreRepeated(t *testing.T) {
	const instances = `multipart/related; type=application/dicom; boundary=B`
	for _, c := range []struct {
		method, path, contentType string
		repeated                  bool
	}{
		{"GET", "studies", "", true},
		{"HEAD", "studies/1.2", "", true},
		{"GET", "studies/1.2/series/3/rendered", "", true},
		{"POST", "studies", instances, true},
		{"POST", "studies/", "Multipart/Related;boundary=B", true},
		{"POST", "studies/1.2", instances, true},
		{"POST", "studies/1.2", "application/dicom", true},
		{"POST", "studies", "", false},
		{"POST", "studies", "application/x-www-form-urlencoded", false},
		{"POST", "studies/1.2", "application/dicom+json", false},
		{"POST", "studies/$bulkUpdate", "application/json", false},
		{"POST", "studies/import", instances, false},
		{"POST", "studies/1.2/export/CD", "", false},
		{"POST", "studies/1.2/copy", instances, false},
		{"POST", "workitems", "application/dicom+json", false},
		{"PUT", "studies/1.2", "application/json", false},
		{"DELETE", "studies/1.2", "", false},
	} {
		t.Run(c.method+" "+c.path+" "+c.contentType, func(t *testing.T) {
			var attempts atomic.Int32
			inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
				if io.Copy(io.Discard, req.Body); attempts.Add(1) == 1 {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
			}, 0, func(t *testing.T, r *proxyFixture) {
				req := r.newRequest(c.method, "/pacs/"+c.path, nil)
				if c.contentType != "" {
					req = r.newRequest(c.method, "/pacs/"+c.path, strings.NewReader("content"))
					req.Header.Set("Content-Type", c.contentType)
				}
				r.do(req)
				wantEqual(t, "repeated", attempts.Load() > 1, c.repeated)
			})
		})
	}
}
