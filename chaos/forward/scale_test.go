//go:build chaos

package forward

import (
	"flag"
	"maps"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

var (
	verifyStudiesFlag = flag.Int("forward.verify", 10_000, "number of studies for verify; a first run has a tenth")
	sweepStudiesFlag  = flag.Int("forward.sweep", 100_000, "number of studies at the start of the script")
)

// newStudies returns studies of one image, with the numbers from first to before end.
func newStudies(first, end int) (images []idptest.Instance) {
	for number := first; number < end; number++ {
		images = append(images, proctest.SyntheticStudy(number, 1)...)
	}
	return images
}

func TestScale_VerifyNeedsLittleMemory(t *testing.T) {
	s := newSite(t)
	s.addOrthancArchive()
	m := s.newMember("orthanc", nil)
	m.Start()
	present := 0
	for _, count := range []int{*verifyStudiesFlag / 10, *verifyStudiesFlag} {
		images := newStudies(present, count)
		present = count
		store(t, s.archive, images)
		stored := store(t, m, images)
		must(t, m.AwaitStable(t.Context(), stored[len(stored)-1].ParentStudy))
		result := m.verify()
		t.Logf("%d studies: %v, %d MiB", count, result.duration.Round(100*time.Millisecond), result.peakBytes>>20)
		if result.exitCode != 0 || result.Listed != count || result.peakBytes > 100<<20 {
			t.Errorf("verify reports %+v", result)
		}
	}
}

func TestScale_OrthancRespondsDuringTheSweep(t *testing.T) {
	s := newSite(t)
	s.addOrthancArchive()
	m := s.newMember("orthanc", nil)
	m.Start()
	recent := min(1000, *sweepStudiesFlag/10)
	store(t, m, newStudies(recent, *sweepStudiesFlag))
	since := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(since) + 50*time.Millisecond) // Orthanc reads a coarse clock, which lags.
	store(t, m, newStudies(0, recent))
	m.Terminate()

	maps.Copy(m.Config.Settings, s.scriptSettings(since.UTC().Format("20060102T150405")))
	m.Start()
	var longestWait time.Duration
	for deadline := time.Now().Add(10 * time.Minute); !strings.Contains(m.Log(1<<20), "the sweep has finished"); time.Sleep(20 * time.Millisecond) {
		sentAt := time.Now()
		must(t, m.Get(t.Context(), "/system", new(struct{})))
		longestWait = max(longestWait, time.Since(sentAt))
		if sentAt.After(deadline) {
			t.Fatal("the sweep does not finish")
		}
	}
	t.Logf("%d studies, %d of them to send: the longest request took %v", *sweepStudiesFlag, recent, longestWait.Round(time.Millisecond))

	testsite.Await(t, 10*time.Minute, m.CheckIdle)
	var statistics struct{ CountStudies int }
	must(t, s.archive.Get(t.Context(), "/statistics", &statistics))
	if statistics.CountStudies != recent {
		t.Errorf("the archive has %d studies, want the %d that are not older than SINCE", statistics.CountStudies, recent)
	}
}
