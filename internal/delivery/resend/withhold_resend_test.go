package resend

import (
	"errors"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/upload"
)

// dropBeforeAJobFails drops the study "dropped" while a user's job for it is queued, and then has that job fail.
func (m *member) dropBeforeAJobFails(headers map[string]string) *fakeJob {
	m.fail("dropped")
	release := m.occupyWorkers(2)
	j := m.submit("pacs", headers, "dropped")
	m.wait(time.Second)
	m.drop("dropped", 1)
	m.setDown(true)
	release()
	m.wait(5 * time.Second)
	m.setDown(false)
	return j
}

// holdAfterCancel holds the study "cancelled", as the cancel of one of its resend jobs does.
func (m *member) holdAfterCancel() {
	m.fail("cancelled")
	m.engine.rt.WithLock(func() {
		m.engine.backlog.HoldRest(archives.NewDestination("pacs", pacsURL), "cancelled", causeCancelled, func(string) bool { return false })
	})
}

// wantLeftDropped makes a request that must succeed, and leave one dropped study and no other.
func (m *member) wantLeftDropped(selection Selection, studies int) {
	m.Helper()
	selected, err := m.engine.Resend(m.Context(), selection)
	if err != nil || selected.Studies != studies || selected.LeftHeld != 1 || selected.LeftDropped != 1 {
		m.Errorf("Resend(%+v) = %+v, %v, want %d studies, and one that is left", selection, selected, err, studies)
	}
}

func TestBulkResend_LeavesOnlyTheDroppedStudy(t *testing.T) {
	moved := Server{Name: "pacs", URL: "https://moved.example/dicom-web"}
	for name, meanwhile := range map[string]func(*member) *member{
		"at once":       func(m *member) *member { return m },
		"after a stop":  func(m *member) *member { return m.restartAfter((*member).stop) },
		"after a crash": func(m *member) *member { return m.restartAfter((*member).kill) },
		"with a new Url": func(m *member) *member {
			m.configure(moved)
			return m
		},
		"on another Orthanc": func(m *member) *member {
			return m.start(orthancOptions{manual: true, shared: true, identifier: "two", host: "two"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{manual: true, shared: name == "on another Orthanc", identifier: "one", host: "one"}, func(m *member) {
				m.dropBeforeAJobFails(nil)
				m.holdAfterCancel()
				m.respondWith(map[string]upload.Outcome{"refused.1": upload.OutcomeRefused})
				m.send("refused")
				m.respond(nil)
				m.fail("waiting")
				m.wait(time.Minute)
				m.wantBacklog("cancelled dropped.1", "cancelled cancelled.1", "refused refused.1", "waiting waiting.1")

				m = meanwhile(m)
				m.wait(time.Minute)
				held := Selection{Server: "pacs", State: StateHeld}
				at := ""
				if name == "with a new Url" { // That holds the waiting study too.
					at = moved.URL + " "
					m.wantLeftDropped(held, 3)
				} else {
					m.wantLeftDropped(held, 2)
					m.resend(Selection{}, 1)
				}
				m.wantArrivals(time.Minute, at+"cancelled.1", at+"refused.1", at+"waiting.1")
				m.wantLeftDropped(held, 0)
				m.wantArrivals(longWait)
				m.wantBacklog("cancelled dropped.1")
				if entries := m.engine.List(m.Context()); len(entries) == 0 || !entries[0].WasDropped {
					m.Errorf("no entry says that the study was dropped: %+v", entries)
				}

				m.resend(Selection{Server: "pacs", Study: "dropped"}, 1)
				m.wantArrivals(time.Minute, at+"dropped.1")
			})
		})
	}
}

func TestBulkResend_LeavesADroppedStudyWhoseJobHadItsOwnHeaders(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.dropBeforeAJobFails(map[string]string{"X-Tenant": "north"})
		m.wantLeftDropped(Selection{State: StateHeld}, 0)
		m.wantArrivals(longWait)
		m.wantBacklog("headers dropped.1")
	})
}

func TestResend_OfAJobLeavesADroppedStudy(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		j := m.dropBeforeAJobFails(nil)
		m.wantLeftDropped(Selection{Job: j.id}, 0)
		if selected, err := m.engine.Resend(m.Context(), Selection{Job: "another"}); !errors.Is(err, ErrNoMatch) || selected.LeftHeld > 0 {
			m.Errorf("the resend of another job returns %+v, %v", selected, err)
		}
		m.wantArrivals(longWait)
	})
}

// A request that comes while the list is still being read is repeated for the studies that enter it.
func TestBulkResend_ThatStaysOpenLeavesADroppedStudy(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.dropBeforeAJobFails(nil)
		m.holdAfterCancel()
		m.engine.rt.WithLock(func() {
			m.engine.sender.openRequests = []openRequest{{selection: Selection{State: StateHeld}, at: time.Now()}}
			m.engine.sender.repeatOpenRequestsLocked()
		})
		m.wantArrivals(longWait, "cancelled.1")
	})
}

func TestResend_ByNameSendsTheHeldImagesOfADroppedStudy(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.dropBeforeAJobFails(nil)
		release := m.occupyWorkers(2)
		m.resend(Selection{Server: "pacs", Study: "dropped"}, 1)
		if entry := m.engine.List(m.Context())[0]; entry.WasDropped {
			m.Errorf("the entry is %+v", entry)
		}
		release()
		m.wantArrivals(time.Minute, "dropped.1")
	})
}
