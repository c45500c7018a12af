package resend

import (
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/domain/upload"
)

func recordURI(study string) string { return "/studies/" + study + "/metadata/" + droprecord.Metadata }

// wantRecorded checks which of Orthanc's images are recorded as dropped for a server.
func (s *site) wantRecorded(server string, want ...string) {
	s.Helper()
	var got []string
	s.locked(func() {
		for id := range s.db.instances {
			if record, _ := droprecord.Parse(s.db.metadata[recordURI(studyOf(id))]); record.Has(server, id) {
				got = append(got, id)
			}
		}
	})
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		s.Errorf("%d images are recorded for %s, want %d: %.20q", len(got), server, len(want), got[:min(len(got), 10)])
	}
}

func (m *member) mustDrop(selection Selection) Selected {
	m.Helper()
	selected, err := m.engine.Drop(m.Context(), selection)
	if err != nil {
		m.Fatal(err)
	}
	return selected
}

func TestDrop_RecordsExactlyTheDroppedImagesBeforeItReturns(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.send("a.1")
		m.fail("a.2", "b.1")
		if selected := m.mustDrop(Selection{Server: "alias", Study: "a"}); selected.Unrecorded != 0 {
			m.Errorf("the drop returns %+v", selected)
		}
		m.wantRecorded("pacs", "a.1", "a.2") // The study is withheld as a whole.
		m.send("b.2")
		m.mustDrop(Selection{})
		m.wantRecorded("pacs", "a.1", "a.2", "b.1")
		m.wantRecorded("alias", "a.1", "a.2", "b.1") // forward.lua may know the server by this name.
		m.wantRecorded("other")
	})
}

func TestDrop_OfManyStudiesReturnsEarlyAndIsRecordedDespiteARestart(t *testing.T) {
	for name, end := range waysToEnd {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
				images := numbered("s%d.1", 2000)
				m.fail(images...)
				m.wait(time.Minute)
				m.locked(func() { m.orthanc.markDelay = 10 * time.Millisecond })
				startedAt := time.Now()
				selected := m.mustDrop(Selection{})
				if took := time.Since(startedAt); took > 2*actionTimeout || selected.Unrecorded == 0 {
					m.Errorf("the drop took %v, and left %d studies to record", took, selected.Unrecorded)
				}
				m = m.restartAfter(end)
				m.wait(time.Minute)
				m.wantRecorded("pacs", images...)
				m.wantBacklog()
				if m.logged("damaged") > 0 {
					m.Error("the journal counts as damaged")
				}
			})
		})
	}
}

func TestDrop_ReportsAFailedRecordAndRepeatsIt(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a", "b")
		m.locked(func() { m.orthanc.throwsBelow = "/studies/a/metadata/" })
		if selected := m.mustDrop(Selection{}); selected.Studies != 2 || selected.Unrecorded != 1 {
			m.Errorf("the drop returns %+v", selected)
		}
		m.wait(2 * time.Minute)
		m.wantRecorded("pacs", "b.1")
		if fault := m.engine.Summary().Fault; fault == nil || fault.Activity != "record dropped images" {
			m.Errorf("the fault is %+v", fault)
		}
		if count := m.engine.Summary().UnrecordedDrops; count != 1 {
			m.Errorf("%d drops are unrecorded, want 1", count)
		}
		m.locked(func() { m.orthanc.throwsBelow = "" })
		m.wait(time.Minute)
		if count := m.engine.Summary().UnrecordedDrops; count != 0 {
			m.Errorf("%d drops are still unrecorded", count)
		}
		m.wantRecorded("pacs", "a.1", "b.1")
		if fault := m.engine.Summary().Fault; fault != nil {
			m.Errorf("the fault is still %+v", fault)
		}
	})
}

func TestDrop_SaysThatAReadOnlyOrthancRecordsNothing(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true, readOnly: true}, func(m *member) {
		m.fail("a")
		if selected := m.mustDrop(Selection{}); !selected.IsReadOnly || selected.Unrecorded != 1 {
			m.Errorf("the drop returns %+v", selected)
		}
		m.wantRecorded("pacs")
	})
}

func TestAcknowledge_RecordsNoDrop(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.store("a.2")
		m.fail("a.1")
		m.delete("a.1")
		m.wait(time.Minute)
		if _, err := m.engine.Acknowledge(m.Context(), Selection{Study: "a"}); err != nil {
			m.Fatal(err)
		}
		m.store("a.1")
		m.wantRecorded("pacs")
	})
}

func TestDrop_CoversFurtherServersInAnyStateButNoOtherStudy(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a")
		m.respondWith(map[string]upload.Outcome{"a.1": upload.OutcomeRefused, "b.1": upload.OutcomeRefused})
		m.submit("other", nil, "a", "b")
		m.wait(2 * time.Second)
		m.mustDrop(Selection{Server: "pacs", Study: "a", State: StateWaiting, AlsoFor: []string{"other"}})
		m.wantBacklog("refused b.1")
		m.wantRecorded("pacs", "a.1")
		m.wantRecorded("other", "a.1")
	})
}

func TestDrop_RecordsTheQueuedImagesAndNamesAServerThatOnlyQueuesTheStudy(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.listFirstImage()
		m.configure(forwardedPacs, Server{Name: "other", URL: otherURL, Forward: true})
		m.occupyWorkers(2)
		m.wait(2 * time.Second)
		m.receive("a.later")
		m.wait(dueTime)
		selected := m.mustDrop(Selection{Server: "pacs", Study: "a"})
		if len(selected.Withheld) != 1 || !slices.Equal(m.engine.ServersQueuing("a"), []string{"other"}) {
			m.Errorf("the drop returns %+v", selected)
		}
		m.wantRecorded("pacs", "a.first", "a.later")
		m.wantRecorded("other")
	})
}

func TestDrop_GivesUpOnlyRejectedImagesDespiteARestart(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("waiting.1", "both.1")
		m.respondWith(map[string]upload.Outcome{"rejected.1": upload.OutcomeRefused, "both.2": upload.OutcomeRefused})
		m.submit("pacs", nil, "rejected.1", "both.2")
		m.wait(2 * time.Second)
		m.locked(func() { m.orthanc.throwsBelow = "/studies/rejected/metadata/" })
		m.mustDrop(Selection{})
		m = m.restartAfter((*member).kill)
		m.wait(time.Minute)
		m.wantRecorded("pacs", "both.1", "both.2", "rejected.1", "waiting.1")
		m.wantRecorded("pacs/given_up", "rejected.1")
	})
}
