package resend

import (
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
)

// loseStudy has a member fail to send a study and delete it. The database keeps another study.
func (m *member) loseStudy(study string) {
	m.store("carrier")
	m.fail(study)
	m.delete(study)
	m.wait(3 * sharedRefreshInterval)
}

func (s *site) wantNoOffer() {
	s.Helper()
	s.locked(func() {
		if len(s.db.studyLabels) > 0 || s.db.metadata["/studies/"+"carrier"+"/metadata/"+offerMetadata] != "" {
			s.Errorf("an offer is left: %v, %v", s.db.studyLabels, s.db.metadata)
		}
	})
}

func sharedOrthanc(identifier string) orthancOptions {
	return orthancOptions{shared: true, manual: true, identifier: identifier, host: identifier}
}

func TestLosses_MoveToAnotherOrthancAtAStop(t *testing.T) {
	inSite(t, func(s *site) {
		leaving, staying := s.start(sharedOrthanc("a")), s.start(sharedOrthanc("b"))
		leaving.loseStudy("x")
		leaving.stop()
		staying.restartAfter((*member).kill).wantBacklog("lost x.1")
		s.start(sharedOrthanc("a")).wantBacklog()
		s.wantNoOffer()
	})
}

func TestLosses_WaitForAnOrthancThatStartsLater(t *testing.T) {
	for _, next := range []string{"a", "b"} {
		inSite(t, func(s *site) {
			m := s.start(sharedOrthanc("a"))
			m.loseStudy("x")
			m.engine.rt.WithLock(func() { m.engine.backlog.RecordUnknownJob(archives.Destination{}, time.Now()) })
			m.stop()
			s.start(sharedOrthanc(next)).wantBacklog("lost x.1", "lost 1 jobs")
			s.wantNoOffer()
		})
	}
}

func TestLosses_StayInTheJournalIfTheCarrierIsDeleted(t *testing.T) {
	inSite(t, func(s *site) {
		m := s.start(sharedOrthanc("a"))
		m.loseStudy("x")
		time.AfterFunc(time.Second, func() { m.delete("carrier") })
		m = m.restartAfter((*member).stop)
		m.wantBacklog("lost x.1")
		m.restartAfter((*member).stop).wantBacklog("lost x.1")
		if m.logged("could be handed over") != 1 {
			s.Error("a stop without a carrier has logged no warning")
		}
	})
}

func TestLosses_IncludeWhatAnotherOrthancHasJustDeleted(t *testing.T) {
	inSite(t, func(s *site) {
		leaving := s.start(sharedOrthanc("a"))
		s.store("carrier")
		leaving.fail("x")
		s.locked(func() { delete(s.db.instances, "x.1") })
		leaving.stop()
		s.start(sharedOrthanc("b")).wantBacklog("lost x.1")
	})
}

func TestLosses_CountEntriesWithoutAStudySeparately(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.loseStudy("x")
		for range 3 {
			m.engine.rt.WithLock(func() { m.engine.backlog.RecordUnknownJob(archives.Destination{}, time.Now()) })
		}
		if lost := m.engine.Summary().Total.Lost; lost.Studies != 2 || lost.UnknownStudies != 1 {
			m.Errorf("lost: %+v", lost)
		}
		if selected, err := m.engine.Acknowledge(m.Context(), Selection{}); err != nil || selected.Studies != 2 || selected.UnknownStudies != 1 {
			m.Errorf("acknowledged: %+v, %v", selected, err)
		}
	})
}
