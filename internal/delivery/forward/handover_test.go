package forward

import (
	"testing"
	"time"
)

func TestHandover_AReplacementSendsTheQueueWhenItIsDue(t *testing.T) {
	for name, startsFirst := range map[string]bool{"starts before the stop": true, "starts after it": false} {
		t.Run(name, func(t *testing.T) {
			inSite(t, true, func(s *site) {
				old := s.start("old", pacs)
				s.store("sent.1")
				s.wantEvents(quietTime, "sent pacs sent.1")
				s.store("a.1", "b.1")
				s.wait(2 * time.Second)
				if startsFirst {
					s.start("new", pacs)
				}
				s.store("c.1")
				s.wait(2 * time.Second)
				old.stop()
				if !startsFirst {
					s.start("new", pacs)
				}
				s.wantEvents(stableAge / 2)
				s.wantEvents(time.Minute, "sent pacs a.1", "sent pacs b.1", "sent pacs c.1")
				s.start("old", pacs)
				s.wantEvents(2 * gapTimeout)
				if len(s.db.labels) > 0 {
					s.Errorf("these labels are left: %v", s.db.labels)
				}
			})
		})
	}
}

func TestHandover_SurvivesARestartAndASecondReplacement(t *testing.T) {
	inSite(t, true, func(s *site) {
		s.setDown("pacs", true)
		first := s.start("first", pacs)
		s.store("a.1")
		s.wait(2 * time.Second)
		first.stop()
		second := s.start("second", pacs)
		s.wait(2 * time.Second)
		second.kill()
		second = s.start("second", pacs)
		s.wait(2 * time.Second)
		second.stop()
		third := s.start("third", pacs)
		if s.wait(quietTime); third.Status()["pacs"].Images != 1 {
			s.Errorf("the status is %+v", third.Status()["pacs"])
		}
		s.setDown("pacs", false)
		s.wantEvents(time.Minute, "sent pacs a.1")
	})
}

func TestHandover_SurvivesAPurgeOfOldStudies(t *testing.T) {
	inSite(t, true, func(s *site) {
		old := s.start("old", pacs)
		s.store("sent.1")
		s.wantEvents(quietTime, "sent pacs sent.1")
		s.store("queued.1")
		old.stop()
		s.locked(func() { s.db.delete("sent.1") })
		s.wait(2 * time.Second)
		s.start("new", pacs)
		s.wantEvents(time.Minute, "sent pacs queued.1")
	})
}

func TestHandover_SendsNothingFromATimeWithoutForward(t *testing.T) {
	inSite(t, true, func(s *site) {
		old := s.start("old", pacs)
		s.store("a.queued")
		old.stop()
		s.store("a.off", "off.1")
		s.wait(time.Hour)
		s.start("new", pacs)
		s.wantEvents(time.Minute, "sent pacs a.queued")
	})
}

func TestHandover_ToAnOrthancWithoutForwardListsTheQueue(t *testing.T) {
	inSite(t, true, func(s *site) {
		old := s.start("old", pacs)
		s.store("a.queued")
		old.stop()
		s.start("new")
		s.store("a.off")
		s.wantEvents(time.Minute, "listed pacs a.queued")
	})
}
