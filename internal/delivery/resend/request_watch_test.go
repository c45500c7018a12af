package resend

import (
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/testenv"
)

// unsentMiddleStudy returns a study of receiveInOutage(40) whose turn is far off, because the queue is sent from
// both ends. No fixed study would do: any of them can be the newest when the first jobs start, and is then sent early.
func (s *site) unsentMiddleStudy() string {
	if slices.Contains(s.arrivals(), "s20.1") {
		return "s21"
	}
	return "s20"
}

func TestResend_DoesNotConfirmAStudyThatAnotherOrthancHasDeleted(t *testing.T) {
	inSite(t, func(s *site) {
		deleter := s.startSharing("one")
		deleter.receiveInOutage(40)
		waiter := s.startSharing("two")
		s.wait(10 * time.Second)
		s.setDown(false)
		time.AfterFunc(3*time.Second, func() { deleter.delete(s.unsentMiddleStudy()) })
		if p := waiter.resendAndWait(); p.Confirmed != 39 || p.Failed != 1 || len(s.arrivals()) != 39 {
			s.Errorf("the progress is %+v, and %d images have arrived", p, len(s.arrivals()))
		}
	})
}

func TestResend_LooksUpTheQueuedImagesThatOtherOrthancsHaveTaken(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{manual: true, server: &forwardedPacs}, false)
		s.failImagesByName()
		release := s.hang("")
		fleet[0].receive(append(numbered("s%02d.1", 30), numbered("s%02d.refused", 30)...)...)
		s.wait(dueTime)
		time.AfterFunc(3*time.Second, release)
		if p := fleet[0].resendAndWait(); p.Confirmed != 30 || p.Failed != 30 || fleet[0].submittedJobs() > 20 {
			s.Errorf("the progress is %+v, after %d jobs of this Orthanc", p, fleet[0].submittedJobs())
		}
	})
}

func TestResend_StopsWaitingForAnArchiveThatHangs(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, options := range map[string]orthancOptions{"with Forward": {server: &forwardedPacs}, "without it": {manual: true}} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, options, func(m *member) {
				m.failByName()
				if images := numbered("hang-%d.1", 20); options.server == nil {
					m.fail(images...)
				} else {
					m.receive(images...)
					m.wait(15 * time.Minute)
				}
				for range 2 { // The second request finds some studies still on their way.
					_, _ = m.engine.Resend(m.Context(), Selection{})
					m.wait(4*uploadTimeout + time.Minute)
					if p := m.engine.Progress(); p.Failed != 20 || !p.hasEnded() || p.Error != errorArchiveHangs {
						m.Errorf("the progress is %+v", p)
					}
				}
			})
		})
	}
}

func TestResend_IncludesAStudyThatAnotherOrthancHasJustListedInALargeDatabase(t *testing.T) {
	inLargeFleet(t, func(s *site, fleet []*member) {
		s.setDown(true)
		fleet[0].submit("pacs", nil, "new")
		s.wait(600 * time.Millisecond)
		s.setDown(false)
		if p := fleet[1].resendAndWait(); p.Confirmed != 2 {
			s.Errorf("the progress is %+v", p)
		}
		s.wantArrivals(0, "old.1", "new.1")
		s.wantSearch(false)
	})
}

func TestResend_CountsADroppedStudyAsFailed(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receiveInOutage(40)
		m.setDown(false)
		time.AfterFunc(3*time.Second, func() { _, _ = m.engine.Drop(m.Context(), Selection{Study: m.unsentMiddleStudy()}) })
		if p := m.resendAndWait(); p.Confirmed != 39 || p.Failed != 1 {
			m.Errorf("the progress is %+v", p)
		}
	})
}

// The waiting Orthanc is busy, so the other one deals with the study. Only a lookup can show the result,
// because a large database leaves minutes between two refreshes.
func TestResend_ConfirmsOnlyTheQueuedImagesThatAnotherOrthancHasDelivered(t *testing.T) {
	for name, c := range map[string]struct {
		decide    func(other *member)
		confirmed int
	}{
		"it delivers them":     {func(*member) {}, 2},
		"it deletes one":       {func(other *member) { other.delete("a.1") }, 1},
		"it deletes the study": {func(other *member) { other.delete("a") }, 0},
		"it holds them":        {func(other *member) { other.cancelOverHTTP(other.openJobsOf("a")[0]) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				waiter, other := s.startSharing("one"), s.startSharing("two")
				endBusyUpload := waiter.keepBusy()
				freeWorkers := other.occupyWorkers(2)
				other.receive("a.1", "a.2")
				s.wait(dueTime)
				_, _ = waiter.engine.Resend(s.Context(), Selection{})
				waiter.postponeRefresh()
				c.decide(other)
				freeWorkers()
				s.wait(time.Minute)
				endBusyUpload()
				p := waiter.awaitResend()
				if arrived := len(s.arrivals()); p.Requested != 3 || p.Confirmed != arrived || arrived != 1+c.confirmed {
					s.Errorf("the progress is %+v, and %v have arrived", p, s.arrivals())
				}
			})
		})
	}
}

// The database keeps the queued images, but loses the forwarder's position, which then orders them again.
func TestResend_ConfirmsNothingBecauseOfAFailover(t *testing.T) {
	for kind, confirmed := range map[string]int{"502": 1, "good": 21} {
		withForwarder(t, orthancOptions{shared: true, identifier: "one"}, func(m *member) {
			m.failByName()
			release := m.hang("slow")
			m.receive("slow.1")
			m.wait(dueTime)
			m.receive(numbered(kind+"-%02d.1", 20)...)
			failOver := m.snapshot()
			m.wait(dueTime)
			_, _ = m.engine.Resend(m.Context(), Selection{})
			failOver()
			time.AfterFunc(10*time.Second, release)
			if p := m.awaitResend(); p.Requested != 21 || p.Confirmed != confirmed || len(m.arrivals()) != confirmed {
				m.Errorf("%s: the progress is %+v, and %d images have arrived", kind, p, len(m.arrivals()))
			}
		})
	}
}

func TestResend_FailsIfItCannotReadTheSharedList(t *testing.T) {
	inLargeFleet(t, func(s *site, fleet []*member) {
		waiter := fleet[1]
		_, _ = waiter.engine.Resend(s.Context(), Selection{})
		waiter.postponeRefresh()
		s.wait(openRequestTimeout - time.Minute)
		if p := waiter.awaitResend(); p.Error != errorListUnread {
			s.Errorf("the progress is %+v", p)
		}
	})
}

// On a slow line, the archive reads four studies to their ends, and refuses each image.
func TestResend_KeepsWaitingAfterSlowRefusals(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.respond(func(ids []string) *upload.Result {
			if studyOf(ids[0]) == "good" {
				return nil
			}
			return &upload.Result{Failed: true, Others: upload.OutcomeRefused, Cause: cause.Text("refused")}
		})
		for _, study := range numbered("bad%d", 4) {
			m.send(numbered(study+".ct%d", 40)...)
		}
		m.fail(numbered("good.ct%d", 100)...)
		m.setLine(fakeLine{speed: tenMbit})
		if p := m.resendAndWait(); p.Confirmed != 100 || p.Failed != 160 || p.Error != "" {
			m.Errorf("the progress is %+v", p)
		}
	})
}

func TestResend_StopsWaitingIfUploadsAreCutOff(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail(numbered("s%d.huge", 8)...)
		m.setLine(fakeLine{speed: tenMbit, timeLimit: 30 * time.Second, status: 502})
		if p := m.resendAndWait(); p.Failed != 8 || p.Error != errorArchiveHangs {
			m.Errorf("the progress is %+v", p)
		}
	})
}
