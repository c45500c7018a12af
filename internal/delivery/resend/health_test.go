package resend

import (
	"strings"
	"testing"
	"time"
)

func (m *member) wantFault(activity, text string) {
	m.Helper()
	fault := m.engine.Summary().Fault
	if fault == nil && activity != "" || fault != nil && (fault.Activity != activity || !strings.Contains(fault.Error, text)) {
		m.Errorf("the fault is %+v, want %q with %q", fault, activity, text)
	}
}

func TestFault_IsReportedWhileAStepKeepsPanickingAndTheOthersRun(t *testing.T) {
	for uri, activity := range map[string]string{
		"/instances/bad.1": "record the results of jobs",
		"/tools/labels":    "read the labels of unsent images",
		"/jobs/job-2":      activityTrackJobs,
	} {
		t.Run(activity, func(t *testing.T) {
			withOrthanc(t, orthancOptions{shared: true}, func(m *member) {
				m.setDown(true)
				release := m.hang("bad")
				m.submit("pacs", nil, "bad")
				m.wait(time.Second)
				m.locked(func() { m.orthanc.panicsAt = uri })
				release()
				m.wait(time.Second)
				m.fail("good")
				m.wait(faultAfter / 2)
				m.wantFault("", "")
				m.wait(faultAfter)
				m.wantFault(activity, "internal error")
				m.resend(Selection{Study: "good"}, 1)
				m.wantArrivals(time.Minute, "good.1")
				m.wantFault(activity, "internal error")
				m.locked(func() { m.orthanc.panicsAt = "" })
				m.wantArrivals(longWait, "bad.1")
				m.wantFault("", "")
			})
		})
	}
}

func TestFault_IsReportedWhileTheListCannotBeSaved(t *testing.T) {
	withOrthanc(t, orthancOptions{noLabels: true, manual: true}, func(m *member) {
		m.locked(func() { m.orthanc.killAtWrite = m.db.writes + 1 })
		m.fail("a")
		m.wait(2 * faultAfter)
		m.wantFault("save the list of unsent studies", errDatabaseDown.Error())
		m.locked(func() { m.orthanc.killAtWrite = 0 })
		m.wait(2 * recoveredAfter)
		m.wantFault("", "")
	})
}
