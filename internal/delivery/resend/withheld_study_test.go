package resend

import (
	"errors"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/domain/upload"
)

// recordWithheld does the first half of the command's --withhold. It is all that another Orthanc on the database sees.
func (m *member) recordWithheld(study string, servers ...string) {
	m.Helper()
	if err := droprecord.Withhold(m.engine.rt.Client, study, servers); err != nil {
		m.Fatal(err)
	}
}

// withhold does what the command does with --withhold.
func (m *member) withhold(study string) {
	m.Helper()
	m.recordWithheld(study, droprecord.EveryServer)
	if _, err := m.engine.Drop(m.Context(), Selection{Study: study, IsWithheld: true}); err != nil && !errors.Is(err, ErrNoMatch) {
		m.Fatal(err)
	}
}

// wantHeldAfterDrop checks that the backlog has only these entries, and that each names the drop.
func (m *member) wantHeldAfterDrop(want ...string) {
	m.Helper()
	m.wantBacklog(want...)
	for _, entry := range m.engine.List(m.Context()) {
		if !entry.WasDropped {
			m.Errorf("the entry does not name the drop: %+v", entry)
		}
	}
}

func TestWithheldStudy_IsNeitherForwardedNorListed(t *testing.T) {
	for stage, age := range map[string]time.Duration{"unread": 0, "not due": stableAge / 2, "in a queued job": time.Minute} {
		for by, withhold := range map[string]func(*member){
			"the command":     func(m *member) { m.withhold("a") },
			"only the record": func(m *member) { m.recordWithheld("a", droprecord.EveryServer) },
		} {
			t.Run(stage+"/"+by, func(t *testing.T) {
				withForwarder(t, orthancOptions{}, func(m *member) {
					m.wait(time.Second)
					release := m.occupyWorkers(2)
					m.receive("a.1", "a.2")
					m.wait(age)
					withhold(m)
					if servers := m.engine.ServersQueuing("a"); len(servers) > 0 {
						m.Errorf("the study counts as queued for %q", servers)
					}
					m.receive("a.later", "a.2", "b.1") // The second one overwrites a withheld image.
					release()
					m.wantArrivals(time.Minute, "b.1")
					m = m.restartAfter((*member).kill)
					m.receive("a.last")
					m.wantArrivals(longWait)
					m.wantBacklog()
				})
			})
		}
	}
}

func TestWithheldStudy_StillReachesTheOtherServer(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.configure(forwardedPacs, Server{Name: "other", URL: otherURL, Forward: true})
		m.wait(2 * time.Second)
		m.receive("a.1")
		m.recordWithheld("a", "pacs")
		m.wantArrivals(time.Minute, otherURL+" a.1")
		m.wantBacklog()
	})
}

func TestDrop_OfAWaitingStudyHoldsItsLaterImages(t *testing.T) {
	for name, isRecordStuck := range map[string]bool{"with a record": false, "before the record is written": true} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				m.listFirstImage()
				if isRecordStuck {
					m.locked(func() { m.orthanc.throwsBelow = "/studies/a/series" })
				}
				if selected := m.drop("a", 1); len(selected.Withheld) != 1 || (selected.Unrecorded > 0) != isRecordStuck {
					m.Errorf("the drop returns %+v", selected)
				}
				m.respond(nil)
				m.receive("a.later", "a.first", "b.1")
				m.wantArrivals(longWait, "b.1")
				m.wantHeldAfterDrop("cancelled a.first a.later")
			})
		})
	}
}

func TestDrop_WithholdsNothingUnlessItNamesAWaitingStudy(t *testing.T) {
	moved := Server{Name: "pacs", URL: "https://moved.example/dicom-web", Forward: true}
	for name, c := range map[string]struct {
		list      func(*member)
		selection Selection
		arrival   string
	}{
		"a rejected image": {func(m *member) {
			m.respondWith(map[string]upload.Outcome{"a.first": upload.OutcomeRefused})
			m.receive("a.first")
			m.wait(dueTime)
		}, Selection{Study: "a"}, "a.later"},
		"a former Url":     {func(m *member) { m.listFirstImage(); m.configure(moved) }, Selection{Study: "a"}, moved.URL + " a.later"},
		"an implied drop":  {(*member).listFirstImage, Selection{Study: "a", IsImplied: true}, "a.later"},
		"a drop by server": {func(m *member) { m.listFirstImage(); m.configure(moved) }, Selection{Server: "pacs"}, moved.URL + " a.later"},
	} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				c.list(m)
				m.wait(2 * time.Second)
				if selected := m.mustDrop(c.selection); selected.Studies != 1 || selected.Withheld != nil {
					m.Errorf("the drop returns %+v", selected)
				}
				if again, _ := m.engine.Drop(m.Context(), c.selection); again.Studies != 0 {
					m.Errorf("the repeated drop returns %+v", again)
				}
				m.respond(nil)
				m.receive("a.later")
				m.wantArrivals(time.Minute, c.arrival)
				m.wantBacklog()
			})
		})
	}
}

func TestWithheldStudy_IsHeldInsteadOfResent(t *testing.T) {
	for name, isQueued := range map[string]bool{"before the job": false, "while the job is queued": true} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
				m.fail("a.1")
				release := m.occupyWorkers(2)
				if isQueued {
					m.resend(Selection{Study: "a"}, 1)
				}
				m.recordWithheld("a", "pacs")
				if !isQueued {
					m.resend(Selection{Study: "a"}, 1) // Nothing has told this operator that the study is withheld.
				}
				release()
				m.wantArrivals(longWait)
				m.wantHeldAfterDrop("cancelled a.1")
			})
		})
	}
}

func TestWithheldStudy_IsSentOnlyByNameAndOnlyTheHeldImages(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.configure(Server{Name: "pacs", URL: pacsURL}, Server{Name: "other", URL: otherURL})
		m.fail("a.waiting")
		m.recordWithheld("a", droprecord.EveryServer)
		m.fail("a.held")
		m.wantBacklog("waiting a.waiting", "cancelled a.held")
		var button map[Fingerprint]bool
		for _, entry := range m.engine.List(m.Context()) {
			if entry.WasDropped {
				button = map[Fingerprint]bool{entry.Fingerprint(): true}
			}
		}
		m.wantLeftDropped(Selection{Server: "pacs", State: StateHeld}, 0)
		m.wantLeftDropped(Selection{Study: "a", State: StateHeld}, 0)
		m.wantLeftDropped(Selection{Server: "pacs", Study: "a", State: StateHeld, Counted: button}, 0)
		m.wantArrivals(time.Minute)

		m.resend(Selection{Server: "pacs", Study: "a"}, 1)
		m.wantArrivals(time.Minute, "a.held")
		m.wantHeldAfterDrop("cancelled a.waiting")
	})
}

func TestWithheldStudy_IsHeldAgainIfItsResendByNameFails(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.dropBeforeAJobFails(nil)
		m.setDown(true)
		m.resend(Selection{Server: "pacs", Study: "dropped"}, 1)
		m.wait(time.Minute)
		m.setDown(false)
		m.resend(Selection{}, 1)
		m.wantArrivals(longWait)
		m.wantHeldAfterDrop("cancelled dropped.1")
	})
}

func TestUnreadableRecord_KeepsOnlyItsStudyWaiting(t *testing.T) {
	for name, setBroken := range map[string]func(m *member, isBroken bool){
		"damaged": func(m *member, isBroken bool) {
			delete(m.db.metadata, recordURI("a"))
			if isBroken {
				m.db.metadata[recordURI("a")] = `{"pacs/last_change": [`
			}
		},
		"an error of Orthanc": func(m *member, isBroken bool) {
			m.orthanc.throwsBelow = ""
			if isBroken {
				m.orthanc.throwsBelow = recordURI("a")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				m.wait(time.Second)
				m.receive("a.1", "b.1")
				m.locked(func() { setBroken(m, true) })
				m.wantArrivals(longWait, "b.1")
				m.wantBacklog("waiting a.1")
				m.locked(func() { setBroken(m, false) })
				m.wantArrivals(longWait, "a.1")
			})
		})
	}
}

func TestWithheldStudy_DoesNotCountAsArriving(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.wait(time.Second)
		m.receive("a.1")
		m.wait(stableAge / 4)
		m.withhold("a")
		m.receive("a.2", "b.1")
		m.wait(stableAge / 2)
		if images := m.forwarder.QueuedImages("pacs"); images != 1 {
			m.Errorf("%d images are queued, want only that of the other study", images)
		}
	})
}
