package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"runtime"
	"strings"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/ops/bundle"
)

// serveBundle responds with a support bundle of this instance. It holds the doctor's report and the
// responses of the routes in bundle.RouteFiles.
func (a *adminHandler) serveBundle(w http.ResponseWriter, r *http.Request) {
	versions, _ := json.Marshal(map[string]string{ // Strings can always be encoded.
		"version": a.cfg.Version, "go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH,
	})
	files := map[string][]byte{"versions.json": versions}
	for _, name := range append([]string{"doctor.json"}, bundle.RouteFiles()...) {
		path, _, _ := strings.Cut(name, ".")
		if found, ok := a.routes[path]; ok {
			body := bodyRecorder{header: http.Header{}}
			request := http.Request{Method: http.MethodGet, URL: &url.URL{Path: routePrefix + path}, Header: http.Header{}}
			found.serve(&body, request.WithContext(r.Context()))
			files["instance-1/"+name] = body.Bytes()
		}
	}
	if cause := context.Cause(r.Context()); cause != nil {
		a.respondWithProblem(w, "", problem.ClientGone(cause))
		return
	}
	archive, err := bundle.Pack(files)
	if err != nil {
		a.respondWithResult(w, nil, err)
		return
	}
	w.Header().Set("Content-Type", "application/gzip")
	w.Header().Set("Content-Disposition", `attachment; filename="orthanc-oauth-support.tar.gz"`)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Write(archive) // An error means that the caller has disconnected.
}

// bodyRecorder is an http.ResponseWriter that keeps the body in memory and ignores the status.
type bodyRecorder struct {
	bytes.Buffer
	header http.Header
}

// Header implements http.ResponseWriter.
func (b *bodyRecorder) Header() http.Header { return b.header }

// WriteHeader implements http.ResponseWriter.
func (*bodyRecorder) WriteHeader(int) {}
