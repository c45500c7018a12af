package forward

import (
	"testing"
	"time"
)

// receive stores an image, and sends Orthanc's event for it.
func (m *member) receive(image string) {
	m.store(image)
	m.InstanceStored(image)
}

func (m *member) wantDeleted(want int) {
	m.Helper()
	if got := m.Status()["pacs"].DeletedImages; got != want {
		m.Errorf("%d images count as deleted, want %d", got, want)
	}
}

// Orthanc's clock for StableAge begins a moment before the plugin's.
func TestEvents_AStudyThatIsDeletedWhenStableIsLost(t *testing.T) {
	for name, eventDelay := range map[string]time.Duration{"prompt events": 0, "late events": 20 * time.Second} {
		t.Run(name, func(t *testing.T) {
			inBothSites(t, func(s *site) {
				m := s.start("one", pacs)
				m.receive("a.1")
				s.wait(stableAge)
				s.locked(func() { s.db.delete("a.1") })
				s.wait(eventDelay)
				m.StudyStable("a")
				m.InstanceDeleted("a.1")
				s.wantEvents(2*time.Second, "lost pacs a.1")
				m.wantDeleted(0)
			})
		})
	}
}

func TestEvents_AStableStudyThatTheLogNeverShowedIsLost(t *testing.T) {
	inSite(t, false, func(s *site) {
		m := s.start("one", pacs)
		s.locked(func() { s.db.isDown = true })
		m.receive("a.1")
		s.wait(stableAge)
		m.StudyStable("a")
		m.delete("a.1")
		s.locked(func() { s.db.isDown = false })
		s.wantEvents(2*time.Second, "lost pacs a.1")
	})
}

func TestEvents_CountOnlyNewImagesThatWereDeletedEarly(t *testing.T) {
	inBothSites(t, func(s *site) {
		s.store("old.1")
		s.wait(2 * time.Second)
		m := s.start("one", pacs)
		m.receive("a.unread")
		m.delete("a.unread")
		m.receive("a.queued")
		m.receive("a.overwritten")
		s.store("a.announced late")
		s.wait(2 * time.Second)
		m.delete("a.queued")
		m.InstanceStored("a.announced late")
		m.InstanceDeleted("a.overwritten")
		m.receive("a.overwritten")
		if s.wait(time.Second); m.Status()["pacs"].HasForwarded {
			s.Error("an image counts as forwarded")
		}
		s.wait(stableAge - time.Second)
		m.StudyStable("a")
		s.wantEvents(quietTime, "sent pacs a.overwritten", "sent pacs a.announced late")
		m.deleteAll([]string{"old.1", "a.overwritten", "a.announced late"})
		s.wantEvents(time.Minute)
		m.wantDeleted(2)
		if status := m.Status()["pacs"]; !status.HasForwarded || status.Images > 0 {
			s.Errorf("the status is %+v", status)
		}
	})
}

func TestEvents_AnImageThatAnotherOrthancDeletesEarlyIsCountedThere(t *testing.T) {
	inSite(t, true, func(s *site) {
		deletes, other := s.start("deletes", pacs), s.start("other", pacs)
		deletes.receive("a.1")
		s.wait(2 * time.Second)
		deletes.delete("a.1")
		s.wantEvents(quietTime + deletionTimeout)
		deletes.wantDeleted(1)
		other.wantDeleted(0)
		if queued := other.followers.all[0].queue.size; queued > 0 {
			s.Errorf("%d changes are still queued", queued)
		}
	})
}

// The log has only the last change of an overwritten image, but each version has its event.
func TestEvents_AnOverwrittenImageThatWasSentIsNotLost(t *testing.T) {
	for promptEvents := range 4 {
		inBothSites(t, func(s *site) {
			m := s.start("one", pacs)
			s.store("a.1")
			for i, report := range []func(string){m.InstanceStored, m.InstanceDeleted, m.InstanceStored} {
				if i == promptEvents {
					s.wait(2 * time.Second)
				}
				report("a.1")
			}
			s.wantEvents(quietTime, "sent pacs a.1")
			m.StudyStable("a")
			m.delete("a.1")
			s.wantEvents(time.Minute)
			m.wantDeleted(0)
		})
	}
}

func TestEvents_ACorrectionThatTheLogNeverShowedIsLost(t *testing.T) {
	inSite(t, false, func(s *site) {
		m := s.start("one", pacs)
		m.receive("a.1")
		s.wantEvents(quietTime, "sent pacs a.1")
		s.locked(func() { s.db.isDown = true })
		m.InstanceDeleted("a.1")
		m.receive("a.1")
		s.wait(stableAge)
		m.StudyStable("a")
		m.delete("a.1")
		s.locked(func() { s.db.isDown = false })
		s.wantEvents(2*time.Second, "lost pacs a.1")
	})
}
