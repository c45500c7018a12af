package resend

import (
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// longQueueOptions describe an Orthanc that shows the content of a job only once the job runs.
var longQueueOptions = orthancOptions{dicomWeb: "1.20", manual: true, historySize: 1, workers: 30}

// queueUnread submits one job for each instance, which the tracker never reads while it runs or is in the history.
// That happens to most jobs of a long queue on an overloaded machine. A job for an unknown server fails.
func (m *member) queueUnread(server string, instances ...string) {
	for _, id := range instances {
		j := m.submit(server, nil, id)
		m.locked(func() { j.seemsQueued = true })
	}
}

// runWithLateEvents runs the jobs that queue submits, and delivers the events of their ends only after a delay.
func (m *member) runWithLateEvents(delay time.Duration, queue func()) {
	release := m.occupyWorkers(m.orthanc.workers)
	queue()
	m.wait(time.Second)
	deliver := m.holdEvents()
	release()
	m.wait(delay)
	deliver()
	m.wait(time.Minute)
	m.submit("without-oauth", nil, "last") // It pushes the last job out of the history.
	m.wait(time.Minute)
}

func (m *member) failUploadsOf(study string) {
	m.respond(func(instances []string) *upload.Result {
		if studyOf(instances[0]) != study {
			return nil
		}
		return &upload.Result{Failed: true, Cause: cause.Text("the archive has an internal error")}
	})
}

func TestForgottenJob_IsListedAsLostOnceIfItsUploadFailed(t *testing.T) {
	for name, c := range map[string]struct {
		jobs  int
		delay time.Duration
	}{
		"events in time":                     {20, 0},
		"late events":                        {20, time.Minute},
		"events later than uploads are kept": {20, 12 * time.Minute},
		"more jobs than the table remembers": {maxRecentJobs + 20, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, longQueueOptions, func(m *member) {
				m.failUploadsOf("a")
				m.runWithLateEvents(c.delay, func() {
					m.queueUnread("without-oauth", numbered("b.%d", 10)...)
					m.queueUnread("pacs", numbered("a.%d", c.jobs)...)
					m.queueUnread("pacs", numbered("arrives.%d", 10)...)
					m.queueUnread("other", numbered("arrives.%d", 10)...)
				})
				m.wantBacklog(fmt.Sprintf("lost %d jobs", c.jobs))
				if entries := m.engine.List(m.Context()); len(entries) > 0 && entries[0].Server != "pacs" {
					m.Errorf("%+v", entries)
				}
			})
		})
	}
}

func TestForgottenJob_IsNotLostIfEachFailedUploadHasAKnownJob(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*member)
		want      []string
	}{
		"no upload fails": {func(m *member) { m.send("c") }, nil},
		"a job fails":     {func(m *member) { m.send("a") }, []string{"waiting a.1"}},
		"two jobs with the same image fail together": {func(m *member) {
			m.submit("pacs", nil, "a")
			m.send("a")
		}, []string{"waiting a.1"}},
		"a cancelled job fails": {func(m *member) {
			release := m.hang("a")
			m.cancelOverHTTP(m.send("a"))
			release()
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, longQueueOptions, func(m *member) {
				m.failUploadsOf("a")
				gate := make(chan struct{})
				for i, id := range numbered("b.%d", 20) {
					j := m.submit([]string{"pacs", "without-oauth"}[i%2], nil, id)
					m.locked(func() {
						j.seemsQueued = true
						j.gate = gate
					})
				}
				c.meanwhile(m)
				m.wait(time.Minute)
				m.runWithLateEvents(time.Minute, func() { close(gate) })
				m.wantBacklog(c.want...)
			})
		})
	}
}

func TestForgottenJob_IsListedAsLostIfOrthancEndsBeforeItsEvent(t *testing.T) {
	for how, end := range waysToEnd {
		t.Run(how, func(t *testing.T) {
			options := longQueueOptions
			options.historySize = -1
			withOrthanc(t, options, func(m *member) {
				m.setDown(true)
				m.queueUnread("pacs", "a")
				m.holdEvents()
				m.wait(2 * time.Second) // The tracker has missed the job, and still waits for its event.
				m.restartAfter(end).wantBacklog("lost 1 jobs")
			})
		})
	}
}
