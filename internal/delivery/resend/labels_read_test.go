package resend

import (
	"maps"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/testkit/testenv"
)

// slowSearchTime is the time for one page of a search. A routine search then follows after 100 minutes.
const slowSearchTime = 3 * time.Second

// inLargeFleet runs a test with one listed image, and with a slow search that each Orthanc has timed.
func inLargeFleet(t *testing.T, test func(*site, []*member)) {
	t.Helper()
	inSite(t, func(s *site) {
		s.db.searchTime = slowSearchTime
		fleet := s.startFleet(orthancOptions{manual: true}, false)
		fleet[0].fail("old")
		s.wait(3 * time.Minute)
		s.wantSearch(true)
		test(s, fleet)
	})
}

// wantSearch checks whether all instances have been searched since the last check.
func (s *site) wantSearch(want bool) {
	s.Helper()
	var pages int
	s.locked(func() {
		pages = s.db.searchedPages
		s.db.searchedPages = 0
	})
	if hasSearched := pages > 0; hasSearched != want {
		s.Errorf("%d pages were searched; want a search: %t", pages, want)
	}
}

// listWithoutStudyLabel lists a new instance as version 1.2.0 does.
func (s *site) listWithoutStudyLabel(id string) {
	s.store(id)
	s.locked(func() { s.db.instances[id].labels = maps.Clone(s.db.instances["old.1"].labels) })
}

func TestLargeDatabase_SharesChangesWithoutASearch(t *testing.T) {
	inLargeFleet(t, func(s *site, fleet []*member) {
		fleet[0].fail("dropped", "kept")
		fleet[0].kill()
		s.wait(3 * sharedRefreshInterval)
		s.locked(func() { clear(s.db.studyLabels) }) // A user's click drops nothing.
		if _, err := fleet[1].engine.Drop(s.Context(), Selection{Study: "dropped"}); err != nil {
			s.Error(err)
		}
		s.wait(2 * sharedRefreshInterval)
		fleet[2].wantBacklog("waiting old.1", "waiting kept.1")
		s.wait(20 * time.Minute)
		s.wantStudyLabels("old unsent", "kept unsent")
		s.wantSearch(false)
	})
}

func TestLargeDatabase_AStopHandsOverWithoutASearch(t *testing.T) {
	inLargeFleet(t, func(s *site, fleet []*member) {
		s.hang("")
		fleet[0].send("running")
		s.locked(func() { delete(s.db.instances, "old.1") })
		fleet[2].kill()
		fleet[0].stop()
		s.wait(3 * sharedRefreshInterval)
		fleet[1].wantBacklog("lost old.1", "waiting running.1")
		s.wantSearch(false)
	})
}

func TestLargeDatabase_FindsAnImageWhoseStudyHasNoLabel(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Run("with the routine search", func(t *testing.T) {
		inLargeFleet(t, func(s *site, fleet []*member) {
			fleet[0].kill()
			fleet[2].kill()
			s.listWithoutStudyLabel("a.1")
			s.wait(100 * time.Minute)
			fleet[1].wantBacklog("waiting old.1", "waiting a.1")
		})
	})
	t.Run("once no other study has the label", func(t *testing.T) {
		inLargeFleet(t, func(s *site, fleet []*member) {
			s.listWithoutStudyLabel("a.1")
			fleet[1].resend(Selection{}, 1)
			s.wait(30 * time.Second)
			fleet[1].wantBacklog("waiting a.1")
		})
	})
	t.Run("after any Orthanc has started", func(t *testing.T) {
		inLargeFleet(t, func(s *site, fleet []*member) {
			s.listWithoutStudyLabel("a.1")
			fleet[0].restartAfter((*member).stop)
			s.wait(30 * time.Second)
			fleet[1].wantBacklog("waiting old.1", "waiting a.1")
		})
	})
	t.Run("after a failover, and holds it", func(t *testing.T) {
		inLargeFleet(t, func(s *site, fleet []*member) {
			s.listWithoutStudyLabel("a.1")
			failOver := s.snapshot()
			s.locked(func() { clear(s.db.instances["a.1"].labels) })
			s.wait(time.Minute)
			failOver()
			s.wait(time.Minute)
			fleet[1].wantBacklog("waiting old.1", "failover a.1")
		})
	})
}

// The Orthanc that has dropped the image holds it only after its slow search, so the others must not be faster.
func TestLargeDatabase_EachOrthancNoticesAFailoverJustAfterADrop(t *testing.T) {
	for phase := range 3 { // The heartbeat's checkpoint reveals the failover at only some of these times.
		inLargeFleet(t, func(s *site, fleet []*member) {
			s.wait(time.Duration(phase) * 3 * time.Second)
			failOver := s.snapshot()
			if _, err := fleet[0].engine.Drop(s.Context(), Selection{Study: "old"}); err != nil {
				s.Error(err)
			}
			s.wait(sharedRefreshInterval + runloop.RoundInterval)
			fleet[0].kill()
			fleet[2].kill()
			failOver()
			s.wait(time.Minute)
			fleet[1].wantBacklog("failover old.1")
		})
	}
}

func TestLargeDatabase_SearchesIfTheListIsTooLongToRead(t *testing.T) {
	inLargeFleet(t, func(s *site, fleet []*member) {
		fleet[0].fail("a", "b")
		s.wait(time.Minute)
		s.listWithoutStudyLabel("c.1")
		s.locked(func() { s.db.studyReadTime = slowSearchTime })
		s.wait(30 * time.Second)
		s.wantSearch(true)
		fleet[1].wantBacklog("waiting old.1", "waiting a.1", "waiting b.1", "waiting c.1")
		s.wait(refreshPauseFactor * 2 * slowSearchTime)
		s.wantSearch(false)
	})
}

func TestLargeDatabase_OfOneOrthancIsSearchedRarely(t *testing.T) {
	inSite(t, func(s *site) {
		s.db.searchTime = slowSearchTime
		m := s.start(orthancOptions{manual: true})
		m.fail("a", "deleted")
		s.wait(2 * localRefreshInterval)
		s.wantSearch(true)
		m.delete("deleted")
		s.locked(func() { clear(s.db.instances["a.1"].labels) })
		s.wait(time.Hour)
		m.wantBacklog("waiting a.1", "lost deleted.1")
		s.wantSearch(false)
		if s.wait(time.Hour); s.labelCount() != 1 {
			s.Error("the label that a user has removed was not restored")
		}
	})
}
