package verify

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// clientFunc adapts a function to Client.
type clientFunc func(ctx context.Context, method, url string, body any) (*http.Response, error)

func (f clientFunc) Do(ctx context.Context, method, url string, body any) (*http.Response, error) {
	return f(ctx, method, url, body)
}

// readOnly is a Client that fails for any request that could change something.
func readOnly(ctx context.Context, method, url string, body any) (*http.Response, error) {
	var content io.Reader
	if method != http.MethodGet {
		if !strings.HasSuffix(url, "/get") && !strings.HasSuffix(url, "/tools/find") && !strings.HasSuffix(url, "/tools/bulk-content") {
			return nil, fmt.Errorf("%s %s does more than read", method, url)
		}
		encoded, _ := json.Marshal(body)
		content = bytes.NewReader(encoded)
	}
	request, err := http.NewRequestWithContext(ctx, method, url, content)
	if err != nil {
		return nil, err
	}
	request.Close = true
	return http.DefaultClient.Do(request)
}

// lab is a real Orthanc whose DICOMweb servers are scripted archives.
type lab struct {
	*proctest.Orthanc
	t *testing.T
}

// startLab starts an Orthanc with one server for each archive. If plugin is empty, the DICOMweb
// plugin queries the archives directly, as it queries a sidecar.
func startLab(t *testing.T, plugin string, archives map[string]*scriptedArchive, settings map[string]any) lab {
	t.Helper()
	tools := fleettest.FindTools(t)
	if tools.Orthanc == "" || tools.DicomWeb == "" {
		testenv.SkipOnWindows(t, "needs Orthanc")
		testenv.SkipOrFail(t, "needs Orthanc and its DICOMweb plugin")
	}
	provider := httptest.NewServer(idptest.New(idptest.Options{Clients: []idptest.Client{{ID: "orthanc", Secrets: []string{"secret-of-some-length"}}}, Lifetime: time.Hour}))
	t.Cleanup(provider.Close)
	direct := map[string]any{}
	withToken := map[string]any{}
	for name, archive := range archives {
		server := httptest.NewServer(archive)
		t.Cleanup(server.Close)
		direct[name] = []string{server.URL + "/"}
		withToken[name] = map[string]any{"Url": server.URL + "/", "TokenEndpoint": provider.URL + "/token", "ClientId": "orthanc", "ClientSecret": "secret-of-some-length"}
	}
	config := proctest.OrthancConfig{Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb}, Settings: settings}
	settings["SyncStorageArea"] = false
	if plugin == "" {
		settings["DicomWeb"] = map[string]any{"Root": "/other/root/", "Servers": direct}
	} else {
		config.Plugins = append(config.Plugins, plugin)
		settings["DicomWebOAuth"] = map[string]any{"Servers": withToken}
	}
	fleet := fleettest.New(t)
	o, err := fleet.StartOrthanc(t.Context(), config)
	must(t, err)
	t.Cleanup(o.Kill) // Orthanc would wait for hanging queries.
	for name := range archives {
		if plugin != "" {
			must(t, proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error { return o.CheckServerRegistered(ctx, name) }))
		}
	}
	return lab{o, t}
}

func (l lab) store(images ...idptest.Instance) []proctest.StoredInstance {
	l.t.Helper()
	stored, err := l.ImportInstances(l.t.Context(), images)
	must(l.t, err)
	return stored
}

func (l lab) config(server string) Config {
	return Config{Orthanc: orthancrest.API{Client: clientFunc(readOnly), BaseURL: l.Base, Timeout: time.Minute}, Server: server}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// workingArchives differ in how they page, and must all give the exact result.
func workingArchives() map[string]*scriptedArchive {
	return map[string]*scriptedArchive{
		"pages-of-200":         {maxPage: 200, emptyIs204: true},
		"pages-of-100":         {maxPage: 100},
		"ignores-offset":       {ignoresOffset: true, emptyIs204: true},
		"caps-results":         {maxResults: 200},
		"changes-order":        {reverses: true},
		"has-no-count":         {omitsCount: true, maxResults: 200},
		"only-with-series":     {needsSeries: true, maxPage: 100},
		"omits-series":         {omitsSeries: true},
		"needs-series":         {needsSeries: true},
		"404-without-series":   {fault: respondWithStatus(http.StatusNotFound), isFaulty: func(r *http.Request) bool { return isImageQuery(r) && !strings.Contains(r.URL.Path, "/series/") }},
		"empty-without-series": {hidesStudyImages: true, omitsSeries: true},
		"rejects-offset":       {rejectsOffset: true},
		"rejects-offset-caps":  {rejectsOffset: true, maxPage: 200, needsSeries: true},
		"no-match-is-404":      {noMatch: respondWithStatus(http.StatusNotFound), needsUID: true},
		"no-match-is-null":     {noMatch: respondWithText("null"), omitsCount: true},
	}
}

// failingArchives make at least the query for the large study fail.
func failingArchives() map[string]*scriptedArchive {
	hang := func(_ http.ResponseWriter, r *http.Request, _ []byte) { <-r.Context().Done() }
	return map[string]*scriptedArchive{
		"401":                {fault: respondWithStatus(http.StatusUnauthorized)},
		"404":                {fault: respondWithStatus(http.StatusNotFound)},
		"404-for-images":     {fault: respondWithStatus(http.StatusNotFound), isFaulty: isImageQuery},
		"500-for-later-page": {fault: respondWithStatus(http.StatusInternalServerError), isFaulty: isLaterPage},
		"slow-429":           {fault: respondWithStatus(http.StatusTooManyRequests)},
		"slow-hang":          {fault: hang},
		"cut-length":         {fault: respondWithCut("length", 50), isFaulty: isImageQuery},
		"cut-length-at-0":    {fault: respondWithCut("length", 0)},
		"cut-chunks":         {fault: respondWithCut("chunks", 50), isFaulty: isLaterPage},
		"cut-chunks-at-0":    {fault: respondWithCut("chunks", 0)},
		"cut-unframed":       {fault: respondWithCut("none", 99), isFaulty: isImageQuery},
		"login-page":         {fault: respondWithText("<html>Canary^Jane</html>")},
		"null":               {fault: respondWithText("null")},
		"no-uids":            {fault: respondWithText("[{}]"), isFaulty: isImageQuery},
		"ignores-uids":       {ignoresUIDs: true},
		"lists-no-images":    {fault: respondWithText("[]"), isFaulty: isImageQuery},
		"404-for-one-image":  {omitsCount: true, maxResults: 200, fault: respondWithStatus(http.StatusNotFound), isFaulty: func(r *http.Request) bool { return r.FormValue("SOPInstanceUID") != "" }},
	}
}

func TestRun_ScriptedArchivesCauseNoWrongResult(t *testing.T) {
	t.Parallel()
	t.Run("directly", func(t *testing.T) { testScriptedArchives(t, "") })
	t.Run("through the plugin", func(t *testing.T) {
		testenv.RequireFullRun(t, testenv.InstalledPrograms)
		plugin := os.Getenv("ORTHANC_OAUTH_PLUGIN")
		if plugin == "" {
			testenv.SkipOnWindows(t, "needs the plugin")
			testenv.SkipOrFail(t, "ORTHANC_OAUTH_PLUGIN names no plugin")
		}
		testScriptedArchives(t, plugin)
	})
}

func testScriptedArchives(t *testing.T, plugin string) {
	t.Parallel()
	const absentImage = 203
	large := proctest.SyntheticStudy(1, 210)
	complete := proctest.SyntheticStudy(2, 2)
	absent := proctest.SyntheticStudy(3, 1)
	archives := failingArchives()
	maps.Copy(archives, workingArchives())
	for _, archive := range archives {
		archive.images = slices.Concat(large[:absentImage], large[absentImage+1:], complete)
	}
	l := startLab(t, plugin, archives, map[string]any{"StableAge": 1, "LimitFindResults": 1, "LimitFindInstances": 1})
	stored := l.store(slices.Concat(large, complete, absent)...)
	largeID := stored[0].ParentStudy
	absentID := stored[len(stored)-1].ParentStudy
	must(t, l.AwaitStable(t.Context(), absentID))

	var all sync.WaitGroup
	defer all.Wait()
	check := func(name string, waitsForOutages bool) {
		all.Go(func() {
			cfg := l.config(name)
			cfg.BySeries = name == "only-with-series"
			if waitsForOutages {
				cfg.OnOutage = func(text string) { t.Errorf("%s: %s", name, text) }
			}
			if strings.HasPrefix(name, "slow-") {
				cfg.Orthanc.Client = withQueryTimeout(time.Second)
			}
			report := Compare(t.Context(), cfg).Report
			encoded, _ := json.Marshal(report)
			states := map[string]State{}
			for _, s := range report.Studies {
				states[s.ID] = s.State
				isTrue := s.State == Unchecked ||
					s.State == Missing && s.ID == absentID ||
					s.State == Incomplete && slices.Equal(s.MissingImageIDs, []string{stored[absentImage].ID})
				if !isTrue {
					t.Errorf("%s: wrong finding %+v", name, s)
				}
			}
			isExact := report.IsConclusive() && report.Listed == 1 && report.Missing == 1 && report.Incomplete == 1
			admitsFailure := !report.IsConclusive() && states[largeID] == Unchecked && report.Listed <= 1
			if _, works := workingArchives()[name]; works && !isExact || !works && !admitsFailure {
				t.Errorf("%s: %s", name, encoded)
			}
			if bytes.Contains(encoded, []byte("Canary")) || bytes.Contains(encoded, []byte("1.2.3.")) {
				t.Errorf("%s: the report has patient data: %s", name, encoded)
			}
		})
	}
	for name := range archives {
		check(name, false)
	}
	for name := range workingArchives() { // None of their habits may look like an outage.
		check(name, true)
	}
}

// withQueryTimeout returns a Client that gives up on queries early. A short Config.Timeout would
// also apply to Orthanc's own responses, which a busy machine can delay.
func withQueryTimeout(timeout time.Duration) orthancrest.Client {
	return clientFunc(func(ctx context.Context, method, url string, body any) (*http.Response, error) {
		if !strings.HasSuffix(url, "/get") {
			return readOnly(ctx, method, url, body)
		}
		var content []byte
		err := orthancrest.API{Client: clientFunc(readOnly), Timeout: timeout}.With(ctx).Call(method, url, body, func(r io.Reader) (err error) {
			content, err = io.ReadAll(r)
			return err
		})
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(content))}, err
	})
}

func TestRun_StopsAfterThreeFailuresInARow(t *testing.T) {
	t.Parallel()
	archive := &scriptedArchive{fault: respondWithStatus(http.StatusNotFound)}
	l := startLab(t, "", map[string]*scriptedArchive{"archive": archive}, map[string]any{"StableAge": 1})
	var last string
	for number := range 20 {
		last = l.store(proctest.SyntheticStudy(number, 1)...)[0].ParentStudy
	}
	must(t, l.AwaitStable(t.Context(), last))
	report := Compare(t.Context(), l.config("archive")).Report
	if report.Error != errFailuresInARow.Error() || report.Unchecked != 20 || report.HasFindings() {
		t.Errorf("the report is %+v", report)
	}
	const searchesForAControl = 3
	if queries := archive.queries.Load(); queries >= maxFailures+concurrentStudies+searchesForAControl {
		t.Errorf("the archive got %d queries", queries)
	}
}

func TestRun_HandlesStudiesThatChangeDuringTheCheck(t *testing.T) {
	t.Parallel()
	l := startLab(t, "", map[string]*scriptedArchive{"empty": {}}, map[string]any{"StableAge": 1})
	growing := proctest.SyntheticStudy(1, 2)
	stored := l.store(growing[0], proctest.SyntheticStudy(2, 1)[0], proctest.SyntheticStudy(3, 1)[0])
	must(t, l.AwaitStable(t.Context(), stored[2].ParentStudy))
	cfg := l.config("empty")
	// The pages skip the first study, as they do after a deletion.
	cfg.Orthanc.Client = clientFunc(func(ctx context.Context, method, url string, body any) (*http.Response, error) {
		return readOnly(ctx, method, strings.Replace(url, "since=0", "since=1", 1), body)
	})
	cfg.Progress = func(activity string, done, _ int) {
		if activity == "Checking studies" && done == 0 {
			l.store(growing[1])
			_, err := l.Do(t.Context(), http.MethodDelete, "/studies/"+stored[1].ParentStudy, "", nil)
			must(t, err)
		}
	}
	if r := Compare(t.Context(), cfg).Report; r.Selected != 3 || r.Unstable != 1 || r.Deleted != 1 || r.Missing != 1 || !r.IsConclusive() {
		t.Errorf("the report is %+v", r)
	}
}

func TestRun_ReportsNoPartialCountOfOlderStudies(t *testing.T) {
	t.Parallel()
	l := startLab(t, "", map[string]*scriptedArchive{"empty": {}}, map[string]any{})
	l.store(proctest.SyntheticStudy(1, 1)[0], proctest.SyntheticStudy(2, 1)[0])
	cfg := l.config("empty")
	cfg.Since = Since{at: time.Now().Add(time.Hour)}
	// The first page has one study, and the request for the second page fails.
	cfg.Orthanc.Client = clientFunc(func(ctx context.Context, method, url string, body any) (*http.Response, error) {
		if strings.Contains(url, "since=1") {
			return nil, io.ErrUnexpectedEOF
		}
		return readOnly(ctx, method, strings.Replace(url, fmt.Sprint("limit=", studyPageSize), "limit=1", 1), body)
	})
	report := Compare(t.Context(), cfg).Report
	var summary strings.Builder
	report.WriteSummary(&summary)
	if !strings.Contains(report.Error, "cannot list Orthanc's studies") || summary.Len() > 0 {
		t.Errorf("the error is %q, and the summary is:\n%s", report.Error, &summary)
	}
}

func TestRun_DoesNotQueryWithAnUnusableUID(t *testing.T) {
	t.Parallel()
	archive := &scriptedArchive{}
	l := startLab(t, "", map[string]*scriptedArchive{"archive": archive}, map[string]any{"StableAge": 1})
	var last string
	for number, uid := range []string{"1.2.*", "1.2,1.3", "1.2/../3", ".."} {
		odd := proctest.SyntheticStudy(number, 1)[0]
		odd.Study = uid
		odd.Raw = odd.Encode(16)
		last = l.store(odd)[0].ParentStudy
	}
	must(t, l.AwaitStable(t.Context(), last))
	if r := Compare(t.Context(), l.config("archive")).Report; len(r.Studies) != 4 || r.Unchecked != 4 || r.Error != "" || archive.queries.Load() > 0 {
		t.Errorf("after %d queries, the report is %+v", archive.queries.Load(), r)
	}
}
