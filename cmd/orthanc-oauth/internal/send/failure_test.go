package send

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/outage"
)

// downBetween returns a test for the periods between pairs of times, counted from now.
func downBetween(times ...time.Duration) func() bool {
	began := time.Now()
	return func() (isDown bool) {
		for _, at := range times {
			isDown = isDown != (time.Since(began) >= at)
		}
		return isDown
	}
}

func TestRun_OutlastsOutagesAndSendsEachImageOnce(t *testing.T) {
	for name, site := range map[string]*fakeSite{
		"one job at a time":  {},
		"jobs side by side":  {workers: 8},
		"a late list":        {lag: 10 * time.Second},
		"no history of jobs": {hasNoHistory: true},
		"the plugin resends": {resendsAfter: 15 * time.Second, workers: 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				site.studies = 500
				site.imagesPerStudy = 4
				site.imageTime = time.Second
				site.isUnattended = true
				site.isDown = downBetween(time.Minute, 2*time.Minute, 4*time.Minute, 29*time.Minute, 31*time.Minute, 50*time.Minute)
				if counts, err := site.run(t); err != nil || counts[Arrived] != site.studies || len(site.failures) > 0 {
					t.Errorf("the states are %v, the failures %q, and the error is %v", counts, site.failures, err)
				}
			})
		})
	}
}

func TestRun_DoesNotRepeatWhatThePluginResends(t *testing.T) {
	for name, c := range map[string]struct{ resendsAfter, retryAfter time.Duration }{
		"while the command would retry": {resendsAfter: time.Second},
		"unseen, during a long pause":   {resendsAfter: 3 * time.Minute, retryAfter: 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &fakeSite{studies: 300, imagesPerStudy: 3, isUnattended: true, resendsAfter: c.resendsAfter}
				s.isDown = func() bool {
					if len(s.jobTimes) == 4 {
						s.retryAt = time.Now().Add(c.retryAfter)
					}
					return len(s.jobTimes) == 3 || len(s.jobTimes) == 4
				}
				if counts, err := s.run(t); err != nil || counts[Arrived] != s.studies {
					t.Errorf("the states are %v, and the error is %v", counts, err)
				}
			})
		})
	}
}

func TestRun_WaitsOnlyIfUnattendedAndAfterASuccess(t *testing.T) {
	for name, c := range map[string]struct {
		isUnattended     bool
		downFrom         time.Duration
		minTime, maxTime time.Duration
	}{
		"an endless outage":   {true, 2 * time.Second, outage.MaxWait, outage.MaxWait + time.Minute},
		"down from the start": {true, 0, 0, 10 * time.Second},
		"without a site":      {false, 2 * time.Second, 0, 30 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &fakeSite{studies: 3000, imagesPerStudy: 3, isUnattended: c.isUnattended, isDown: downBetween(c.downFrom)}
			began := time.Now()
			counts, err := s.run(t)
			if took := time.Since(began); err == nil || IsInconclusive(err) || took < c.minTime || took > c.maxTime || c.minTime > 0 && counts[Failed] > 0 {
				t.Errorf("%s: after %v, the states are %v, and the error is %v", name, took, counts, err)
			}
		})
	}
}

func TestRun_SendsNoJobWithinARetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 300, imagesPerStudy: 3, isUnattended: true}
		refused := 0
		s.isDown = func() bool {
			if len(s.jobTimes) == 2 {
				s.retryAt = time.Now().Add(10 * time.Minute)
			}
			if time.Now().Before(s.retryAt) {
				refused++
			}
			return time.Now().Before(s.retryAt)
		}
		if counts, err := s.run(t); err != nil || counts[Arrived] != s.studies || refused != 1 {
			t.Errorf("after %d refusals, the states are %v, and the error is %v", refused, counts, err)
		}
	})
}

func TestRun_DoesNotTakeABadImageOrASizeLimitForAnOutage(t *testing.T) {
	for _, isCauseUnclear := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &fakeSite{studies: 300, imagesPerStudy: 3, isUnattended: true, workers: 4, isStrict: true, maxImages: 100, isCauseUnclear: isCauseUnclear}
			transfer := s.plan(t)
			invalid := transfer.queue[100].ID + "/1"
			s.isInvalid = func(image string) bool { return image == invalid }
			began := time.Now()
			counts, err := s.finish(t.Context(), t, transfer)
			if err != nil || counts[Failed] != 1 || counts[Arrived] != 299 || time.Since(began) > 3*time.Minute {
				t.Errorf("after %v, the states are %v, and the error is %v", time.Since(began), counts, err)
			}
		})
	}
}

func TestRun_DoesNotWaitForImagesThatTheArchiveRejects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 30, imagesPerStudy: 1, isUnattended: true}
		s.isInvalid = func(string) bool { return len(s.jobTimes) > 1 }
		if _, err := s.run(t); !errors.Is(err, errNothingAccepted) {
			t.Errorf("the error is %v", err)
		}
	})
}

func TestRun_GivesUpABadImageThatNoSuccessFollows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 2, imagesPerStudy: 1, isUnattended: true, isCauseUnclear: true}
		transfer := s.plan(t)
		invalid := transfer.queue[1].ID + "/0"
		s.isInvalid = func(image string) bool { return image == invalid }
		began := time.Now()
		counts, err := s.finish(t.Context(), t, transfer)
		if took := time.Since(began); err != nil || counts[Failed] != 1 || counts[Arrived] != 1 || took < time.Minute || took > 5*time.Minute {
			t.Errorf("after %v, the states are %v, and the error is %v", took, counts, err)
		}
	})
}

func TestRun_DoesNotRepeatASingleImageThatTheArchiveListsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 5, imagesPerStudy: 1, imageSize: 1 << 30, isUnattended: true, lag: 20 * time.Second}
		s.losesResponse = func(images int) bool { return images == 1 && len(s.jobTimes) == 3 }
		if counts, err := s.run(t); err != nil || counts[Arrived] != s.studies {
			t.Errorf("the states are %v, and the error is %v", counts, err)
		}
	})
}
