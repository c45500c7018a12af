package verify

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

func TestRun_ReadsStudiesInBatchesWithTheSameResultAsSingly(t *testing.T) {
	t.Parallel()
	const studies = 60
	var all []idptest.Instance
	for number := range studies {
		all = append(all, proctest.SyntheticStudy(number, 3)...)
	}
	for name, c := range map[string]struct {
		settings    map[string]any
		deniesFind  bool
		maxRequests int64
	}{
		"in batches":       {settings: map[string]any{}, maxRequests: studies * 3 / 2},
		"a named record":   {settings: map[string]any{"UserMetadata": map[string]any{"Dropped": 7950}}, maxRequests: studies * 3 / 2},
		"cut searches":     {settings: map[string]any{"LimitFindResults": 50, "LimitFindInstances": 70}, maxRequests: 6 * studies},
		"without searches": {settings: map[string]any{"UserMetadata": map[string]any{"Dropped": 7950}}, deniesFind: true, maxRequests: 6 * studies},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.settings["StableAge"] = 1
			l := startLab(t, "", map[string]*scriptedArchive{"archive": {images: all[1 : len(all)-1]}}, c.settings)
			stored := l.store(all...)
			record := `{"archive": ["` + stored[0].ID[:17] + `"]}`
			_, err := l.Do(t.Context(), http.MethodPut, orthanc.StudyURI(stored[0].ParentStudy)+"/metadata/"+droprecord.Metadata, "", strings.NewReader(record))
			must(t, err)
			must(t, l.AwaitStable(t.Context(), stored[len(all)-1].ParentStudy))
			var requests atomic.Int64
			cfg := l.config("archive")
			cfg.Orthanc.Client = clientFunc(func(ctx context.Context, method, url string, body any) (*http.Response, error) {
				requests.Add(1)
				if c.deniesFind && strings.HasSuffix(url, "/tools/find") {
					return (&httptest.ResponseRecorder{Code: http.StatusForbidden}).Result(), nil
				}
				return readOnly(ctx, method, url, body)
			})
			r := Compare(t.Context(), cfg).Report
			isExact := r.Listed == studies-2 && r.Dropped == 1 && r.Incomplete == 1 && r.Images == len(all) && r.ListedImages == len(all)-2
			if !isExact || requests.Load() > c.maxRequests {
				t.Errorf("after %d requests, the report is %+v", requests.Load(), r)
			}
		})
	}
}
