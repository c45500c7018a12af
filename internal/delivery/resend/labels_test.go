package resend

import (
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/testenv"
)

// startFleet starts three Orthancs on one database.
func (s *site) startFleet(options orthancOptions, sameIdentifier bool) (fleet []*member) {
	options.shared = true
	for _, name := range numbered("orthanc-%d", 3) {
		if options.host = name; !sameIdentifier {
			options.identifier = name
		}
		fleet = append(fleet, s.start(options))
	}
	return fleet
}

func TestFleet_SendsEachStudyOnce(t *testing.T) {
	for name, manual := range map[string]bool{"automatically": false, "on a request to all": true} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				fleet, studies := s.startFleet(orthancOptions{manual: manual}, true), numbered("s%d.1", 60)
				for i, m := range fleet {
					m.fail(studies[20*i : 20*i+20]...)
				}
				for _, m := range fleet {
					if manual {
						go m.engine.Resend(s.Context(), Selection{})
					}
				}
				s.wantArrivals(10*time.Minute, studies...)
				for _, m := range fleet {
					m.wantBacklog()
				}
				if s.locked(func() {}); len(s.db.metadata) > 0 {
					s.Errorf("metadata is left: %v", s.db.metadata)
				}
			})
		})
	}
}

func TestFleet_TakesOverFromAnOrthancThatNeverReturns(t *testing.T) {
	for name, c := range map[string]struct {
		end            func(*member)
		sameIdentifier bool
		want           []string
	}{
		"stop":                          {(*member).stop, false, []string{"failed.1", "queued.1", "running.1"}},
		"crash":                         {(*member).kill, false, []string{"failed.1"}},
		"crash, with equal identifiers": {(*member).kill, true, []string{"failed.1", "queued.1", "running.1"}},
	} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				fleet := s.startFleet(orthancOptions{workers: 1}, c.sameIdentifier)
				m := fleet[0]
				m.fail("failed")
				m.setDown(true)
				m.submit("pacs", tenantHeader, "held")
				m.wait(time.Second)
				m = m.restartAfter((*member).stop)
				m.setDown(false)
				release := s.hang("")
				m.submit("other", nil, "running")
				m.submit("other", nil, "queued")
				s.wait(time.Second)
				c.end(m)
				release()
				for i := 1; i < len(c.want); i++ {
					c.want[i] = otherURL + " " + c.want[i]
				}
				s.wantArrivals(10*time.Minute, c.want...)
				fleet[1].wantBacklog("headers held.1")
			})
		})
	}
}

func TestFleet_LeavesTheOpenJobsOfARunningOrthancAlone(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{}, true)
		s.hang("")
		fleet[0].send("a")
		s.wait(5 * time.Minute)
		s.locked(func() { s.db.down = true })
		s.wait(5 * time.Minute)
		s.locked(func() { s.db.down = false })
		fleet[1].restartAfter((*member).kill)
		s.wait(5 * time.Minute)
		fleet[2].wantBacklog()
	})
}

func TestFleet_TakesOverAResendAfterItsLease(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{manual: true}, false)
		fleet[0].fail("a")
		release := s.hang("")
		fleet[0].resend(Selection{}, 1)
		fleet[1].resend(Selection{}, 1)
		if s.wait(5 * time.Minute); s.uploadCount() != 2 {
			s.Errorf("%d uploads while the first Orthanc is sending", s.uploadCount())
		}
		fleet[0].kill()
		release()
		s.wantArrivals(orthanc.LeaseDuration+orthanc.LeasePollInterval, "a.1")
	})
}

// A script behind a load balancer retries on another Orthanc, which has not yet seen the labels.
func TestFleet_AJobOnAnotherOrthancConfirmsTheInstances(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{}, false)
		fleet[1].engine.rt.WithLock(func() { fleet[1].engine.labels.RefreshAtLocked(time.Now().Add(time.Minute)) })
		fleet[0].fail("a.1", "a.2")
		fleet[1].send("a")
		s.wantArrivals(longWait, "a.1", "a.2")
	})
}

func TestLabels_ThatAUserRemovesAreRestoredUnlessTheDatabaseIsShared(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a")
		m.locked(func() { clear(m.db.instances["a.1"].labels) })
		m.wantBacklog("waiting a.1")
		if m.wait(time.Second); m.labelCount() != 1 {
			m.Error("the label was not restored")
		}
	})
}

func TestFleet_AgreesOnADrop(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{}, false)
		fleet[0].fail("a", "b")
		fleet[0].stop()
		if _, err := fleet[1].engine.Drop(s.Context(), Selection{Study: "a"}); err != nil {
			s.Error(err)
		}
		s.start(fleet[0].orthanc.orthancOptions).wantBacklog("waiting b.1")
		s.wantArrivals(longWait, "b.1")
	})
}

// Orthanc reports a deletion only to the process that has made it.
func TestFleet_NoticesWhatAnotherOrthancDeletesOrOverwrites(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{manual: true}, false)
		fleet[0].fail("deleted", "overwritten")
		s.wait(2 * sharedRefreshInterval)
		fleet[1].delete("deleted")
		s.store("overwritten")
		s.wait(3 * sharedRefreshInterval)
		fleet[0].wantBacklog("lost deleted.1", "waiting overwritten.1")
		fleet[1].wantBacklog("lost deleted.1", "waiting overwritten.1")
		fleet[2].wantBacklog("waiting overwritten.1")
	})
}

func TestFleet_ReadsMoreLabelsThanOneSearchReturns(t *testing.T) {
	testenv.SkipIfShort(t)
	withOrthanc(t, orthancOptions{shared: true, identifier: "gone"}, func(m *member) {
		instances := numbered("a.%d", 2*fakeFindLimit+1)
		m.fail(instances...)
		m.kill()
		m.start(orthancOptions{shared: true}).resend(Selection{}, 1)
		m.wantArrivals(time.Minute, instances...)
	})
}

func TestFleet_CancelsAQueuedResendThatAnotherOrthancHasDropped(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{manual: true, workers: 1}, false)
		fleet[0].fail("dropped", "kept")
		release := s.hang("")
		fleet[0].send("ahead")
		fleet[0].resend(Selection{}, 2)
		if _, err := fleet[1].engine.Drop(s.Context(), Selection{Study: "dropped"}); err != nil {
			s.Error(err)
		}
		s.wait(2 * sharedRefreshInterval)
		release()
		s.wantArrivals(time.Minute, "ahead.1", "kept.1")
		fleet[0].wantBacklog()
	})
}
