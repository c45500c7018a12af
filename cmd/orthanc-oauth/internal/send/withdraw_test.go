package send

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

// blockQueue makes the jobs after the first few wait for a time. It calls onBlock at the start of that time.
func (s *fakeSite) blockQueue(afterJobs int, duration time.Duration, onBlock func()) {
	var hasEnded atomic.Bool
	begin := sync.OnceFunc(func() {
		onBlock()
		time.AfterFunc(duration, func() { hasEnded.Store(true) })
	})
	s.isQueueBlocked = func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.jobTimes) < afterJobs || s.running > 0 {
			return false
		}
		begin()
		return !hasEnded.Load()
	}
}

func TestTransfer_LeavesOutAStudyThatIsWithheldWhileItsJobWaits(t *testing.T) {
	for _, workers := range []int{2, 8} {
		synctest.Test(t, func(t *testing.T) {
			s := &fakeSite{studies: 40, imagesPerStudy: 3, imageSize: 1000, workers: workers, isUnattended: true}
			transfer := s.plan(t)
			var withheld string
			s.blockQueue(1, 3*time.Second, func() {
				withheld = transfer.queue[1].ID
				s.dropped[withheld] = true
			})
			counts, err := s.finish(t.Context(), t, transfer)
			if err != nil || counts[Arrived] != 39 || counts[Dropped] != 1 || len(s.failures) > 0 {
				t.Errorf("the run ends with %v, %v and the failures %q; want 39 studies arrived, and one dropped", err, counts, s.failures)
			}
			if untried := s.untriedStudies(); len(untried) != 1 || untried[0] != withheld {
				t.Errorf("the studies %q were in no upload, want only %s", untried, withheld)
			}
		})
	}
}

func TestTransfer_LimitsTheReadingOfRecords(t *testing.T) {
	const wait = time.Minute
	for name, c := range map[string]struct {
		site        *fakeSite
		afterJobs   int
		least, most int // These count the readings of any one study.
	}{
		"no job waits":            {&fakeSite{studies: 20, imagesPerStudy: 3, latency: 10 * time.Second}, 1000, 0, 0},
		"a fast Orthanc":          {&fakeSite{studies: 20, imagesPerStudy: 3}, 1, 50, 60},
		"a slow Orthanc":          {&fakeSite{studies: 1, imagesPerStudy: 30, recordTime: time.Second}, 1, 5, 6},
		"several jobs, one study": {&fakeSite{studies: 1, imagesPerStudy: 5000, imageTime: 20 * time.Millisecond, workers: 8}, 10, 50, 60},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.site.blockQueue(c.afterJobs, wait, func() {})
				if counts, err := c.site.run(t); err != nil || counts[Arrived] != c.site.studies {
					t.Fatalf("the run ends with %v and %v", err, counts)
				}
				readings := 0
				for _, count := range c.site.recordReads {
					readings = max(readings, count)
				}
				if readings < c.least || readings > c.most {
					t.Errorf("a record was read %d times, want %d to %d", readings, c.least, c.most)
				}
			})
		})
	}
}

func TestIsWithdrawn_IsTrueOnlyForAnOwnJobThatNeverRan(t *testing.T) {
	for name, c := range map[string]struct {
		job  orthanc.Job
		want bool
	}{
		"withdrawn":     {orthanc.Job{Priority: firstPriority - 5, State: orthanc.JobFailed, ErrorCode: orthanc.ErrorCodeCancelled}, true},
		"a user's job":  {orthanc.Job{Priority: -2, State: orthanc.JobFailed, ErrorCode: orthanc.ErrorCodeCancelled}, false},
		"it had begun":  {orthanc.Job{Priority: firstPriority, State: orthanc.JobFailed, ErrorCode: orthanc.ErrorCodeCancelled, EffectiveRuntime: 0.1}, false},
		"it has failed": {orthanc.Job{Priority: firstPriority, State: orthanc.JobFailed}, false},
	} {
		if got := IsWithdrawn(c.job); got != c.want {
			t.Errorf("%s: IsWithdrawn is %t", name, got)
		}
	}
}
