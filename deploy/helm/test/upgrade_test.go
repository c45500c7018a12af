package chart

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The fleet's Secret must survive upgrades. The test uses a fake API server that knows only this
// Secret.
func TestFleetSecret_IsMadeOnceAndKept(t *testing.T) {
	var stored *core.Secret
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.URL.Path == "/api/v1":
			fmt.Fprint(w, toJSON(t, meta.APIResourceList{
				TypeMeta: meta.TypeMeta{Kind: "APIResourceList", APIVersion: "v1"}, GroupVersion: "v1",
				APIResources: []meta.APIResource{{Name: "secrets", Namespaced: true, Kind: "Secret", Verbs: meta.Verbs{"get"}}},
			}))
		case r.URL.Path == "/api/v1/namespaces/default/secrets/orthanc-fleet" && stored != nil:
			fmt.Fprint(w, toJSON(t, stored))
		default:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}`)
		}
	}))
	defer server.Close()
	folder := t.TempDir()
	writeFile(t, folder, "kubeconfig", `{"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": [{"name": "c", "cluster": {"server": "`+server.URL+`"}}], "contexts": [{"name": "c", "context": {"cluster": "c"}}]}`)
	render := func() *core.Secret {
		o := decodeObjects(t, renderChart(t, "--values", "values/all.yaml", "--dry-run=server", "--kubeconfig", filepath.Join(folder, "kubeconfig")))
		return mustGet[*core.Secret](t, o, "Secret orthanc-fleet")
	}

	made, other := render(), render()
	for _, key := range []string{"gossip.key", "probe.password", "admin.password", "users", "admin.token"} {
		if len(made.StringData[key]) < 32 || made.StringData[key] == other.StringData[key] {
			t.Errorf("%s is not a secret: %q", key, made.StringData[key])
		}
	}
	stored = made.DeepCopy()
	stored.StringData, stored.Data = nil, make(map[string][]byte) // an API server stores them in Data
	for key, value := range made.StringData {
		stored.Data[key] = []byte(value)
	}
	if kept := render(); !maps.Equal(kept.StringData, made.StringData) {
		t.Errorf("after an upgrade the secret is %v, want %v", kept.StringData, made.StringData)
	}
}
