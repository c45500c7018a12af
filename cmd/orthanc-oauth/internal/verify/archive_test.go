package verify

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// changed returns copies of images after change, which an archive can list but Orthanc cannot store.
func changed(images []idptest.Instance, change func(*idptest.Instance)) []idptest.Instance {
	images = slices.Clone(images)
	for i := range images {
		change(&images[i])
	}
	return images
}

// verdict is what a test expects of the report about one archive.
type verdict struct {
	counts     string // listed, missing, incomplete and unchecked
	text       string
	maxQueries int64 // Zero means any number.
}

func TestRun_FindsTheWayThatWorks(t *testing.T) {
	t.Parallel()
	const studies, imagesPerStudy, seriesPerStudy = 8, 3, 2
	var all []idptest.Instance
	for number := range studies {
		all = append(all, proctest.SyntheticStudy(number, imagesPerStudy)...)
	}
	foreign := proctest.SyntheticStudy(99, 1)
	newUIDs := changed(all, func(i *idptest.Instance) { i.SOP += ".9" })
	otherSeries := changed(all, func(i *idptest.Instance) { i.Series += ".9" })
	oneMoved := slices.Concat(otherSeries[:1], all[1:])
	firstSeriesRenamed := changed(all, func(i *idptest.Instance) {
		if strings.HasSuffix(i.Series, ".1") {
			i.SOP += ".9"
		}
	})
	notFound := respondWithStatus(http.StatusNotFound)
	badRequest := respondWithStatus(http.StatusBadRequest) // Orthanc reports a 429 like this.
	afterQueries := func(allowed int64) func(*http.Request) bool {
		var seen atomic.Int64
		return func(*http.Request) bool { return seen.Add(1) > allowed }
	}
	var rejectedOnce atomic.Bool
	cases := map[string]struct {
		archive *scriptedArchive
		want    verdict
	}{
		"complete":                {&scriptedArchive{images: all}, verdict{"8 0 0 0", "", studies + concurrentStudies}},
		"remembers-series":        {&scriptedArchive{images: all, hidesStudyImages: true}, verdict{"8 0 0 0", "", (1+seriesPerStudy)*studies + concurrentStudies}},
		"new-uids":                {&scriptedArchive{images: newUIDs}, verdict{"0 0 0 8", "outdated version", 3 * studies}},
		"new-uids-no-count":       {&scriptedArchive{images: newUIDs, omitsCount: true}, verdict{"0 0 0 8", "new UIDs", 0}},
		"new-uids-in-one-series":  {&scriptedArchive{images: firstSeriesRenamed}, verdict{"0 0 0 8", "new UIDs", 0}},
		"new-uids-unknown-series": {&scriptedArchive{images: firstSeriesRenamed, omitsSeries: true}, verdict{"0 0 0 8", "new UIDs", 0}},
		"new-uids-then-grown":     {&scriptedArchive{images: firstSeriesRenamed[1:]}, verdict{"0 0 0 8", "new UIDs", 0}},
		"renamed-and-missing":     {&scriptedArchive{images: slices.Concat(newUIDs[:1], newUIDs[2:3], all[imagesPerStudy:])}, verdict{"7 0 1 0", "", 0}},
		"new-series-by-series":    {&scriptedArchive{images: otherSeries, needsSeries: true}, verdict{"0 0 0 8", "new UIDs", 0}},
		"only-other-images":       {&scriptedArchive{images: slices.Concat(otherSeries[:1], all[imagesPerStudy:]), hidesStudyImages: true}, verdict{"7 1 0 0", "", 0}},
		"image-in-other-series":   {&scriptedArchive{images: oneMoved}, verdict{"7 0 1 0", "", 0}},
		"series-is-not-reported":  {&scriptedArchive{images: oneMoved, omitsSeries: true}, verdict{"8 0 0 0", "", 0}},
		"404-after-an-outage":     {&scriptedArchive{images: foreign, noMatch: notFound}, verdict{"0 8 0 0", "", 0}},
		"404-from-now-on":         {&scriptedArchive{images: all, fault: notFound, isFaulty: afterQueries(5)}, verdict{"", "cannot be trusted", 0}},
		"rate-limit":              {&scriptedArchive{images: all, fault: badRequest, isFaulty: afterQueries(1)}, verdict{"0 0 0 8", "rate limit", 7}},
		"one-rejection": {&scriptedArchive{images: all, fault: badRequest, isFaulty: func(r *http.Request) bool {
			if strings.Contains(r.URL.Path, "/series/") {
				t.Error("a single rejection has caused queries by series")
			}
			return isImageQuery(r) && !rejectedOnce.Swap(true)
		}}, verdict{"", "", 2*studies + 2}},
		"xml": {&scriptedArchive{fault: respondWithText("--b\r\nContent-Type: application/dicom+xml\r\n\r\n<NativeDicomModel/>\r\n--b--")}, verdict{"0 0 0 8", "XML", 0}},
	}
	archives := map[string]*scriptedArchive{}
	for name, c := range cases {
		archives[name] = c.archive
	}
	l := startLab(t, "", archives, map[string]any{"StableAge": 1})
	for _, stored := range l.store(all...) {
		must(t, l.AwaitStable(t.Context(), stored.ParentStudy))
	}
	var running sync.WaitGroup
	defer running.Wait()
	for name, c := range cases {
		running.Go(func() {
			r := Compare(t.Context(), l.config(name)).Report
			counts := fmt.Sprint(r.Listed, r.Missing, r.Incomplete, r.Unchecked)
			// Without counts, the result depends on the order of the queries, but nothing is missing.
			hasCounts := counts == c.want.counts || c.want.counts == "" && !r.HasFindings()
			if !hasCounts || !strings.Contains(strings.Join(r.distinctErrors(), " "), c.want.text) {
				t.Errorf("%s: want %+v, got %+v", name, c.want, r)
			}
			if strings.HasPrefix(name, "new-") && r.Error != "" {
				t.Errorf("%s: the comparison has %s", name, r.Error)
			}
			if queries := c.archive.queries.Load(); c.want.maxQueries > 0 && queries > c.want.maxQueries {
				t.Errorf("%s: %d queries, want at most %d", name, queries, c.want.maxQueries)
			}
		})
	}
}
