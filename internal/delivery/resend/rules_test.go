package resend

import (
	"errors"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/testkit/testenv"
)

// In these tests, the PatientID of an image such as "a.CT1" is "a". Its Modality and its StudyDescription are "CT".

var (
	onlyCT     = rules.Texts{Match: []string{"ModalitiesInStudy=CT"}}
	noResearch = rules.Texts{Exclude: []string{"PatientID=res*", "StudyDescription=XA"}}
)

func modalityOf(image string) string {
	_, name, _ := strings.Cut(image, ".")
	return strings.TrimRight(name, "0123456789")
}

func (d *fakeDatabase) describeForRules(study, child string) (any, error) {
	var series []any
	for _, image := range d.expandLocked(study) {
		series = append(series, map[string]any{"Instances": []string{image}, "MainDicomTags": map[string]string{"Modality": modalityOf(image)}})
	}
	switch {
	case len(series) == 0:
		return nil, orthanc.ErrNotFound
	case child == "":
		return map[string]any{"PatientMainDicomTags": map[string]string{"PatientID": study}}, nil
	}
	return series, nil
}

func (d *fakeDatabase) serveTags(image string) (any, error) {
	if d.unreadable != "" && strings.HasPrefix(image, d.unreadable) {
		return nil, errors.New("the file is missing")
	}
	return map[string]string{"0008,1030": modalityOf(image)}, nil
}

func putRules(t *testing.T, registry *rules.Registry, texts rules.Texts) *rules.Registry {
	t.Helper()
	set, err := texts.Parse()
	if err != nil {
		t.Fatal(err)
	}
	registry.Put("pacs", set)
	return registry
}

func (m *member) changeRules(texts rules.Texts) { putRules(m.T, m.orthanc.rules, texts) }

func withRules(t *testing.T, texts rules.Texts, test func(*member)) {
	t.Helper()
	for name, isShared := range map[string]bool{"SQLite": false, "shared": true} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{shared: isShared, identifier: "one", host: "one", rules: putRules(t, new(rules.Registry), texts)}, test)
		})
	}
}

func TestRules_LeftOutImagesFollowALateSeriesOnce(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, end := range waysToEnd {
		t.Run(name, func(t *testing.T) {
			withRules(t, onlyCT, func(m *member) {
				m.receive("a.SR1", "a.SR2", "a.SR3", "b.MR1", "c.CT1")
				m.wantArrivals(dueTime, "c.CT1")
				m.receive("a.PR1")
				m.delete("a.SR3")
				m.wantArrivals(dueTime)
				m.wantBacklog()
				if counts := m.orthanc.rules.Counts("pacs"); counts.LeftOut != 2 {
					m.Errorf("the counts are %+v", counts)
				}
				m = m.restartAfter(end)
				m.receive("a.CT1")
				m.wantArrivals(dueTime, "a.CT1", "a.PR1", "a.SR1", "a.SR2")
				m = m.restartAfter(end)
				m.receive("a.CT2")
				m.wantArrivals(time.Hour, "a.CT2")
				m.wantBacklog()
			})
		})
	}
}

func TestRules_OlderAndDroppedImagesDoNotFollow(t *testing.T) {
	inSite(t, func(s *site) {
		s.store("a.OT1")
		s.wait(time.Minute)
		m := s.start(orthancOptions{server: &forwardedPacs, rules: putRules(t, new(rules.Registry), onlyCT)})
		m.receive("a.SR1", "a.SR2")
		m.wait(dueTime)
		m.fail("a.SR2")
		m.mustDrop(Selection{Study: "a", IsImplied: true}) // This drop does not withhold the study.
		m.receive("a.CT1")
		m.wantArrivals(time.Hour, "a.CT1", "a.SR1")
	})
}

func TestRules_AChangeSendsNoOldImage(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, next := range map[string]rules.Texts{"other rules": noResearch, "no rules": {}} {
		t.Run(name, func(t *testing.T) {
			withRules(t, onlyCT, func(m *member) {
				release := m.hang("first") // This keeps the position below the other studies.
				m.receive("first.CT1", "a.MR1", "b.MR1")
				m.wait(dueTime)
				m.kill()
				release()
				m.changeRules(next)
				m = m.start(m.orthanc.orthancOptions)
				m.receive("a.MR2")
				m.wantArrivals(time.Hour, "a.MR2", "first.CT1")
			})
		})
	}
}

// The late series fills an order of its own, which is marked while the earlier images are still on their way.
func TestRules_LeftOutImagesFollowAfterACrash(t *testing.T) {
	inSite(t, func(s *site) {
		m := s.start(orthancOptions{server: &forwardedPacs, workers: 4, rules: putRules(t, new(rules.Registry), onlyCT)})
		early := numbered("a.SR%d", MaxOrderSize)
		m.receive(early...)
		m.wait(dueTime)
		release := m.occupyWorkers(4)
		m.receive("a.CT1")
		m.wait(dueTime)
		for _, j := range m.openJobsOf("a") {
			if len(j.instances) > 1 {
				m.locked(func() { j.gate = make(chan struct{}) })
			}
		}
		release()
		m.wantArrivals(dueTime, "a.CT1")
		m.restartAfter((*member).kill).wantArrivals(time.Hour, early...)
	})
}

func TestRules_SeveralOrthancsSendALateMatchOnce(t *testing.T) {
	inSite(t, func(s *site) {
		var members []*member
		for _, name := range []string{"one", "two", "three"} {
			members = append(members, s.start(orthancOptions{server: &forwardedPacs, shared: true, identifier: name, host: name, rules: putRules(t, new(rules.Registry), onlyCT)}))
		}
		members[0].receive("a.SR1", "b.MR1")
		s.wantArrivals(time.Minute)
		members[0].kill()
		members[1].receive("a.CT1")
		s.wantArrivals(time.Hour, "a.CT1", "a.SR1")
		members[2].wantBacklog()
	})
}

func TestRules_ALateSeriesEndsTheSending(t *testing.T) {
	withRules(t, noResearch, func(m *member) {
		m.receive("a.CT1")
		m.wantArrivals(dueTime, "a.CT1")
		m.receive("a.XA1")
		m.wait(dueTime)
		m.receive("a.CT2")
		m.wantArrivals(time.Hour)
		m.wantBacklog()
	})
}

func TestRules_StopAJobThatWaitsForAWorker(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, change := range map[string]func(*member){
		"a reload":      func(m *member) { m.changeRules(rules.Texts{Exclude: []string{"PatientID=a"}}) },
		"a late series": func(m *member) { m.receive("a.XA1") },
	} {
		t.Run(name, func(t *testing.T) {
			withRules(t, noResearch, func(m *member) {
				release := m.occupyWorkers(2)
				m.receive("a.CT1")
				m.wait(dueTime)
				if len(m.openJobsOf("a")) != 1 {
					m.Fatal("the study has no job")
				}
				change(m)
				m.receive("b.CT1")
				release()
				m.wantArrivals(time.Hour, "b.CT1")
				m.wantBacklog("left_out a.CT1")
			})
		})
	}
}

func TestRules_AWaitingStudyIsHeldUntilItIsNamed(t *testing.T) {
	testenv.SkipIfShort(t)
	withRules(t, rules.Texts{}, func(m *member) {
		m.setDown(true)
		m.receive("a.CT1", "res1.CT1", "res2.CT1", "res3.CT1")
		m.wait(dueTime)
		m.changeRules(noResearch)
		m.setDown(false)
		m.resend(Selection{Study: "res1"}, 1) // The operator has not been told yet that the study is left out.
		m.wantArrivals(time.Hour, "a.CT1")
		m = m.restartAfter((*member).stop)
		m.resend(Selection{}, 0)
		m.resend(Selection{State: StateHeld}, 3)
		m.wantArrivals(time.Hour)
		m.wantBacklog("left_out res1.CT1", "left_out res2.CT1", "left_out res3.CT1")
		m.resend(Selection{Study: "res1"}, 1)
		m.delete("res2")
		m.wantArrivals(time.Hour, "res1.CT1")
		m.wantBacklog("left_out res3.CT1")
		m.changeRules(onlyCT)
		m.wantArrivals(time.Hour)
		m.resend(Selection{State: StateHeld}, 1)
		m.wantArrivals(time.Minute, "res3.CT1")
	})
}

func TestRules_WithSeveralServersOnlyNamingTheServerOverridesThem(t *testing.T) {
	testenv.SkipIfShort(t)
	withRules(t, rules.Texts{}, func(m *member) {
		m.configure(Server{Name: "pacs", URL: pacsURL, Forward: true}, Server{Name: "other", URL: otherURL})
		m.setDown(true)
		m.receive("res1.CT1")
		m.wait(dueTime)
		m.changeRules(noResearch)
		m.setDown(false)
		for range 2 {
			m.resend(Selection{Study: "res1"}, 1)
			m.wantArrivals(time.Hour)
			m.wantBacklog("left_out res1.CT1")
		}
		m.resend(Selection{Study: "res1", Server: "pacs"}, 1)
		m.wantArrivals(time.Hour, "res1.CT1")
	})
}

func TestRules_ASelectionWithASnapshotNeverOverridesThem(t *testing.T) {
	withOrthanc(t, orthancOptions{rules: putRules(t, new(rules.Registry), noResearch)}, func(m *member) {
		m.fail("res1")
		m.wantArrivals(time.Hour)
		counted := map[Fingerprint]bool{m.engine.List(m.Context())[0].Fingerprint(): true}
		m.resend(Selection{Server: "pacs", Study: "res1", State: StateHeld, Counted: counted}, 1)
		m.wantArrivals(time.Hour)
		m.wantBacklog("left_out res1.1")
	})
}

func TestRules_AUsersJobIsSentButNotRepeated(t *testing.T) {
	withOrthanc(t, orthancOptions{rules: putRules(t, new(rules.Registry), noResearch)}, func(m *member) {
		m.send("res1")
		m.fail("res2")
		m.wantArrivals(time.Hour, "res1.1")
		m.wantBacklog("left_out res2.1")
	})
}

func TestRules_AnUnreadableStudyIsListedAndHoldsUpNoOther(t *testing.T) {
	withRules(t, noResearch, func(m *member) {
		m.locked(func() { m.db.unreadable = "bad" })
		m.receive("bad1.CT1", "bad2.CT1", "bad3.XA1")
		m.wantArrivals(time.Minute)
		m.wantBacklog("waiting bad1.CT1", "waiting bad2.CT1", "waiting bad3.XA1")
		m.receive("a.CT1")
		m.wantArrivals(dueTime, "a.CT1")
		m.locked(func() { m.db.unreadable = "" })
		m.wantArrivals(time.Hour, "bad1.CT1", "bad2.CT1")
		m.wantBacklog("left_out bad3.XA1")
	})
}

func TestRules_DeletingAStableStudyIsALossOnlyIfItWasSelected(t *testing.T) {
	withRules(t, onlyCT, func(m *member) {
		m.receive("a.SR1", "b.SR1")
		m.wait(time.Second)
		m.receive("b.CT1")
		m.wait(stableAge / 2)
		for _, study := range []string{"a", "b"} {
			m.forwarder.StudyStable(study)
			m.wait(time.Millisecond)
			m.delete(study)
		}
		m.wantArrivals(time.Hour)
		m.wantBacklog("lost b.CT1 b.SR1")
	})
}

func TestRules_DeletingAStudyThatALaterSeriesExcludesIsNoLoss(t *testing.T) {
	withRules(t, noResearch, func(m *member) {
		m.receive("a.SR1")
		m.wait(time.Second)
		m.receive("a.XA1")
		m.wait(stableAge / 2)
		m.forwarder.StudyStable("a")
		m.wait(time.Millisecond)
		m.delete("a")
		m.wantArrivals(time.Hour)
		m.wantBacklog()
	})
}
