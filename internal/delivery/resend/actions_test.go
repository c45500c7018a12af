package resend

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestAcknowledge_SelectsEntriesWithoutAServerOrStudyOnTheirOwn(t *testing.T) {
	for selection, left := range map[*Selection][]string{
		{Server: Unknown}:                 {"lost deleted.1", "lost known.1"},
		{Server: Unknown, Study: Unknown}: {"lost deleted.1", "lost known.1"},
		{Server: "pacs", Study: Unknown}:  {"lost 1 jobs", "lost known.1"},
		{Study: Unknown}:                  {"lost known.1"},
	} {
		withOrthanc(t, orthancOptions{dicomWeb: "1.20", workers: 1, manual: true}, func(m *member) {
			m.fail("known")
			m.delete("known")
			m.hang("")
			m.send("deleted.1")
			m.delete("deleted")
			m.send("queued")
			m = m.restartAfter((*member).kill)
			m.wantBacklog("lost 1 jobs", "lost deleted.1", "lost known.1")
			if _, err := m.engine.Acknowledge(m.Context(), *selection); err != nil {
				m.Errorf("%+v: %v", selection, err)
			}
			m.wantBacklog(left...)
		})
	}
}

// The advice for the entry checks the archive from that time on.
func TestLostJob_IsDatedByItsSubmissionAndNotByTheNextStart(t *testing.T) {
	for name, end := range waysToEnd {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{dicomWeb: "1.20", workers: 1, manual: true}, func(m *member) {
				m.occupyWorkers(1)
				submittedAt := time.Now()
				m.send("queued")
				end(m)
				m.wait(72 * time.Hour)
				m = m.start(m.orthanc.orthancOptions)
				m.wantBacklog("lost 1 jobs")
				if since := m.engine.Summary().Total.Lost.OldestAt; since.Sub(submittedAt).Abs() > time.Minute {
					m.Errorf("the entry is dated %v, but the job was submitted at %v", since, submittedAt)
				}
			})
		})
	}
}

func TestAcknowledge_PrefersAServerThatIsCalledUnknown(t *testing.T) {
	withOrthanc(t, orthancOptions{dicomWeb: "1.20", workers: 1, manual: true}, func(m *member) {
		m.hang("")
		m.send("running")
		m.send("queued")
		m = m.restartAfter((*member).kill)
		m.configure(Server{Name: "pacs", URL: pacsURL}, Server{Name: Unknown, URL: otherURL})
		_, _ = m.engine.Acknowledge(m.Context(), Selection{Server: Unknown})
		m.wantBacklog("waiting running.1", "lost 1 jobs")
	})
}

// queueBehindSlowUpload makes images due while the only job hangs.
func (m *member) queueBehindSlowUpload(images ...string) (release func()) {
	release = m.hang("slow")
	m.receive("slow.1")
	m.wait(dueTime)
	m.receive(images...)
	m.wait(dueTime)
	return release
}

func TestDrop_OfAHeldEntryKeepsTheQueuedImages(t *testing.T) {
	for _, selection := range []Selection{{Study: "a", State: StateHeld}, {Study: "a"}, {Server: "pacs"}} {
		withForwarder(t, orthancOptions{}, func(m *member) {
			m.respondWith(map[string]upload.Outcome{"a.1": upload.OutcomeRefused})
			m.receive("a.1")
			m.wait(dueTime)
			m.respond(nil)
			release := m.queueBehindSlowUpload("a.2")
			m.wantBacklog("refused a.1")
			if cause := m.engine.Summary().Servers["pacs"].HeldCause; cause != m.engine.List(m.Context())[0].Cause {
				m.Errorf("the summary gives the cause %q", cause)
			}
			if selected, err := m.engine.Drop(m.Context(), selection); selected.Instances != 1 || err != nil {
				m.Errorf("%+v: dropped %+v, %v", selection, selected, err)
			}
			release()
			m.wantArrivals(time.Minute, "a.2", "slow.1")
		})
	}
}

func TestDrop_OfAWaitingStudyTakesItsQueuedImages(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receiveInOutage(1)
		m.setDown(false)
		release := m.queueBehindSlowUpload("s00.2", "s00.3")
		m.wantBacklog("waiting s00.1")
		selected, _ := m.engine.Drop(m.Context(), Selection{Study: "s00"})
		if selected.Studies != 1 || selected.Instances != 1 {
			m.Errorf("dropped %+v", selected)
		}
		release()
		m.wantArrivals(longWait, "slow.1")
	})
}

func TestDrop_ByServerLeavesEveryStudyOfAnOutage(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, pass := range map[string]func(*member) *member{
		"at its start":    func(m *member) *member { return m },
		"after an hour":   func(m *member) *member { m.wait(time.Hour); return m },
		"after a restart": func(m *member) *member { return m.restartAfter((*member).kill) },
		"just after it":   func(m *member) *member { m.setDown(false); m.resend(Selection{Study: "s00"}, 1); return m },
	} {
		for _, count := range []int{1, 2, 7} {
			withForwarder(t, orthancOptions{}, func(m *member) {
				images := m.receiveInOutage(count)
				m = pass(m)
				if selected, _ := m.engine.Drop(m.Context(), Selection{Server: "pacs"}); selected.Studies > 0 {
					m.Errorf("%s, with %d studies: dropped %+v", name, count, selected)
				}
				m.setDown(false)
				m.wantArrivals(longWait, images...)
			})
		}
	}
}

func TestDrop_ByServerTakesAStudyThatFailsWhileOthersArrive(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.failByName()
		m.receive("500-1.1")
		m.wait(dueTime)
		m.receive("good.1")
		m.wait(2 * retryDelay)
		selected, _ := m.engine.Drop(m.Context(), Selection{Server: "pacs"})
		if !slices.Equal(selected.Names, []StudyName{{"pacs", "500-1"}}) {
			m.Errorf("dropped %+v", selected)
		}
	})
}

// Status 500 may be the fault of a study, so three studies are too few to show an outage.
func TestDrop_ByServerLeavesTheStudiesOfAnOutageWithStatus500(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receive("earlier.1")
		m.wantArrivals(dueTime, "earlier.1")
		m.setLine(fakeLine{outageStatus: 500})
		m.receive("a.1", "b.1", "c.1")
		m.wait(12 * time.Minute)
		m.setLine(fakeLine{})
		m.receive("new.1")
		m.wantArrivals(dueTime, "new.1")
		m.wantNoStudyAtFault()
		m.wantArrivals(longWait, "a.1", "b.1", "c.1")
	})
}

// The archive stores only images of the study itself, in smaller jobs or in later ones.
func TestDrop_ByServerLeavesAStudyThatIsArriving(t *testing.T) {
	t.Run("in smaller jobs", func(t *testing.T) {
		withForwarder(t, orthancOptions{}, func(m *member) {
			m.setLine(fakeLine{speed: tenMbit, resetInterval: 90 * time.Second})
			images := m.receiveCT("a", 250)
			for range 120 {
				m.wait(5 * time.Second)
				m.wantNoStudyAtFault()
			}
			m.wantArrivals(0, images...)
		})
	})
	t.Run("in later jobs", func(t *testing.T) {
		withForwarder(t, orthancOptions{}, func(m *member) {
			m.listFirstImage()
			for _, image := range numbered("a.later%d", 12) {
				m.receive(image)
				m.wantArrivals(dueTime+5*time.Second, image)
				m.wait(time.Minute)
				m.wantNoStudyAtFault()
			}
		})
	})
}

// wantNoStudyAtFault checks that no study is said to keep failing, and that a drop by server takes none.
func (m *member) wantNoStudyAtFault() {
	m.Helper()
	stuck := m.engine.Summary().Servers["pacs"].Stuck.Studies
	if selected, _ := m.engine.Drop(m.Context(), Selection{Server: "pacs"}); stuck > 0 || selected.Studies > 0 {
		m.Fatalf("%d studies count as stuck, and the drop has taken %+v", stuck, selected)
	}
}

func TestDrop_NamesABoundedNumberOfStudies(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail(numbered("s%02d", maxNamedStudies+3)...)
		selected, _ := m.engine.Drop(m.Context(), Selection{Server: "pacs"})
		if ids := selected.DescribeIDs(); strings.Count(ids, "s") != maxNamedStudies || !strings.HasSuffix(ids, " and 3 more") {
			m.Errorf("the ids are %q", ids)
		}
	})
}

func TestResend_ThatFailsGivesTheSummaryItsCause(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a")
		before := m.engine.Summary().Servers["pacs"].RetryCause
		m.setDown(true)
		m.resendAndWait()
		if after := m.engine.Summary().Servers["pacs"].RetryCause; before.Text != "" || after.Text != "the archive is down" {
			m.Errorf("the cause is %q before the resend, and %q after it", before, after)
		}
	})
}

// hasCounts compares all fields except the names.
func hasCounts(got, want Selected) bool {
	got.Names = nil
	return reflect.DeepEqual(got, want)
}

func TestDrop_NamesEachServerOfAStudy(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.setDown(true)
		m.send("a")
		m.submit("other", nil, "a")
		m.wait(2 * time.Second)
		if selected, _ := m.engine.Drop(m.Context(), Selection{Study: "a"}); selected.DescribeIDs() != "a for pacs, a for other" {
			m.Errorf("the drop names %q", selected.DescribeIDs())
		}
	})
}
