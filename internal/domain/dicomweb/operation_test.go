package dicomweb

import (
	"net/http"
	"net/url"
	"testing"
)

func TestClassifyOperation_UsesDICOMServiceNames(t *testing.T) {
	base := &url.URL{Scheme: "http", Host: "archive", Path: "/dicom-web/"}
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
		req := &http.Request{Method: c.method, ContentLength: -1}
		if got := ClassifyOperation(req, base, base.JoinPath(c.path)); got != c.want {
			t.Errorf("%s %s: got %s, want %s", c.method, c.path, got, c.want)
		}
	}
	if got := ClassifyOperation(&http.Request{Method: "GET"}, base, nil); got != "WADO" {
		t.Errorf("without a target: got %s, want WADO", got)
	}
}
