package resend

import (
	"maps"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/testkit/testenv"
)

// snapshot returns a function that puts the database back into its present state.
func (s *site) snapshot() (failOver func()) {
	var saved fakeDatabase
	copyData := func(to, from *fakeDatabase) {
		to.metadata = maps.Clone(from.metadata)
		to.studyLabels = maps.Clone(from.studyLabels)
		to.instances = map[string]*fakeInstance{}
		for id, instance := range from.instances {
			to.instances[id] = &fakeInstance{instance.file, maps.Clone(instance.labels), instance.receivedAt}
		}
		to.properties = map[string]map[int]string{}
		for identifier, properties := range from.properties {
			to.properties[identifier] = maps.Clone(properties)
		}
	}
	s.locked(func() { copyData(&saved, s.db) })
	return func() { s.locked(func() { copyData(s.db, &saved) }) }
}

const rewindWarning = "database went back to an earlier state; the list"

func TestFailover_HoldsWhatTheDatabaseHasForgotten(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, sameIdentifier := range map[string]bool{"own identifiers": false, "one identifier": true} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				fleet := s.startFleet(orthancOptions{}, sameIdentifier)
				m := fleet[0]
				m.fail("kept", "dropped")
				s.store("forgotten", "tenant")
				s.wait(time.Minute)
				failOver := s.snapshot()
				m.fail("forgotten", "unstored")
				s.failUploads(1)
				m.submit("pacs", tenantHeader, "tenant")
				_, _ = m.engine.Drop(s.Context(), Selection{Study: "dropped"})
				s.wait(time.Second)
				failOver()
				s.wait(time.Minute)
				want := []string{"waiting kept.1", "failover dropped.1", "failover forgotten.1", "headers tenant.1", "lost unstored.1"}
				if m.wantBacklog(want...); m.logged(rewindWarning) != 1 {
					s.Errorf("log: %s", &m.log)
				}
				m = m.restartAfter((*member).kill)
				m.wantBacklog(want...)
				s.wantArrivals(longWait, "kept.1")
				fleet[1].resend(Selection{Study: "forgotten"}, 1)
				s.wantArrivals(time.Minute, "forgotten.1")
			})
		})
	}
}

func TestFailover_IsNoticedByAnOrthancThatOnlyReadTheLabels(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{}, false)
		s.store("a")
		failOver := s.snapshot()
		fleet[0].fail("a")
		s.wait(2 * sharedRefreshInterval)
		fleet[0].kill()
		failOver()
		s.wait(time.Minute)
		fleet[1].wantBacklog("failover a.1")
	})
}

func TestFailover_HasTheOpenJobsWrittenAgain(t *testing.T) {
	withOrthanc(t, sharedOrthanc("a"), func(m *member) {
		m.hang("")
		m.send("earlier")
		m.store("a")
		failOver := m.snapshot()
		m.send("a")
		m.wait(2 * journal.HeartbeatInterval)
		failOver()
		m.wait(2 * journal.HeartbeatInterval)
		m.restartAfter((*member).kill).wantBacklog("waiting a.1", "waiting earlier.1")
	})
}

func TestFailover_IsNotSuspectedWithoutReason(t *testing.T) {
	testenv.SkipIfShort(t)
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{manual: true}, true)
		for _, study := range numbered("s%d", 3) {
			fleet[0].fail(study)
			s.locked(func() { s.db.down = true })
			s.wait(time.Minute)
			s.locked(func() { s.db.down = false })
			s.wait(time.Minute)
			fleet[1].resend(Selection{}, 1)
			s.wait(time.Hour)
		}
		for _, m := range fleet {
			if m.wantBacklog(); m.logged(rewindWarning) > 0 {
				s.Errorf("log: %s", &m.log)
			}
		}
	})
}

func TestLoss_SaysThatAnotherOrthancMayHaveDeliveredTheStudy(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{manual: true}, false)
		fleet[0].fail("a")
		s.wait(2 * sharedRefreshInterval)
		fleet[1].delete("a")
		s.wait(2 * sharedRefreshInterval)
		for i, want := range []string{"recycled through another Orthanc on this database", "recycled in Orthanc before the archive confirmed them"} {
			if entries := fleet[i].engine.List(s.Context()); len(entries) != 1 || !strings.Contains(entries[0].Cause.Text, want) {
				s.Errorf("Orthanc %d lists %+v", i, entries)
			}
		}
	})
}
