package forward

import (
	"math"
	"strings"
	"testing"
	"time"
)

// renumber continues after the highest Seq that still exists, as MySQL 5.7 does at a restart.
func (s *site) renumber() {
	s.locked(func() {
		s.db.lastSeq = 0
		if len(s.db.changes) > 0 {
			s.db.lastSeq = s.db.changes[len(s.db.changes)-1].Seq
		}
	})
}

func (m *member) deleteAll(images []string) {
	for _, image := range images {
		m.delete(image)
	}
}

func TestRenumbering_IsReportedOnceAndSkipsNoImage(t *testing.T) {
	for name, c := range map[string]struct {
		restarts  bool
		newImages int
	}{
		"while running":                       {false, 3},
		"during a stop":                       {true, 3},
		"and overtakes the position at once":  {false, 50},
		"and overtakes it before the restart": {true, 50},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, true, func(s *site) {
				s.store("before.1")
				s.wait(2 * time.Second)
				m := s.start("one", pacs)
				s.store("kept.1")
				s.wantEvents(quietTime, "sent pacs kept.1")
				s.store(numbered("a.%d", 20)...)
				s.wantEvents(time.Minute, numbered("sent pacs a.%d", 20)...)
				m.deleteAll(numbered("a.%d", 20))
				if c.restarts {
					m.stop()
				}
				s.renumber()
				s.wait(5 * time.Second)
				s.store(numbered("b.%d", c.newImages)...)
				if c.restarts {
					m = s.start("one", pacs)
				}
				s.wantEvents(time.Minute, append(numbered("sent pacs b.%d", c.newImages), "gap pacs")...)
				m.kill()
				s.start("one", pacs)
				s.store("c.1")
				s.wantEvents(time.Minute, "sent pacs c.1")
			})
		})
	}
}

// A migration has copied the studies with their marks, but not the log.
func TestRenumbering_OldMarksHideNoNewChange(t *testing.T) {
	inSite(t, true, func(s *site) {
		m := s.start("one", pacs)
		s.store(numbered("a.%d", 20)...)
		s.wantEvents(time.Minute, numbered("sent pacs a.%d", 20)...)
		m.stop()
		s.locked(func() { s.db.changes = nil })
		s.renumber()
		m = s.start("one", pacs)
		s.store("a.late")
		s.wantEvents(time.Minute, "gap pacs", "sent pacs a.late")
		m.kill()
		s.start("one", pacs)
		s.store("a.later")
		s.wantEvents(time.Minute, "sent pacs a.later")
	})
}

func TestRenumbering_OldMarksHideNothingFromANewPosition(t *testing.T) {
	inSite(t, true, func(s *site) {
		old := s.start("old", pacs)
		s.store(numbered("a.%d", 20)...)
		s.wantEvents(time.Minute, numbered("sent pacs a.%d", 20)...)
		old.stop()
		s.locked(func() { s.db.changes = nil })
		s.renumber()
		s.store("before.1")
		s.wait(2 * time.Second)
		s.start("new", pacs)
		s.store("a.late")
		s.wantEvents(time.Minute, "sent pacs a.late")
	})
}

func TestRenumbering_IsNotSuspectedAfterADeletion(t *testing.T) {
	for name, commitsOutOfOrder := range map[string]bool{"in order": false, "out of order": true} {
		t.Run(name, func(t *testing.T) {
			inSite(t, true, func(s *site) {
				m := s.start("one", pacs)
				s.store("a.1", "b.1", "b.2")
				s.wait(2 * time.Second)
				m.deleteAll([]string{"b.1", "b.2"})
				if commitsOutOfOrder {
					s.locked(func() { s.db.writtenSeq = 1 })
				}
				s.wait(2 * time.Second)
				m.stop()
				s.start("one", pacs)
				s.wantEvents(time.Minute, "sent pacs a.1")
			})
		})
	}
}

func TestRenumbering_FromAPositionWithoutADateContinuesAtTheNewEnd(t *testing.T) {
	inSite(t, true, func(s *site) {
		s.store("old.1")
		s.locked(func() {
			s.db.properties["one"] = `{"` + pacs.Hash() + `":{"server":"pacs","url":"pacs","seq":100,"known_end":100}}`
		})
		s.start("one", pacs)
		s.wait(2 * time.Second)
		s.store("new.1")
		s.wantEvents(time.Minute, "gap pacs", "sent pacs new.1")
	})
}

// The replica has the previous known_end and lacks the changes after it, so it uses their Seqs again.
func TestRewind_IsNoticedIfKnownEndWasNotYetStored(t *testing.T) {
	inSite(t, true, func(s *site) {
		s.start("one", pacs)
		s.wait(time.Second)
		restore := s.backUp()
		s.store("a.1", "a.2")
		s.locked(func() { s.db.isFull = true })
		s.wait(time.Second)
		restore()
		s.locked(func() { s.db.isFull = false })
		s.wait(time.Second)
		s.store("b.1")
		s.wantEvents(time.Minute, "lost pacs a.1", "lost pacs a.2", "sent pacs b.1")
	})
}

func TestStatus_ReportsANegativeSeq(t *testing.T) {
	inSite(t, true, func(s *site) {
		m := s.start("one", pacs)
		s.locked(func() { s.db.lastSeq = math.MinInt32 })
		s.store("a.1")
		s.wait(time.Second)
		if status := m.Status()["pacs"]; status.IsWorking || !strings.Contains(status.Problem.Text, "overflowed") {
			s.Errorf("the status is %+v", status)
		}
	})
}
