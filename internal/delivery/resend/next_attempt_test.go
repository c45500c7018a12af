package resend

import (
	"testing"
	"time"
)

func TestSummary_SaysWhenThePauseAfterAnOutageEnds(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receiveInOutage(5)
		m.wait(3 * time.Minute)
		m.setDown(false)
		uploads := m.uploadCount()
		pause := time.Until(m.engine.Summary().Servers["pacs"].NextAttemptAt)
		m.wait(pause - time.Second)
		if pause <= 0 || m.uploadCount() != uploads {
			m.Fatalf("during a pause of %v, there were %d uploads", pause, m.uploadCount()-uploads)
		}
		m.hang("")
		m.wait(5 * time.Second)
		if next := m.engine.Summary().Servers["pacs"].NextAttemptAt; m.uploadCount() == uploads || !next.IsZero() {
			m.Errorf("after the pause, there were %d uploads, and the next attempt is at %v", m.uploadCount()-uploads, next)
		}
	})
}
