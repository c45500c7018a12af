package resend

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/testkit/testenv"
)

// These tests run the engine with the real package forward.

// dueTime is enough for a study that has just arrived to be sent or listed.
const dueTime = stableAge + 5*time.Second

func withForwarder(t *testing.T, options orthancOptions, test func(*member)) {
	t.Helper()
	options.manual = true
	options.server = &forwardedPacs
	withOrthanc(t, options, test)
}

// receiveInOutage stores studies of one image each while the archive is down.
func (m *member) receiveInOutage(count int) (images []string) {
	m.setDown(true)
	images = numbered("s%02d.1", count)
	m.receive(images...)
	m.wait(dueTime)
	return images
}

func (m *member) waitingStudies() (studies []string, untried int) {
	for _, entry := range m.engine.List(m.Context()) {
		if entry.State == StateWaiting {
			studies = append(studies, entry.Study)
		}
		if entry.IsQueued && entry.Attempts == 0 {
			untried++
		}
	}
	return studies, untried
}

// arrivals returns the stored images in the order of their arrival.
func (s *site) arrivals() (images []string) {
	s.changeArchive(func(a *fakeArchive) {
		for _, arrival := range a.stored {
			images = append(images, strings.TrimPrefix(arrival, pacsURL+" "))
		}
	})
	return images
}

func TestOutage_ListsEachDueStudyWithoutAnAttempt(t *testing.T) {
	testenv.SkipIfShort(t)
	withForwarder(t, orthancOptions{}, func(m *member) {
		images := m.receiveInOutage(30)
		studies, untried := m.waitingStudies()
		failures := len(m.reportedFailures())
		if len(studies) != 30 || untried != 28 || m.uploadCount() != 2 || failures > 2 || m.labelCount() != 30 {
			m.Errorf("%d studies, %d untried, %d uploads, %d failures, %d labels", len(studies), untried, m.uploadCount(), failures, m.labelCount())
		}
		if cause := m.engine.List(m.Context())[15].Cause; cause.Text != "the archive is down" {
			m.Errorf("the cause is %q", cause)
		}
		m.wait(time.Hour)
		m = m.restartAfter((*member).kill)
		if queued := m.forwarder.QueuedImages("pacs"); queued != 28 {
			m.Errorf("after many probes and a restart, %d images count as queued", queued)
		}
		if outage := m.engine.Summary().Servers["pacs"].Outage; outage == nil || time.Since(outage.Since) < time.Hour {
			m.Errorf("after a restart, the outage is %+v", outage)
		}
		m.setDown(false)
		m.wantArrivals(schedule.MaxPause+time.Minute, images...)
		m.wantBacklog()
		if m = m.restartAfter((*member).kill); m.engine.Summary().Servers["pacs"].Outage != nil {
			m.Error("the outage has outlived an upload")
		}
	})
}

func TestOutage_IsListedOnceByAllOrthancsOfADatabase(t *testing.T) {
	inSite(t, func(s *site) {
		var fleet []*member
		for _, name := range []string{"one", "two", "three"} {
			fleet = append(fleet, s.start(orthancOptions{manual: true, shared: true, identifier: name, host: name, server: &forwardedPacs}))
		}
		images := fleet[0].receiveInOutage(30)
		s.wait(10 * time.Second)
		for _, m := range fleet {
			if studies, _ := m.waitingStudies(); len(studies) != 30 {
				m.Errorf("%s lists %v", m.orthanc.host, studies)
			}
		}
		if _, err := fleet[1].engine.Drop(s.Context(), Selection{Study: "s15"}); err != nil {
			s.Fatal(err)
		}
		s.setDown(false)
		progress := fleet[2].resendAndWait()
		if progress.Confirmed != 29 || progress.Requested != 29 {
			s.Errorf("the progress is %+v", progress)
		}
		s.wantArrivals(longWait, slices.Delete(images, 15, 16)...)
	})
}

func TestOutage_StopsListingAtTheBound(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.engine.rt.WithLock(func() { m.engine.waitingLimit = 10 })
		images := m.receiveInOutage(30)
		summary := m.engine.Summary().Servers["pacs"]
		if summary.Waiting.Studies != 10 || summary.Unlisted.Studies != 20 || !summary.IsListFull || m.forwarder.QueuedImages("pacs") != 28 {
			m.Errorf("the summary is %+v", summary)
		}
		m = m.restartAfter((*member).stop)
		m.setDown(false)
		m.wantArrivals(longWait, images...)
	})
}

func TestOutage_ReportsAListedStudyThatIsDeleted(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receiveInOutage(3)
		m.delete("s01")
		m.wait(2 * time.Second)
		m.wantBacklog("waiting s00.1", "lost s01.1", "waiting s02.1")
	})
}

func TestQueue_NewestAndOldestTakeTurnsAndNothingIsListed(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receive(numbered("s%02d.1", 100)...)
		m.wait(stableAge + 3*time.Second)
		if arrived := m.arrivals(); len(arrived) < 4 || !slices.Contains(arrived[:4], "s99.1") || !slices.Contains(arrived[:4], "s00.1") {
			m.Errorf("the first arrivals are %v", arrived)
		}
		m.receive("urgent.1")
		m.wait(stableAge + 3*time.Second)
		if !slices.Contains(m.arrivals(), "urgent.1") || len(m.arrivals()) > 50 {
			m.Errorf("these have arrived: %v", m.arrivals())
		}
		m.wantBacklog()
		if m.wait(time.Minute); len(m.arrivals()) != 101 || m.labelCount() > 0 {
			m.Errorf("%d arrivals, %d labels", len(m.arrivals()), m.labelCount())
		}
	})
}

var quietPeriod = flag.Duration("resend.quiet", 0, "how long after the bad studies further good ones are tried")

// The moments are spread over all phases of the pauses, and begin right behind the bad studies.
func TestProbe_AGoodStudyArrivesWithinFiveMinutes(t *testing.T) {
	testenv.SkipIfShort(t)
	moments := []time.Duration{0, 7 * time.Second, 50 * time.Second, 4 * time.Minute, 9 * time.Minute}
	for at := 31 * time.Minute; at <= *quietPeriod; at += 29*time.Minute + 47*time.Second {
		moments = append(moments, at)
	}
	for _, status := range []string{"500", "502", "504"} {
		for _, count := range []int{2, 22} {
			t.Run(fmt.Sprintf("%d studies with status %s", count, status), func(t *testing.T) {
				for _, moment := range moments {
					withForwarder(t, orthancOptions{}, func(m *member) {
						m.failByName()
						m.receive(numbered(status+"-%d.1", count)...)
						m.wait(moment)
						m.receive("good.1")
						m.wantArrivals(stableAge+5*time.Minute, "good.1")
					})
				}
			})
		}
	}
}

func TestProbe_AStreamOfBadStudiesKeepsNoOlderStudyBack(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.failByName()
		images := m.receiveInOutage(5)
		m.setDown(false)
		for _, image := range numbered("502-%d.1", 60) {
			m.receive(image)
			m.wait(10 * time.Second)
		}
		m.wantArrivals(0, images...)
	})
}

func TestProbe_BadStudiesTakeTurnsWithAGoodOneAfterAnOutage(t *testing.T) {
	testenv.SkipIfShort(t)
	outages := []time.Duration{time.Minute, 41 * time.Minute}
	for length := 62 * time.Minute; length <= *quietPeriod; length += 29*time.Minute + 47*time.Second {
		outages = append(outages, length)
	}
	for kind, limit := range map[string]time.Duration{"500": 15 * time.Minute, "502": 15 * time.Minute, "hang": 25 * time.Minute} {
		var longest time.Duration
		for _, outage := range outages {
			for _, ageOfBad := range []time.Duration{0, time.Minute, 9 * time.Minute} {
				withForwarder(t, orthancOptions{}, func(m *member) {
					m.failByName()
					m.receiveInOutage(1)
					m.wait(outage)
					m.receive(kind+"-1.1", kind+"-1.2", kind+"-2.1", kind+"-2.2")
					m.wait(ageOfBad)
					m.setDown(false)
					longest = max(longest, m.awaitArrivals(1, limit))
				})
			}
		}
		t.Logf("behind two studies of the kind %s, the good one waited at most %v", kind, longest)
	}
}

func TestProbe_AStoredImageEndsTheOutage(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.failImagesByName()
		m.receive(numbered("s%02d.unprocessed", 60)...)
		images := m.receiveInOutage(60)
		m.wait(10 * time.Minute)
		m.setDown(false)
		m.wantArrivals(schedule.MaxPause+time.Minute, images...)
	})
}

func TestTimeout_DelaysTheWholeStudyAndIsReported(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.failByName()
		m.receive(numbered("hang-1.%d", 2*MaxOrderSize)...)
		m.wait(dueTime)
		m.receive("good.1")
		if m.wait(dueTime); !m.engine.Summary().Servers["pacs"].SilentSince.IsZero() {
			m.Error("the upload counts as silent within a minute")
		}
		if m.wait(time.Minute); m.engine.Summary().Servers["pacs"].SilentSince.IsZero() {
			m.Error("the silent upload is not reported")
		}
		m.wantArrivals(uploadTimeout-time.Minute, "good.1")
		if m.wait(retryDelay - time.Minute); m.uploadCount() != 2 {
			m.Errorf("%d uploads, want no second attempt within five minutes", m.uploadCount())
		}
		if m.wait(time.Minute); m.uploadCount() != 3 {
			m.Errorf("%d uploads, want a second attempt after five minutes", m.uploadCount())
		}
	})
}

func (p Progress) hasEnded() bool { return p.Remaining+p.JobsBeingRead == 0 && !p.IsReadingQueue }

// resendAndWait does what the command resend --wait does.
func (m *member) resendAndWait() Progress {
	m.Helper()
	if _, err := m.engine.Resend(m.Context(), Selection{}); err != nil {
		m.Fatal(err)
	}
	return m.awaitResend()
}

func (m *member) awaitResend() Progress {
	m.Helper()
	for range 1000 {
		if p := m.engine.Progress(); p.hasEnded() {
			return p
		}
		m.wait(runloop.RoundInterval)
	}
	m.Fatalf("the resend does not end: %+v", m.engine.Progress())
	return Progress{}
}

func TestResend_WaitsForTheQueue(t *testing.T) {
	for name, c := range map[string]struct {
		prepare           func(*member)
		confirmed, failed int
	}{
		"after an outage":  {func(m *member) { m.receiveInOutage(30); m.wait(longWait); m.setDown(false) }, 30, 0},
		"during an outage": {func(m *member) { m.receiveInOutage(30); m.wait(longWait) }, 0, 30},
		"beyond the bound": {func(m *member) {
			m.engine.rt.WithLock(func() { m.engine.waitingLimit = 10 })
			m.receiveInOutage(30)
			m.setDown(false)
		}, 30, 0},
		"behind an import with a bad study": {func(m *member) {
			release := m.hang("")
			time.AfterFunc(dueTime+2*time.Second, release)
			m.failByName()
			m.receive(append(numbered("s%d.1", 29), "502-1.1")...)
			m.wait(dueTime)
			m.receive("later.1")
		}, 29, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				c.prepare(m)
				p := m.resendAndWait()
				if p.Requested != 30 || p.Confirmed != c.confirmed || p.Failed != c.failed || len(m.arrivals()) < c.confirmed {
					m.Errorf("the progress is %+v, and %d images have arrived", p, len(m.arrivals()))
				}
			})
		})
	}
}

func TestResend_DoesNotWaitForAPausedJob(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		release := m.hang("")
		m.receive("a.1")
		m.wait(dueTime)
		j := m.runningJob()
		m.locked(func() { j.paused = true })
		release()
		m.wait(2 * time.Second)
		if p := m.resendAndWait(); p.Failed != 1 || m.engine.Summary().Servers["pacs"].PausedJobs != 1 {
			m.Errorf("the progress is %+v, and the summary %+v", p, m.engine.Summary().Servers["pacs"])
		}
	})
}

func TestTimeout_AHangingFirstUploadDelaysNoOtherWithFourWorkers(t *testing.T) {
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		m.failByName()
		m.receive("hang-1.1")
		m.wait(dueTime)
		m.receive("good.1")
		m.wantArrivals(dueTime, "good.1")
		m.receive("hang-2.1")
		m.wait(dueTime)
		m.receive("waits.1")
		if m.wait(50 * time.Second); m.engine.Summary().Servers["pacs"].SilentSince.IsZero() {
			m.Error("a later upload that hangs too hides the first one")
		}
	})
}

func TestResend_KeepsForwardingsLimitUnlessAStudyIsNamed(t *testing.T) {
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		m.receiveInOutage(30)
		m.setDown(false)
		m.resend(Selection{}, 30)
		m.wait(2 * time.Second)
		m.hang("")
		before := m.submittedJobs()
		m.wait(10 * time.Second)
		if further, running := m.submittedJobs()-before, m.runningJobs(); further > 2 || running != 2 {
			m.Errorf("%d further jobs, of which %d are running", further, running)
		}
		// The studies are equally old, so any of them may have been sent by now.
		idle := slices.DeleteFunc(m.engine.List(m.Context()), func(entry Entry) bool { return entry.Sending })
		before = m.uploadCount()
		m.resend(Selection{Study: idle[len(idle)/2].Study}, 1)
		if m.wait(time.Second); m.uploadCount() != before+1 {
			m.Error("the named study waits for the others")
		}
	})
}

func TestResend_SendsANamedStudyBeforeOtherRequests(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true, workers: 1}, func(m *member) {
		const last = "newest" // A request sends the oldest studies first.
		m.fail(numbered("s%02d", 59)...)
		m.fail(last)
		m.resend(Selection{}, 60)
		m.resend(Selection{Study: last}, 1)
		if m.wait(2 * time.Second); !slices.Contains(m.arrivals(), last+".1") {
			m.Errorf("%s is not among %v", last, m.arrivals())
		}
		if m.wait(time.Minute); m.engine.Progress().Requested != 60 || m.engine.Progress().Confirmed != 60 {
			m.Errorf("the progress is %+v", m.engine.Progress())
		}
	})
}

func TestActions_SayThatAStudyIsOnlyQueued(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.hang("")
		m.receive("first.1", "due.1", "last.1")
		m.wait(dueTime)
		m.receive("arriving.1")
		m.wait(time.Second)
		for study, isQueued := range map[string]bool{"due": true, "arriving": true, "unknown": false} {
			_, resendErr := m.engine.Resend(m.Context(), Selection{Study: study})
			_, dropErr := m.engine.Drop(m.Context(), Selection{Study: study})
			if !errors.Is(resendErr, ErrNoMatch) || errors.Is(resendErr, ErrOnlyQueued) != isQueued || errors.Is(dropErr, ErrOnlyQueued) != isQueued {
				m.Errorf("study %s: %v, and %v", study, resendErr, dropErr)
			}
		}
	})
}

func TestDrop_RemovesAQueuedStudyOnlyByName(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receiveInOutage(5)
		if selected, _ := m.engine.Drop(m.Context(), Selection{Server: "pacs"}); selected.Studies != 0 || selected.LeftQueued != 5 {
			m.Errorf("by server: %+v", selected)
		}
		if selected, _ := m.engine.Drop(m.Context(), Selection{Study: "s02"}); selected.Studies != 1 {
			m.Errorf("by name: %+v", selected)
		}
		m.configure(Server{Name: "pacs", URL: pacsURL})
		if selected, _ := m.engine.Drop(m.Context(), Selection{Server: "pacs"}); selected.Studies != 4 {
			m.Errorf("without Forward: %+v", selected)
		}
		m.setDown(false)
		m.restartAfter((*member).kill).wantArrivals(longWait)
	})
}

func TestCancel_HoldsTheImagesOfAResendJobWithForward(t *testing.T) {
	for name, cancel := range map[string]func(*member, *fakeJob){"HTTP": (*member).cancelOverHTTP, "script": (*member).cancelByScript} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				m.receiveInOutage(1)
				release := m.hang("")
				m.wait(time.Minute)
				cancel(m, m.runningJob())
				release()
				m.wait(10 * time.Second)
				m.wantBacklog("cancelled s00.1")
			})
		})
	}
}

func TestTrend_TellsAQueueThatShrinksFromOneThatDoesNot(t *testing.T) {
	testenv.SkipIfShort(t)
	for perSecond, want := range map[int]bool{1: false, 3: true} {
		withForwarder(t, orthancOptions{}, func(m *member) {
			m.receive(numbered("old%d.1", 500)...)
			for second := range 350 {
				m.receive(numbered(fmt.Sprintf("new%d-%%d.1", second), perSecond)...)
				m.wait(time.Second)
			}
			if got := m.engine.Summary().Servers["pacs"]; got.IsNotShrinking != want || got.Unlisted.Studies == 0 {
				m.Errorf("with %d studies a second, the summary is %+v", perSecond, got)
			}
		})
	}
}

// An Orthanc learns of the others' attempts only when it is about to send a study.
func TestResend_SendsAStudyThatAnotherOrthancHasTried(t *testing.T) {
	for isDown, arrivals := range map[bool]int{false: 30, true: 0} {
		inSite(t, func(s *site) {
			fleet := s.startFleet(orthancOptions{manual: true, server: &forwardedPacs}, false)
			fleet[0].receiveInOutage(30)
			s.wait(time.Minute)
			if p := fleet[0].resendAndWait(); p.Failed != 30 {
				s.Fatalf("the first Orthanc's progress is %+v", p)
			}
			s.setDown(isDown)
			p := fleet[2].resendAndWait()
			if p.Requested != 30 || p.Confirmed != arrivals || p.Failed != 30-arrivals || len(s.arrivals()) != arrivals {
				s.Errorf("the archive is down: %v; the progress is %+v, and %d images have arrived", isDown, p, len(s.arrivals()))
			}
		})
	}
}
