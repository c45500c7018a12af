package resend

import (
	"testing"
	"time"

	"orthanc-oauth/internal/domain/upload"
)

// count returns a selection of the entries that are now in the list.
func (m *member) count() Selection {
	selection := Selection{Counted: map[Fingerprint]bool{}}
	for _, e := range m.listed(Selection{}) {
		selection.Counted[e.Fingerprint()] = true
	}
	return selection
}

func TestDrop_TakesOnlyTheCountedStudies(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a")
		counted := m.count()
		m.fail("b")
		if names := m.mustDrop(counted).Names; len(names) != 1 || names[0].Study != "a" || len(m.listed(Selection{})) != 1 {
			m.Errorf("the drop has taken %v", names)
		}
	})
}

func TestResend_SendsOnlyTheCountedHeldStudies(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.respondWith(map[string]upload.Outcome{"a.1": upload.OutcomeRefused, "b.1": upload.OutcomeRefused})
		m.send("a")
		counted := m.count()
		counted.State = StateHeld
		m.send("b")
		m.respond(nil)
		m.takeStored()
		m.resend(counted, 1)
		m.wantArrivals(time.Minute, "a.1")
	})
}

func TestAcknowledge_KeepsAnEntryForUnknownStudiesThatHasGrown(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		server := Server{Name: "pacs", URL: "https://pacs/"}
		m.engine.ReportGap(server, "the numbers repeat")
		outdated := m.count()
		m.engine.ReportGap(server, "the numbers repeat")
		for want, selection := range []Selection{outdated, m.count()} {
			if selected, _ := m.engine.Acknowledge(m.Context(), selection); selected.Studies != want {
				m.Errorf("%d entries were acknowledged, want %d", selected.Studies, want)
			}
		}
	})
}
