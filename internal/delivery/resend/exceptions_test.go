package resend

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

// queueExport adds a job for a ZIP file, which stays queued. Orthanc throws an exception when it describes such
// a job if the file would be empty.
func (m *member) queueExport(isEmpty bool) (j *fakeJob) {
	m.locked(func() {
		j = &fakeJob{id: m.db.nextID("job-"), state: orthanc.JobPending, createdAt: time.Now(), isExport: true, throws: isEmpty}
		m.orthanc.jobs[j.id] = j
		m.orthanc.signalLocked(j.id, orthanc.JobPending)
	})
	return j
}

// exportRun is what an administrator can observe while exports are queued beside uploads.
type exportRun struct {
	arrivals  []string // Each names an image, and the second in which it has arrived.
	stopTime  time.Duration
	logLines  int
	mostReads int // No export was read more often.
}

// runWithExports sends a study and queues an export every half minute, for ten minutes, and then stops Orthanc.
// Every fifth upload fails, because the uploads after a failure wait until all jobs have been read.
func runWithExports(t *testing.T, areEmpty bool) (run exportRun) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		var exports []*fakeJob
		for i, study := range numbered("s%02d", 20) {
			exports = append(exports, m.queueExport(areEmpty))
			m.setDown(i%5 == 0)
			m.submit("pacs", nil, study)
			for second := range 30 {
				m.wait(time.Second)
				for _, image := range m.takeStored() {
					run.arrivals = append(run.arrivals, fmt.Sprintf("%s in second %d", image, second))
				}
			}
		}
		stoppedAt := time.Now()
		m.stop()
		run.stopTime = time.Since(stoppedAt)
		run.logLines = m.logged("\n")
		m.locked(func() {
			for _, j := range exports {
				run.mostReads = max(run.mostReads, j.reads)
			}
		})
		m.start(m.orthanc.orthancOptions).wantBacklog("waiting s00.1", "waiting s05.1", "waiting s10.1", "waiting s15.1")
	})
	return run
}

func TestException_InAJobDelaysNothingAndIsNotLogged(t *testing.T) {
	ordinary := runWithExports(t, false)
	unreadable := runWithExports(t, true)
	if len(ordinary.arrivals) != 16 || !slices.Equal(unreadable.arrivals, ordinary.arrivals) {
		t.Errorf("the arrivals are %q, and with ordinary jobs %q", unreadable.arrivals, ordinary.arrivals)
	}
	if unreadable.stopTime > ordinary.stopTime {
		t.Errorf("the stop took %v, and with ordinary jobs %v", unreadable.stopTime, ordinary.stopTime)
	}
	if unreadable.logLines != ordinary.logLines {
		t.Errorf("the log has %d lines, and with ordinary jobs %d", unreadable.logLines, ordinary.logLines)
	}
	// Orthanc may log each read, so the job must not be polled.
	if unreadable.mostReads == 0 || unreadable.mostReads > ordinary.mostReads {
		t.Errorf("a job was read %d times, and an ordinary one %d times", unreadable.mostReads, ordinary.mostReads)
	}
}

func TestException_DoesNotMeanThatAJobOrAnImageIsGone(t *testing.T) {
	for _, route := range []string{"/jobs", "/instances/", "/series/"} {
		t.Run(route, func(t *testing.T) {
			withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
				m.setDown(true)
				release := m.hang("a")
				m.send("a")
				m.locked(func() { m.orthanc.throwsBelow = route })
				m.wait(time.Minute)
				m.wantBacklog()
				release()
				m.wait(5 * time.Minute)
				m.locked(func() { m.orthanc.throwsBelow = "" })
				m.wait(time.Minute)
				m.wantBacklog("waiting a.1")
				m.setDown(false)
				m.resend(Selection{}, 1)
				m.wantArrivals(time.Minute, "a.1")
			})
		})
	}
}
