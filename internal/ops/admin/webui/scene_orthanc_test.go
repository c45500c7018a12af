//go:build chaos

package webui_test

import (
	"encoding/json"
	"net/http"
	"sync/atomic"
)

// sceneOrthanc imitates the routes of Orthanc 1.13 that the page reads. Debian has no package of
// Explorer 2, so its name and its RootUri are those in that plugin's source code.
type sceneOrthanc struct {
	hasExplorer2 bool
	jobs         []string
	statusOf     map[string]int // The lookups of these studies fail.

	studyLookups atomic.Int64
}

func (o *sceneOrthanc) routes() *http.ServeMux {
	mux := http.NewServeMux()
	serveJSON := func(pattern string, value any) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(value) })
	}
	plugins := []string{"explorer.js", "dicom-web", "dicomweb-oauth"}
	if o.hasExplorer2 {
		plugins = append(plugins, "orthanc-explorer-2")
		serveJSON("GET /plugins/orthanc-explorer-2", map[string]string{"RootUri": "../ui/app/"})
	}
	serveJSON("GET /plugins", plugins)
	serveJSON("GET /jobs", append([]string{}, o.jobs...))
	mux.HandleFunc("GET /studies/{id}", func(w http.ResponseWriter, r *http.Request) {
		o.studyLookups.Add(1)
		id := r.PathValue("id")
		if status := o.statusOf[id]; status != 0 {
			w.WriteHeader(status)
			return
		}
		tags := map[string]string{"AccessionNumber": "A" + id[:4], "StudyDate": "20260312", "StudyInstanceUID": "1.2." + id[:2]}
		_ = json.NewEncoder(w).Encode(map[string]any{"MainDicomTags": tags})
	})
	return mux
}
