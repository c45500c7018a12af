package verify

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/testkit/waitfor"
)

// fakeOrthanc is a Client that responds as an Orthanc whose archive is empty, so every selected study
// is reported as missing. Its responses are those of Orthanc 1.13.0 with the DICOMweb plugin 1.24,
// reduced to the fields that verify reads. The tests in verify_test.go use a real Orthanc.
type fakeOrthanc struct {
	studies []fakeStudy
	// failingPath begins the paths that get a 500, if it is set.
	failingPath string
	hasForward  bool
}

// fakeStudy is a stable study with one image.
type fakeStudy struct {
	id         string
	lastUpdate string
	labels     []string
	isCopy     bool
}

const (
	// fakeNow is far from this machine's time, which must not decide what is selected.
	fakeNow = "20200110T120000"
	// periodStart is 72 hours before fakeNow.
	periodStart = "20200107T120000"
	longAgo     = "20190101T000000"
)

func (s fakeStudy) describe() map[string]any {
	return map[string]any{
		"ID": s.id, "IsStable": true, "LastUpdate": s.lastUpdate, "Labels": s.labels,
		"MainDicomTags": map[string]string{"StudyInstanceUID": "1.2"},
	}
}

func (o fakeOrthanc) Do(ctx context.Context, method, url string, _ any) (*http.Response, error) {
	request := httptest.NewRequestWithContext(ctx, method, url, nil)
	response := httptest.NewRecorder()
	if o.failingPath != "" && strings.HasPrefix(request.URL.RequestURI(), o.failingPath) {
		response.WriteHeader(http.StatusInternalServerError)
	} else {
		o.routes().ServeHTTP(response, request)
	}
	return response.Result(), nil
}

func (o fakeOrthanc) routes() http.Handler {
	mux := http.NewServeMux()
	for pattern, body := range map[string]string{
		"GET /system":                        `{"ApiVersion": 31, "HasLabels": true}`,
		"GET /tools/now":                     fakeNow,
		"GET /plugins/dicom-web":             `{"RootUri": "../dicom-web/app/client/index.html"}`,
		"GET /dicom-web/servers":             `{"archive": {"Url": "http://proxy.invalid/archive/"}, "alias": {"Url": "http://proxy.invalid/archive/"}}`,
		"POST /dicom-web/servers/{name}/get": `[]`,
		"GET /studies/{id}/series":           `[{"ID": "series", "MainDicomTags": {"SeriesInstanceUID": "1.2.3"}}]`,
		"GET /studies/{id}/instances":        `[{"ID": "image", "ParentSeries": "series", "MainDicomTags": {"SOPInstanceUID": "1.2.3.4"}}]`,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) })
	}
	mux.HandleFunc("GET /studies", o.listStudies)
	mux.HandleFunc("GET /studies/{id}", func(w http.ResponseWriter, r *http.Request) {
		i := slices.IndexFunc(o.studies, func(s fakeStudy) bool { return s.id == r.PathValue("id") })
		json.NewEncoder(w).Encode(o.studies[i].describe())
	})
	mux.HandleFunc("GET /studies/{id}/metadata", func(w http.ResponseWriter, r *http.Request) {
		meta := metadata{"LastUpdate": fakeNow}
		if r.PathValue("id") == "dropped" {
			meta[droprecord.Metadata] = `{"archive": ["image"]}`
		}
		if slices.ContainsFunc(o.studies, func(s fakeStudy) bool { return s.id == r.PathValue("id") && s.isCopy }) {
			meta["AnonymizedFrom"] = "original"
		}
		json.NewEncoder(w).Encode(meta)
	})
	if o.hasForward {
		mux.HandleFunc("GET /dicomweb-oauth/servers", func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"data": {"servers": [{"name": "archive", "url": "https://archive.invalid/", "forward": {}}]}}`)
		})
	}
	return mux
}

// listStudies responds with all IDs, or with one page of descriptions.
func (o fakeOrthanc) listStudies(w http.ResponseWriter, r *http.Request) {
	offset, _ := strconv.Atoi(r.FormValue("since"))
	limit, _ := strconv.Atoi(r.FormValue("limit"))
	list := []any{}
	for i, s := range o.studies {
		isOnPage := i >= offset && i < offset+limit
		if !r.Form.Has("expand") {
			list = append(list, s.id)
		} else if isOnPage {
			list = append(list, s.describe())
		}
	}
	json.NewEncoder(w).Encode(list)
}

// verify runs a comparison with the given values of --since and --label, which may be empty.
func (o fakeOrthanc) verify(t *testing.T, since, label string) *Report {
	t.Helper()
	cfg := Config{
		Orthanc: orthancrest.API{Client: o, BaseURL: "http://orthanc.invalid", Timeout: waitfor.HangTimeout}, Server: "archive",
		Label: label,
	}
	if since != "" {
		var err error
		cfg.Since, err = ParseSince(since, time.Now())
		must(t, err)
	}
	return Compare(t.Context(), cfg).Report
}

var olderLinePattern = regexp.MustCompile(`(?m)^Older: +(.*) not checked\.`)

// printedOlderCount returns what the summary says about older studies, such as "2 studies", or "".
func printedOlderCount(report *Report) string {
	var summary strings.Builder
	report.WriteSummary(&summary)
	if match := olderLinePattern.FindStringSubmatch(summary.String()); match != nil {
		return match[1]
	}
	return ""
}

func TestRun_SelectsByPeriodAndLabelAndCountsOlderStudies(t *testing.T) {
	o := fakeOrthanc{studies: []fakeStudy{
		{id: "old", lastUpdate: longAgo},
		{id: "first", lastUpdate: periodStart, labels: []string{"both"}},
		{id: "prior", lastUpdate: "20190601T000000", labels: []string{"prior", "both"}},
		{id: "undated"},
		{id: "urgent", lastUpdate: fakeNow, labels: []string{"urgent"}},
		{id: "just-before", lastUpdate: "20200107T115959", labels: []string{"both"}},
	}}
	for name, c := range map[string]struct {
		since, label string
		selected     string // These are the IDs, newest first.
		older        string
	}{
		"all studies":                {selected: "urgent first just-before prior old undated"},
		"a duration":                 {since: "72h", selected: "urgent first undated", older: "3 studies"},
		"a time":                     {since: periodStart, selected: "urgent first undated", older: "3 studies"},
		"a time in another zone":     {since: "2020-01-07T14:00:00+02:00", selected: "urgent first undated", older: "3 studies"},
		"a period with every study":  {since: longAgo, selected: "urgent first just-before prior old undated"},
		"a label without a period":   {label: "both", selected: "first just-before prior"},
		"a label of old and new":     {since: "72h", label: "both", selected: "first", older: "2 studies"},
		"a label of only new ones":   {since: "72h", label: "urgent", selected: "urgent"},
		"a label of only older ones": {since: "72h", label: "prior", older: "1 study"},
		"a mistyped label":           {since: "72h", label: "bot"},
	} {
		t.Run(name, func(t *testing.T) {
			report := o.verify(t, c.since, c.label)
			var ids strings.Builder
			must(t, report.WriteIDs(&ids))
			want := strings.Fields(c.selected)
			if got := strings.Fields(ids.String()); !slices.Equal(got, want) || report.Selected != len(want) {
				t.Errorf("%d studies were selected, and %v are missing; want %v", report.Selected, got, want)
			}
			if got := printedOlderCount(report); got != c.older {
				t.Errorf("the summary counts %q as older, want %q", got, c.older)
			}
			if selectsNone := len(want) == 0; strings.Contains(report.Error, "selects no study") != selectsNone {
				t.Errorf("the error is %q with %d selected studies", report.Error, len(want))
			}
		})
	}
}

func TestRun_CountsOlderStudiesOfAllPagesOrNotAtAll(t *testing.T) {
	var o fakeOrthanc
	for i := range studyPageSize + 1 {
		o.studies = append(o.studies, fakeStudy{id: strconv.Itoa(i), lastUpdate: longAgo})
	}
	report := o.verify(t, "72h", "")
	want := fmt.Sprintf("%d studies", len(o.studies))
	if got := printedOlderCount(report); got != want || !report.IsConclusive() {
		t.Errorf("the summary counts %q as older, want %q; the error is %q", got, want, report.Error)
	}

	o.failingPath = fmt.Sprintf("/studies?expand&since=%d&", studyPageSize)
	report = o.verify(t, "72h", "")
	if got := printedOlderCount(report); got != "" || report.IsConclusive() {
		t.Errorf("without the second page, the summary counts %q as older; the error is %q", got, report.Error)
	}
}

func TestRun_FindsTheDropsOfAServerUnderItsFormerName(t *testing.T) {
	o := fakeOrthanc{studies: []fakeStudy{{id: "dropped"}}, hasForward: true}
	report := Compare(t.Context(), Config{Orthanc: orthancrest.API{Client: o, BaseURL: "http://orthanc.invalid", Timeout: waitfor.HangTimeout}, Server: "alias"}).Report
	if report.Dropped != 1 || report.ArchiveURL != "https://archive.invalid/" {
		t.Errorf("the report is %+v", report)
	}
}
