package resend

import (
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestSummary_AStudyIsStuckOnlyIfOthersHaveArrived(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, status := range []string{"500", "502"} {
		withForwarder(t, orthancOptions{}, func(m *member) {
			m.failByName()
			m.receive(status + "-1.1")
			m.wait(10 * time.Minute)
			if got := m.engine.Summary().Servers["pacs"]; got.Waiting.Studies != 1 || got.Stuck.Studies != 0 {
				m.Errorf("with status %s and no other study, the summary is %+v", status, got)
			}
			m.receive("good.1")
			m.wantArrivals(stableAge+5*time.Minute, "good.1")
			m.wait(2 * time.Hour)
			if got := m.engine.Summary().Servers["pacs"]; got.Stuck.Studies != 1 || got.StuckCause.Text == "" {
				m.Errorf("with status %s after a good study, the summary is %+v", status, got)
			}
		})
	}
}

func TestSummary_NoStudyIsStuckAfterAnOutage(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receive("good.1")
		m.wait(dueTime)
		m.receiveInOutage(30)
		m.wait(20 * time.Minute)
		m.setDown(false)
		for range 600 {
			m.wait(time.Second)
			if got := m.engine.Summary().Servers["pacs"]; got.Stuck.Studies > 0 {
				m.Fatalf("the summary is %+v", got)
			}
		}
		m.wantBacklog()
	})
}

func TestSummary_TellsAGapFromALostJob(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.wait(time.Second)
		m.engine.rt.WithLock(func() { m.engine.backlog.RecordUnknownJob(archives.Destination{}, time.Now()) })
		m.engine.ReportGap(forwardedPacs, "the numbers repeat")
		summary := m.engine.Summary()
		if summary.Gaps != 1 || summary.Servers["pacs"].GapCause.Text != "the numbers repeat" || summary.Servers[""].GapCause.Text != "" {
			m.Errorf("the summary is %+v", summary)
		}
		for _, entry := range m.engine.List(m.Context()) {
			if entry.IsGap != (entry.Server == "pacs") {
				m.Errorf("the entry is %+v", entry)
			}
		}
	})
}
