package send

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRun_UsesHalfOfTheWorkersIfThatIsFaster(t *testing.T) {
	var singleTime time.Duration
	for _, c := range []struct{ workers, jobs int }{{0, 1}, {2, 1}, {3, 1}, {4, 2}, {8, 4}} {
		synctest.Test(t, func(t *testing.T) {
			s := &fakeSite{studies: 500, imagesPerStudy: 100, imageSize: 500_000, imageTime: 10 * time.Millisecond, workers: c.workers}
			began := time.Now()
			counts, err := s.run(t)
			took := time.Since(began)
			if c.workers == 0 {
				singleTime = took
			}
			if err != nil || counts[Arrived] != s.studies || s.mostRunning != c.jobs || took > singleTime/time.Duration(c.jobs)*12/10 {
				t.Errorf("%d workers ran %d jobs at once for %v, against %v with one; the error is %v", c.workers, s.mostRunning, took, singleTime, err)
			}
			for _, took := range s.jobTimes {
				if took > jobTime+time.Second {
					t.Fatalf("with %d workers, a job took %v", c.workers, took)
				}
			}
		})
	}
}

func TestRun_SendsOneJobAtATimeOnAFullLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 100, imagesPerStudy: 100, imageSize: 500_000, bytesPerSecond: 5e6, workers: 8}
		if _, err := s.run(t); err != nil || s.parallelJobs > len(s.jobTimes)/8 {
			t.Errorf("%d of %d jobs ran side by side, and the error is %v", s.parallelJobs, len(s.jobTimes), err)
		}
	})
}
