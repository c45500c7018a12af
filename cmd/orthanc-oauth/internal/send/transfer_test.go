package send

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRun_DeliversEveryValidImageOnce(t *testing.T) {
	isOneImage := func(image string) bool { return image == "7/1" }
	isTwoStudies := func(image string) bool { return studyOf(image) == "1" || studyOf(image) == "2" }
	for name, c := range map[string]struct {
		site    *fakeSite
		failed  int
		maxJobs int
	}{
		"small studies":                {&fakeSite{studies: 3000, imagesPerStudy: 3}, 0, 13},
		"large studies":                {&fakeSite{studies: 4, imagesPerStudy: 2500, imageSize: 500_000}, 0, 14},
		"an archive that lists late":   {&fakeSite{studies: 300, imagesPerStudy: 3, lag: 25 * time.Second}, 0, 5},
		"a slow archive":               {&fakeSite{studies: 300, imagesPerStudy: 3, latency: 8 * time.Second}, 0, 14},
		"a limit on size":              {&fakeSite{studies: 300, imagesPerStudy: 3, maxImages: 50}, 0, 45},
		"no history of jobs":           {&fakeSite{studies: 300, imagesPerStudy: 3, hasNoHistory: true}, 0, 5},
		"no history, and a late list":  {&fakeSite{studies: 300, imagesPerStudy: 3, hasNoHistory: true, lag: 5 * time.Second}, 0, 5},
		"an invalid image":             {&fakeSite{studies: 300, imagesPerStudy: 3, isInvalid: isOneImage}, 1, 10},
		"a late archive rejects one":   {&fakeSite{studies: 300, imagesPerStudy: 3, isInvalid: isOneImage, lag: 10 * time.Second}, 1, 10},
		"a strict archive rejects one": {&fakeSite{studies: 300, imagesPerStudy: 3, isInvalid: isOneImage, isStrict: true}, 1, 30},
		"two invalid studies":          {&fakeSite{studies: 30, imagesPerStudy: 4, isInvalid: isTwoStudies, isStrict: true}, 2, 80},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				counts, err := c.site.run(t)
				if err != nil || counts[Failed] != c.failed || counts[Arrived] != c.site.studies-c.failed || len(c.site.failures) != c.failed {
					t.Errorf("the states are %v, the failures %q, and the error is %v", counts, c.site.failures, err)
				}
				if jobs := len(c.site.jobTimes); jobs > c.maxJobs || c.site.largestJob > maxJobImages {
					t.Errorf("%d jobs had up to %d images, want at most %d jobs", jobs, c.site.largestJob, c.maxJobs)
				}
			})
		})
	}
}

func TestRun_SendsTheOtherStudiesBeforeLargeInvalidOnesEndIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 20, imagesPerStudy: 100, isStrict: true}
		s.isInvalid = func(image string) bool { return studyOf(image) == "1" || studyOf(image) == "2" }
		if counts, err := s.run(t); !errors.Is(err, errNothingAccepted) || counts[Arrived] != 18 || counts[Failed] != 2 {
			t.Errorf("the states are %v, and the error is %v", counts, err)
		}
	})
}

func TestRun_KeepsJobsShortOnASlowLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 5, imagesPerStudy: 200, imageSize: 500_000, bytesPerSecond: 1_250_000}
		if counts, err := s.run(t); err != nil || counts[Arrived] != s.studies {
			t.Errorf("the states are %v, and the error is %v", counts, err)
		}
		if longest := slices.Max(s.jobTimes); longest > jobTime+time.Second || longest < jobTime-time.Second {
			t.Errorf("the longest job took %v", longest)
		}
	})
}

func TestRun_StopsIfTheArchiveAcceptsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 1000, imagesPerStudy: 3, isInvalid: func(string) bool { return true }}
		counts, err := s.run(t)
		if !errors.Is(err, errNothingAccepted) || IsInconclusive(err) || len(s.jobTimes) != maxFailuresInARow || counts[Left] != 990 {
			t.Errorf("after %d jobs, the states are %v, and the error is %v", len(s.jobTimes), counts, err)
		}
	})
}

func TestRun_BelievesOnlyTheListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 5, imagesPerStudy: 3, forgets: true}
		counts, err := s.run(t)
		if err != nil || counts[Failed] != s.studies || slices.Max(slices.Collect(maps.Values(s.tried))) != 1 || !strings.Contains(s.failures[0], "--wait") {
			t.Errorf("the states are %v, the failures %q, and the error is %v", counts, s.failures, err)
		}

		s = &fakeSite{studies: 10_000, imagesPerStudy: 3, imageSize: 500_000, bytesPerSecond: 10e6, forgets: true}
		if counts, err = s.run(t); err == nil || IsInconclusive(err) || counts[Arrived] > 0 || len(s.untriedStudies()) < 9000 {
			t.Errorf("%d studies were not tried; the states are %v, and the error is %v", len(s.untriedStudies()), counts, err)
		}
	})
}

func TestRun_LeavesOutWhatIsWithheldOrDeliveredDuringTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 40, imagesPerStudy: 2, imageSize: 5_000_000, bytesPerSecond: 1e6}
		transfer := s.plan(t)
		held := transfer.queue[1].ID // It is in the very next job.
		dropped := transfer.queue[2].ID
		delivered := transfer.queue[30].ID
		s.afterJob = func(jobs int) error {
			switch jobs {
			case 2:
				s.held[held] = true
				s.dropped[dropped] = true
			case 3:
				s.listedAt[delivered+"/0"] = time.Now()
				s.listedAt[delivered+"/1"] = time.Now()
			}
			return nil
		}
		counts, err := s.finish(t.Context(), t, transfer)
		if err != nil || counts[Held] != 1 || counts[Dropped] != 1 || counts[Arrived] != 38 {
			t.Errorf("the states are %v, and the error is %v", counts, err)
		}
		if untried := s.untriedStudies(); len(untried) != 3 || !slices.Contains(untried, held) || !slices.Contains(untried, dropped) {
			t.Errorf("the studies %q were not sent, want %q", untried, []string{held, dropped, delivered})
		}
	})
}

func TestRun_SubmitsNoFurtherJobAfterAReasonToStop(t *testing.T) {
	errChanged := errors.New("the Url has changed")
	for _, want := range []error{errCancelled, errChanged, context.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			s := &fakeSite{studies: 1000, imagesPerStudy: 1}
			s.afterJob = func(jobs int) error {
				switch {
				case jobs < 2:
				case errors.Is(want, errChanged):
					s.serverErr = want
				case errors.Is(want, context.Canceled):
					interrupt()
				default:
					return want
				}
				return nil
			}
			counts, err := s.finish(ctx, t, s.plan(t))
			if !errors.Is(err, want) || len(s.jobTimes) != 2 {
				t.Errorf("after %d jobs, the error is %v, want %v", len(s.jobTimes), err, want)
			}
			if errors.Is(want, context.Canceled) && counts[Arrived] != len(s.stored) {
				t.Errorf("%d studies were stored before the interruption, but the states are %v", len(s.stored), counts)
			}
		})
	}
}
