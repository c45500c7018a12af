package resend

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/testenv"
)

var allLines = flag.Bool("resend.all-lines", false, "send twenty further CT studies over each kind of line")

// limitedLines are lines of 10 Mbit/s over which a job of 250 CT images does not always pass.
func limitedLines() map[string]fakeLine {
	lines := map[string]fakeLine{
		"resets every 180s":        {speed: tenMbit, resetInterval: 3 * time.Minute},
		"tokens last 60s":          {speed: tenMbit, tokenLife: time.Minute},
		"100 MB, status 413":       {speed: tenMbit, sizeLimit: 100e6, status: 413},
		"100 MB, status 0":         {speed: tenMbit, sizeLimit: 100e6},
		"10 MB, status 413":        {speed: tenMbit, sizeLimit: 10e6, status: 413},
		"slow archive, status 504": {speed: 100 * tenMbit, timeLimit: time.Minute, imageTime: 300 * time.Millisecond, status: 504},
	}
	for _, limit := range []time.Duration{time.Minute, 30 * time.Second} {
		for _, status := range []int{400, 500, 502, 504} {
			lines[fmt.Sprintf("%v, status %d", limit, status)] = fakeLine{speed: tenMbit, timeLimit: limit, status: status}
		}
	}
	return lines
}

func (m *member) receiveCT(study string, images int) []string {
	ids := numbered(study+".ct%03d", images)
	m.receive(ids...)
	return ids
}

// awaitArrivals waits until so many images have arrived since the last check, and returns how long that took.
func (m *member) awaitArrivals(count int, within time.Duration) time.Duration {
	m.Helper()
	startedAt := time.Now()
	var arrived []string
	for len(arrived) < count && time.Since(startedAt) < within {
		m.wait(5 * time.Second)
		arrived = append(arrived, m.takeStored()...)
	}
	if distinct := slices.Compact(slices.Sorted(slices.Values(arrived))); len(distinct) != count || len(arrived) != count {
		m.Fatalf("within %v, %d of %d images have arrived, and %d twice; the jobs had these sizes: %v",
			within, len(distinct), count, len(arrived)-len(distinct), m.takeTraffic().jobSizes)
	}
	return time.Since(startedAt)
}

func TestJobSize_ACTStudyArrivesOverALimitedLine(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, line := range limitedLines() {
		for _, workers := range []int{2, 4} {
			t.Run(fmt.Sprintf("%s, %d workers", name, workers), func(t *testing.T) {
				withForwarder(t, orthancOptions{workers: workers}, func(m *member) {
					m.setLine(line)
					m.receiveCT("first", 300)
					took := m.awaitArrivals(300, 20*time.Minute)
					sent := m.takeTraffic()
					m.Logf("%.2f bytes were sent for each one delivered; it took %v, with jobs of %v", float64(sent.bytes)/(300*ctImageSize), took, sent.jobSizes)
					m.wait(time.Second)
					m.wantBacklog()
				})
			})
		}
	}
}

func TestJobSize_FurtherStudiesWasteLittle(t *testing.T) {
	testenv.SkipIfShort(t)
	const studies, images = 20, 300
	for name, line := range limitedLines() {
		for _, workers := range []int{2, 4} {
			for _, interval := range []time.Duration{0, 5 * time.Minute} {
				if isSample := name == "30s, status 504" && workers == 4 && interval == 0; !isSample && !*allLines {
					continue
				}
				t.Run(fmt.Sprintf("%s, %d workers, every %v", name, workers, interval), func(t *testing.T) {
					withForwarder(t, orthancOptions{workers: workers}, func(m *member) {
						m.setLine(line)
						m.receiveCT("first", images)
						m.awaitArrivals(images, 20*time.Minute)
						m.takeTraffic()
						for _, study := range numbered("s%02d", studies) {
							m.receiveCT(study, images)
							m.wait(interval)
						}
						took := m.awaitArrivals(studies*images, 2*time.Hour)
						sent := m.takeTraffic()
						ratio := float64(sent.bytes) / (studies * images * ctImageSize)
						if m.Logf("%.2f bytes were sent for each one delivered; the last arrived after %v", ratio, took); ratio > 1.3 {
							m.Errorf("the jobs had these sizes: %.400s", fmt.Sprint(sent.jobSizes))
						}
					})
				})
			}
		}
	}
}

// wantJobs sends a new study, and checks the numbers of images in its jobs.
func (m *member) wantJobs(study string, images int, want ...int) {
	m.Helper()
	m.takeTraffic()
	m.receiveCT(study, images)
	m.awaitArrivals(images, 20*time.Minute)
	if got := m.takeTraffic().jobSizes; !slices.Equal(got, want) {
		m.Errorf("the jobs of study %s have %v images, want %v", study, got, want)
	}
}

// learnSize has two studies fail, after which a job has at most 20 CT images.
func (m *member) learnSize() {
	m.Helper()
	m.setLine(fakeLine{speed: tenMbit, timeLimit: 24 * time.Second, status: 502})
	m.wantJobs("first", 80, 80, 20, 20, 20, 20)
	m.wantJobs("second", 80, 80, 20, 20, 20, 20)
	m.setLine(fakeLine{speed: tenMbit})
}

func TestJobSize_LaterStudiesBeginSmallerAndAreNotListed(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.learnSize()
		images := m.receiveCT("third", 50)
		m.wantArrivals(dueTime+5*time.Second, images[:20]...)
		m.wantBacklog()
		m = m.restartAfter((*member).kill)
		m.wantArrivals(time.Minute, images[20:]...)
	})
}

func TestJobSize_AnOutageTeachesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		line      fakeLine
		isReduced bool
	}{
		"502 on a fast line": {fakeLine{outageStatus: 502}, false},
		"502 on a slow line": {fakeLine{outageStatus: 502, speed: tenMbit}, true},
		"503 on a slow line": {fakeLine{outageStatus: 503, speed: tenMbit}, false},
		"429 on a slow line": {fakeLine{outageStatus: 429, speed: tenMbit}, false},
		"401 on a slow line": {fakeLine{outageStatus: 401, speed: tenMbit}, false},
	} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				m.setLine(c.line)
				for _, study := range numbered("s%d", 3) {
					m.receiveCT(study, 40)
				}
				m.wait(5 * time.Minute)
				m.setLine(fakeLine{})
				m.awaitArrivals(120, 15*time.Minute)
				if sizes := m.takeTraffic().jobSizes; slices.Min(sizes) < 40 != c.isReduced {
					m.Errorf("the jobs had these sizes: %v", sizes)
				}
				m.wantJobs("later", 100, 100)
			})
		})
	}
}

// The gateway responds after it has waited in vain for the archive, which looks like a time limit.
func TestJobSize_JobsGrowAgainAfterAnOutage(t *testing.T) {
	testenv.SkipIfShort(t)
	const images, maxJobs = 600, 80
	for _, status := range []int{502, 504} {
		t.Run(fmt.Sprint("status ", status), func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				m.setLine(fakeLine{imageTime: 11 * time.Second, timeLimit: 11 * time.Second, status: status})
				m.receiveCT("a", images)
				m.wait(time.Hour)
				if sizes := m.takeTraffic().jobSizes; slices.Min(sizes) != 1 {
					m.Fatalf("the jobs have not shrunk to one image: %v", sizes)
				}
				m.setLine(fakeLine{})
				m.awaitArrivals(images, time.Hour)
				jobs := len(m.takeTraffic().jobSizes)
				if m.Logf("the study has needed %d jobs", jobs); jobs > maxJobs {
					m.Errorf("want at most %d jobs", maxJobs)
				}
			})
		})
	}
}

func TestJobSize_AFileThatCannotPassKeepsNoOtherBack(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.setLine(fakeLine{speed: tenMbit, timeLimit: time.Minute, status: 502})
		m.receive("a.huge")
		m.wantArrivals(10*time.Minute, m.receiveCT("a", 20)...)
		m.wantBacklog("waiting a.huge")
		m.delete("a") // Its next attempt would count among the following jobs.
		m.wantJobs("later", 100, 100)
	})
}

func TestJobSize_SmallImagesGoBeforeFilesThatCannotPass(t *testing.T) {
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		m.setLine(fakeLine{speed: tenMbit, timeLimit: time.Minute, status: 504})
		m.receive("a.video1", "a.video2")
		m.wantArrivals(3*time.Minute, m.receiveCT("a", 50)...)
	})
}

func TestJobSize_ASmallImageThatAlwaysFailsKeepsNoLargerOneBack(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.setLine(fakeLine{speed: tenMbit})
		m.respond(func(ids []string) *upload.Result {
			if slices.Contains(ids, "a.bad") {
				return new(resultOfStatus(502))
			}
			return nil
		})
		m.receive("a.bad", "a.mg1", "a.mg2")
		m.wantArrivals(time.Hour, "a.mg1", "a.mg2")
	})
}

// A mammogram needs 40 s alone, and the other studies use 70% of the line.
func TestJobSize_AFileThatPassesOnlyAloneGetsTheLine(t *testing.T) {
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		m.setLine(fakeLine{speed: 750_000, timeLimit: time.Minute, status: 504})
		m.receive("a.mg1", "a.mg2")
		for _, study := range numbered("s%d", 20) {
			m.receive(study+".mr1", study+".mr2")
			m.wait(15 * time.Second)
		}
		if arrived := m.arrivals(); !slices.Contains(arrived, "a.mg1") || !slices.Contains(arrived, "a.mg2") {
			m.Errorf("only these images have arrived: %v", arrived)
		}
	})
}

func TestJobSize_ARetryThatNeedsTheLineDelaysNewStudiesForAMinuteAtMost(t *testing.T) {
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		m.setLine(fakeLine{speed: tenMbit, timeLimit: 5 * time.Minute, status: 504})
		m.receive("a.huge")
		for _, image := range numbered("s%d.1", 15) {
			m.receive(image)
			m.wantArrivals(dueTime+schedule.SlowJobAge+5*time.Second, image)
		}
	})
}

func TestJobSize_TheBytesThatGotThroughDecideTheNextSize(t *testing.T) {
	testenv.SkipIfShort(t)
	const studies, images = 6, 300
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		m.setLine(fakeLine{speed: tenMbit * 4 / 10, timeLimit: time.Minute, status: 499})
		for _, study := range numbered("s%d", studies) {
			m.receiveCT(study, images)
		}
		took := m.awaitArrivals(studies*images, 2*time.Hour)
		sent := m.takeTraffic()
		ratio := float64(sent.bytes) / (studies * images * ctImageSize)
		if m.Logf("%.2f bytes were sent for each one delivered; the last arrived after %v", ratio, took); ratio > 1.3 {
			m.Errorf("the jobs had these sizes: %.400s", fmt.Sprint(sent.jobSizes))
		}
	})
}

func TestJobSize_ACancelHoldsTheRestOfTheStudy(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*member)
		images  int
	}{
		"the parts of an order": {(*member).learnSize, 100},
		"several orders":        {func(m *member) { m.setLine(fakeLine{speed: tenMbit}) }, 3 * MaxOrderSize},
	} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				c.prepare(m)
				m.takeTraffic()
				m.receiveCT("a", c.images)
				m.wait(dueTime)
				m.cancelOverHTTP(m.runningJob())
				m.wait(longWait)
				entries := m.engine.List(m.Context())
				jobs := m.takeTraffic().jobSizes
				if len(jobs) != 1 || len(entries) != 1 || entries[0].Hold != HoldCancelled || len(entries[0].Instances) != c.images-jobs[0] {
					m.Errorf("the jobs had the sizes %v, and the list is %.200v", jobs, fmt.Sprint(entries))
				}
			})
		})
	}
}

func TestJobSize_ImagesWithOneUIDAreNoticedInADividedOrder(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.learnSize()
		known := map[string]bool{}
		m.respond(func(ids []string) *upload.Result {
			result := &upload.Result{Images: map[dicomweb.Image]upload.Outcome{}}
			isDuplicate := map[string]bool{}
			for _, id := range ids {
				isDuplicate[uidOf(id)] = known[uidOf(id)]
				known[uidOf(id)] = true
			}
			for _, id := range ids { // A response names only UIDs.
				result.Images[dicomweb.Image{ID: id}] = upload.OutcomeStored
				if isDuplicate[uidOf(id)] {
					result.Images[dicomweb.Image{ID: id}] = upload.OutcomeDuplicate
				}
			}
			return result
		})
		m.receiveCT("a", 50)
		m.receive("a.ct000-twin")
		m.wait(time.Minute)
		m.wantBacklog("refused a.ct000 a.ct000-twin")
	})
}

// The other Orthanc has the same images in its queue, and must learn that they were delivered.
func TestJobSize_AScriptMayDeleteTheImagesOfEachJob(t *testing.T) {
	inSite(t, func(s *site) {
		sender := s.startSharing("one")
		sender.learnSize()
		other := s.startSharing("two")
		other.keepBusy()
		sender.receiveCT("a", 200)
		for deleted := 0; deleted < 200; {
			stored := s.takeStored()
			s.wait(2 * time.Second)
			for _, image := range stored {
				sender.delete(image)
				deleted++
			}
		}
		s.wait(time.Minute)
		sender.wantBacklog()
		other.wantBacklog()
	})
}

func TestJobSize_ACancelHoldsTheRestAlthoughOrthancEndsBeforeTheJob(t *testing.T) {
	for name, end := range waysToEnd {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				m.learnSize()
				release := m.hang("")
				images := m.receiveCT("a", 60)
				m.wait(dueTime)
				m.cancelOverHTTP(m.runningJob())
				if name == "crash" {
					m.wait(4 * time.Second) // The engine needs that long to see that Orthanc has accepted the cancel.
				}
				end(m)
				release()
				m = m.start(m.orthanc.orthancOptions)
				m.wait(longWait)
				if held := m.listed(Selection{State: StateHeld}); len(held) != 1 || !slices.Contains(held[0].Instances, images[20]) || len(m.arrivals()) > 20 {
					m.Errorf("%d images have arrived, and %d studies are held", len(m.arrivals()), len(held))
				}
			})
		})
	}
}

func TestJobSize_ThePartsOfAStudyDoNotShareTheLine(t *testing.T) {
	line := fakeLine{speed: tenMbit, timeLimit: 12 * time.Second, status: 502}
	withOrthanc(t, orthancOptions{manual: true, workers: 40}, func(m *member) {
		m.setLine(line)
		m.send(numbered("a.ct%d", 40)...)
		m.wait(time.Minute)
		if p := m.resendAndWait(); p.Confirmed != 40 {
			m.Errorf("the progress is %+v", p)
		}
	})
	withForwarder(t, orthancOptions{workers: 40}, func(m *member) {
		m.learnSize()
		m.setLine(line)
		m.wantJobs("third", 60, 20, 20, 20)
	})
}

// Status 400 after a silent wait looks like a refusal, so the images are held when both halves have failed.
func TestJobSize_AResendOfHeldImagesIsSmaller(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.setLine(fakeLine{imageTime: time.Second, timeLimit: 12 * time.Second, status: 400})
		m.receiveCT("a", 40)
		m.wantArrivals(2 * time.Minute)
		if p := m.resendAndWait(); p.Confirmed != 40 {
			m.Errorf("the progress is %+v", p)
		}
	})
}
