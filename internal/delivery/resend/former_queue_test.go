package resend

import (
	"errors"
	"slices"
	"testing"
	"time"
)

const formerQueueSize = 20

var pacsWithoutForward = Server{Name: "pacs", URL: pacsURL}

// withFormerQueue queues studies that are not due, and then replaces the server. Orthanc is so slow that
// listing them takes longer than any action waits.
func withFormerQueue(t *testing.T, next Server, restarts bool, test func(m *member, images []string)) {
	t.Helper()
	withForwarder(t, orthancOptions{}, func(m *member) {
		images := numbered("s%02d.1", formerQueueSize)
		m.receive(images...)
		m.wait(2 * time.Second)
		if restarts {
			m.stop()
			options := m.orthanc.orthancOptions
			options.server = &next
			options.initialMarkDelay = 400 * time.Millisecond
			m = m.start(options)
		} else {
			m.locked(func() { m.orthanc.markDelay = 400 * time.Millisecond })
			m.configure(next)
		}
		test(m, images)
	})
}

func TestResend_SendsTheWholeFormerQueue(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		withFormerQueue(t, pacsWithoutForward, restarts, func(m *member, images []string) {
			if p := m.resendAndWait(); p.Confirmed != len(images) || p.Requested != len(images) || p.Error != "" {
				m.Errorf("with restart %v, the progress is %+v", restarts, p)
			}
			m.wantArrivals(0, images...)
			if m.engine.Summary().Servers["pacs"].HasFormerQueue {
				m.Error("the list is still called incomplete")
			}
		})
	}
}

func TestResend_FailsIfTheFormerQueueDoesNotArrive(t *testing.T) {
	withFormerQueue(t, pacsWithoutForward, false, func(m *member, images []string) {
		m.setDown(true)
		if p := m.resendAndWait(); p.Failed != len(images) {
			m.Errorf("the progress is %+v", p)
		}
	})
}

func TestResend_GivesUpOnAFormerQueueThatIsNotListed(t *testing.T) {
	withFormerQueue(t, pacsWithoutForward, false, func(m *member, _ []string) {
		m.forwarder.Kill()
		if _, err := m.engine.Resend(m.Context(), Selection{}); err != nil {
			m.Fatal(err)
		}
		m.wait(formerQueueTimeout)
		if p := m.awaitResend(); p.Error != errorQueueUnread {
			m.Errorf("the progress is %+v", p)
		}
	})
}

func TestResend_FollowsAFormerQueueThatGetsForwardAgain(t *testing.T) {
	withFormerQueue(t, pacsWithoutForward, false, func(m *member, images []string) {
		if _, err := m.engine.Resend(m.Context(), Selection{}); err != nil {
			m.Fatal(err)
		}
		m.configure(forwardedPacs)
		if p := m.awaitResend(); p.Confirmed != len(images) {
			m.Errorf("the progress is %+v", p)
		}
		m.wantArrivals(0, images...)
	})
}

func TestResend_SendsNoHeldStudyOfAFormerQueue(t *testing.T) {
	for _, next := range []Server{{Name: "pacs", URL: otherURL}, {Name: "pacs", URL: otherURL, Forward: true}, {Name: "renamed", URL: pacsURL}} {
		withFormerQueue(t, next, false, func(m *member, images []string) {
			selected, err := m.engine.Resend(m.Context(), Selection{})
			if err != nil || !selected.IsListIncomplete || selected.AwaitsFormerQueue {
				m.Errorf("with %+v, Resend = %+v, %v", next, selected, err)
			}
			m.wantArrivals(5 * time.Minute)
			if held := m.engine.Summary().Total.Held.Studies; held != len(images) {
				m.Errorf("with %+v, %d studies are held", next, held)
			}
		})
	}
}

func TestResend_OfHeldStudiesCoversOnlyTheListedPartOfAFormerQueue(t *testing.T) {
	withFormerQueue(t, Server{Name: "pacs", URL: otherURL}, false, func(m *member, images []string) {
		selected, err := m.engine.Resend(m.Context(), Selection{State: StateHeld})
		m.wait(5 * time.Minute)
		if arrived := len(m.arrivals()); err != nil || !selected.IsListIncomplete || arrived != selected.Studies || arrived == len(images) {
			m.Errorf("Resend = %+v, %v, and %d images have arrived", selected, err, arrived)
		}
	})
}

// An operator turns Forward off to keep studies back, which an earlier request must not undo.
func TestResend_DoesNotCoverAQueueThatLosesForwardLater(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		release := m.hang("")
		m.receive("due.1")
		m.wait(dueTime)
		m.receive("later.1")
		m.resend(Selection{}, 0)
		m.configure(pacsWithoutForward)
		release()
		m.wantArrivals(5*time.Minute, "due.1")
		m.wantBacklog("waiting later.1")
	})
}

func TestDrop_SaysThatAFormerQueueIsNotListedYet(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		withFormerQueue(t, pacsWithoutForward, restarts, func(m *member, images []string) {
			if _, err := m.engine.Drop(m.Context(), Selection{Study: studyOf(slices.Max(images))}); !errors.Is(err, ErrListIncomplete) {
				m.Errorf("with restart %v, the drop of the newest study returns %v", restarts, err)
			}
			first, _ := m.engine.Drop(m.Context(), Selection{Server: "pacs"})
			if !first.IsListIncomplete || !restarts && !m.engine.Summary().Servers["pacs"].HasFormerQueue {
				m.Errorf("with restart %v, the first drop is %+v", restarts, first)
			}
			m.wait(5 * time.Minute)
			second, _ := m.engine.Drop(m.Context(), Selection{Server: "pacs"})
			if second.IsListIncomplete || first.Studies+second.Studies != len(images) {
				m.Errorf("with restart %v, the drops are %+v and %+v", restarts, first, second)
			}
			m.wantArrivals(time.Minute)
		})
	}
}

func TestSummary_HasNoFormerQueueAtAnOrdinarySite(t *testing.T) {
	for _, server := range []Server{forwardedPacs, pacsWithoutForward} {
		withOrthanc(t, orthancOptions{server: &server}, func(m *member) {
			m.receive(numbered("s%d.1", 3)...)
			selected, err := m.engine.Resend(m.Context(), Selection{})
			if err != nil || selected.IsListIncomplete || selected.AwaitsFormerQueue || m.engine.Summary().Servers["pacs"].HasFormerQueue {
				m.Errorf("with %+v, Resend = %+v, %v", server, selected, err)
			}
		})
	}
}
