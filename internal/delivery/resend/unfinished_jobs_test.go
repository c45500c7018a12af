package resend

import (
	"testing"
	"time"
)

func (m *member) wantUnfinishedJobs(server string, want JobCounts) {
	m.Helper()
	if got := m.engine.Summary().Servers[server].UnfinishedJobs; got != want {
		m.Errorf("%s has the unfinished jobs %+v, want %+v", server, got, want)
	}
}

func TestSummary_CountsTheUnfinishedJobsOfUsers(t *testing.T) {
	for version, unidentified := range map[string]int{"1.20": 3, "": 0} {
		withOrthanc(t, orthancOptions{dicomWeb: version}, func(m *member) {
			release := m.hang("")
			for _, image := range numbered("s%d.1", 5) {
				m.submit("pacs", nil, image)
			}
			m.wait(2 * time.Second)
			all := JobCounts{Total: 5, Unidentified: unidentified}
			m.wantUnfinishedJobs("pacs", all)
			m.wantUnfinishedJobs("other", JobCounts{Total: unidentified, Unidentified: unidentified})
			if got := m.engine.Summary().Total.UnfinishedJobs; got != all {
				m.Errorf("the total is %+v", got)
			}
			j := m.runningJob()
			m.locked(func() { j.paused = true })
			release()
			m.wait(10 * time.Second)
			m.wantUnfinishedJobs("pacs", JobCounts{Total: 1, Paused: 1})
			m.wantUnfinishedJobs("other", JobCounts{})
		})
	}
}

func TestSummary_CountsNoJobThatHasEndedOrIsForAnotherServer(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.send("sent.1")
		m.fail("failed.1")
		defer m.hang("")()
		m.submit("without-oauth", nil, "elsewhere.1")
		m.resend(Selection{}, 1)
		m.wait(2 * time.Second)
		m.wantUnfinishedJobs("pacs", JobCounts{})
		m.wantUnfinishedJobs("without-oauth", JobCounts{})
	})
}

func TestSummary_CountsTheJobsOfARemovedServer(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		defer m.hang("")()
		m.submit("pacs", nil, "a.1")
		m.wait(2 * time.Second)
		m.engine.SetServers(nil)
		m.wait(2 * time.Second)
		m.wantUnfinishedJobs("pacs", JobCounts{Total: 1})
		if got := m.engine.Summary().Total.UnfinishedJobs.Total; got != 1 {
			m.Errorf("the total is %d", got)
		}
	})
}

// The tracker reads a job of Forward while the worker still waits for Orthanc's response with its id.
func TestSummary_DoesNotTakeItsOwnNewJobForThatOfAUser(t *testing.T) {
	for _, version := range []string{"1.20", ""} {
		withForwarder(t, orthancOptions{dicomWeb: version}, func(m *member) {
			m.locked(func() { m.orthanc.onSubmit = func() { time.Sleep(time.Second) } })
			defer m.hang("")()
			m.receive("a.1")
			wasSeenFirst := false
			for deadline := time.Now().Add(dueTime); time.Now().Before(deadline); {
				m.wait(250 * time.Millisecond)
				wasSeenFirst = wasSeenFirst || m.runningJobs() > 0 && m.engine.sender.isSubmitting()
				m.wantUnfinishedJobs("pacs", JobCounts{})
			}
			if !wasSeenFirst {
				m.Error("the job was never ahead of its id")
			}
		})
	}
}
