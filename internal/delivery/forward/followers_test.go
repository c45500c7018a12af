package forward

import (
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

var movedPacs = resend.Server{Name: "pacs", URL: "moved", Forward: true}

func TestReload_SendsExactlyTheImagesThatArriveWhileForwardIsOn(t *testing.T) {
	inBothSites(t, func(s *site) {
		m := s.start("one")
		s.store("before.1")
		m.SetServers([]resend.Server{pacs})
		s.store("on.1")
		m.kill() // The reload has stored the position.
		m = s.start("one", pacs)
		s.wantEvents(quietTime, "sent pacs on.1")

		s.store("queued.1")
		m.SetServers(nil)
		s.store("off.1")
		m.SetServers([]resend.Server{pacs})
		s.store("again.1")
		s.wantEvents(2*time.Second, "sent pacs queued.1") // Forward is on again before it can be listed.
		s.wantEvents(time.Hour, "sent pacs again.1")

		m.SetServers(nil)
		s.wantEvents(2 * gapTimeout)
		if stored := s.db.properties["one"]; stored != "{}" {
			s.Errorf("the positions are still %s", stored)
		}
	})
}

func TestReload_TakesEffectAsOfItsTimeEvenIfItIsStoredLate(t *testing.T) {
	inBothSites(t, func(s *site) {
		m := s.start("one")
		reloadWhileWritesFail := func(image string, servers ...resend.Server) {
			s.locked(func() { s.db.isFull = true })
			m.SetServers(servers)
			s.store(image)
			s.wait(2 * time.Second)
			m.SetServers(servers)
			s.locked(func() { s.db.isFull = false })
		}
		reloadWhileWritesFail("on.1", pacs)
		s.wantEvents(quietTime, "sent pacs on.1")
		reloadWhileWritesFail("off.1")
		s.wantEvents(time.Hour)
	})
}

func TestReload_ListsTheQueueEvenIfOrthancCrashesMeanwhile(t *testing.T) {
	inBothSites(t, func(s *site) {
		m := s.start("one", pacs)
		s.store("queued.1")
		m.SetServers(nil)
		m.kill()
		s.store("off.1")
		s.start("one")
		s.wantEvents(time.Hour, "listed pacs queued.1")
	})
}

func TestStart_WithoutForwardListsOnlyWhatWasQueuedAtTheStop(t *testing.T) {
	inBothSites(t, func(s *site) {
		m := s.start("one", pacs)
		s.store("queued.1")
		m.stop()
		s.store("off.1")
		s.wait(time.Hour)
		s.start("one")
		s.wantEvents(time.Hour, "listed pacs queued.1")
	})
}

func TestNewURL_GetsOnlyNewImages(t *testing.T) {
	for name, change := range map[string]func(*member){
		"reload": func(m *member) { m.SetServers([]resend.Server{movedPacs}) },
		"crash": func(m *member) {
			m.kill()
			m.wait(time.Second)
			m.start("one", movedPacs)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothSites(t, func(s *site) {
				m := s.start("one", pacs)
				s.store("a.queued")
				change(m)
				s.store("a.new")
				s.wantEvents(time.Hour, "listed pacs a.queued", "sent moved a.new")
			})
		})
	}
}

func TestRewind_SendsImagesWhoseSeqsAreUsedAgain(t *testing.T) {
	for name, backupIsOlderThanForward := range map[string]bool{"replica lags": false, "position is lost too": true} {
		t.Run(name, func(t *testing.T) {
			inSite(t, true, func(s *site) {
				restore := s.backUp()
				s.start("one", pacs)
				if !backupIsOlderThanForward {
					restore = s.backUp()
				}
				s.store(numbered("a.%d", 20)...)
				s.wantEvents(time.Hour, numbered("sent pacs a.%d", 20)...)
				restore()
				s.store("a.new", "b.1")
				s.wantEvents(time.Hour, "sent pacs a.new", "sent pacs b.1")
			})
		})
	}
}

func TestRewind_ReportsTheQueuedImagesThatTheDatabaseHasLostAndDoesNotMarkThem(t *testing.T) {
	inSite(t, true, func(s *site) {
		m := s.start("one", pacs)
		s.store("a.kept")
		s.wait(time.Second)
		restore := s.backUp()
		s.store(numbered("a.%d", 20)...)
		s.wait(time.Second)
		restore()
		s.wantEvents(quietTime, append(numbered("lost pacs a.%d", 20), "sent pacs a.kept")...)
		m.kill()
		s.store("a.new")
		s.start("one", pacs)
		s.wantEvents(time.Hour, "sent pacs a.new")
	})
}
