package resend

import (
	"testing"
	"time"
)

func TestResend_DoesNotConfirmAStudyThatAnotherOrthancHasDeleted(t *testing.T) {
	inSite(t, func(s *site) {
		start := func(name string) *member {
			return s.start(orthancOptions{manual: true, shared: true, identifier: name, host: name, server: &forwardedPacs})
		}
		deleter := start("one")
		deleter.receiveInOutage(40)
		waiter := start("two")
		s.wait(10 * time.Second)
		s.setDown(false)
		time.AfterFunc(3*time.Second, func() { deleter.delete("s20") })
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
		time.AfterFunc(3*time.Second, func() { _, _ = m.engine.Drop(m.Context(), Selection{Study: "s20"}) })
		if p := m.resendAndWait(); p.Confirmed != 39 || p.Failed != 1 {
			m.Errorf("the progress is %+v", p)
		}
	})
}
