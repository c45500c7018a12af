package resend

import (
	"errors"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestRestart_KeepsFailedAndOpenJobs(t *testing.T) {
	for ending, end := range waysToEnd {
		for name, options := range map[string]orthancOptions{"SQLite": {}, "PostgreSQL": {shared: true}, "no labels": {noLabels: true}} {
			t.Run(ending+", "+name, func(t *testing.T) {
				options.workers = 1
				withOrthanc(t, options, func(m *member) {
					m.send("arrived")
					failed := m.fail("failed")
					paused := m.submit("pacs", nil, "paused.1", "paused.2")
					m.locked(func() { paused.readLimit = 1 })
					m.setDown(true)
					m.wait(time.Second)
					m.setDown(false)
					release := m.hang("")
					m.send("running")
					m.send("queued")
					m = m.restartAfter(end)
					release()
					m.wantBacklog("paused paused.1 paused.2", "waiting failed.1", "waiting queued.1", "waiting running.1")
					m.resend(Selection{Job: failed.id}, 1)
					m.wantArrivals(time.Second, "arrived.1", "failed.1")
					m.wantArrivals(longWait, "queued.1", "running.1")
				})
			})
		}
	}
}

func TestRestart_ReportsQueuedJobsWhoseContentWasNeverKnown(t *testing.T) {
	withOrthanc(t, orthancOptions{dicomWeb: "1.20", workers: 1}, func(m *member) {
		m.hang("")
		for _, study := range numbered("s%d", 3) {
			m.send(study)
		}
		m.restartAfter((*member).kill).wantBacklog("lost 2 jobs", "waiting s0.1")
	})
}

func TestRestart_WaitsUntilTheServersAreRegistered(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.fail("a")
		m.stop()
		m.wait(longWait)
		m.start(orthancOptions{})
		m.wantArrivals(startDelay - 2*time.Second)
		m.wantArrivals(3*time.Second, "a.1")
	})
}

func TestStop_DoesNotResendWhatArrivesDuringTheStop(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1, historySize: 1}, func(m *member) {
		m.holdEvents()
		m.hang("hung")
		jobs := []*fakeJob{m.submit("pacs", nil, "arrives"), m.submit("pacs", nil, "hung")}
		for _, study := range numbered("queued%d", 3) {
			jobs = append(jobs, m.submit("pacs", nil, study))
		}
		m.stop()
		for _, j := range jobs {
			if state := m.stateOf(j); state == orthanc.JobPending || state == orthanc.JobRunning {
				m.Errorf("the job for %s outlives the stop, which crashes Orthanc", j.instances)
			}
		}
		if _, err := m.engine.Resend(m.Context(), Selection{}); !errors.Is(err, ErrStopping) {
			m.Errorf("a resend after the stop: %v", err)
		}
		m.start(orthancOptions{}).wantBacklog("waiting hung.1", "waiting queued0.1", "waiting queued1.1", "waiting queued2.1")
	})
}

func TestStop_DoesNotMistakeItsOwnCancelsForThoseOfUsers(t *testing.T) {
	const jobs = maxRecentJobs + 100
	withOrthanc(t, orthancOptions{historySize: jobs}, func(m *member) {
		m.hang("")
		for _, study := range numbered("s%d.1", jobs) {
			m.submit("pacs", nil, study)
		}
		m.wait(time.Second)
		if n := m.restartAfter((*member).stop).engine.Summary().Unsent; n != jobs {
			m.Errorf("%d of %d studies are unsent", n, jobs)
		}
	})
}

func TestStop_FindsACancelledJobThatAScriptHasResubmitted(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
		m.hang("")
		m.send("ahead")
		j := m.send("wanted")
		m.cancelByScript(j)
		m.wait(time.Second)
		m.resubmit(j)
		m.restartAfter((*member).stop).wantBacklog("waiting ahead.1", "waiting wanted.1")
	})
}

func TestStop_EndsAResendJobThatIsBeingSubmitted(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
		m.fail("a")
		m.hang("")
		m.send("ahead")
		m.locked(func() { m.orthanc.onSubmit = func() { time.Sleep(time.Second) } })
		go m.engine.Resend(m.Context(), Selection{})
		m.wait(time.Millisecond)
		m.stop()
		if j := m.runningJob(); j != nil || m.submittedJobs() != 1 {
			m.Errorf("running: %+v, %d submitted", j, m.submittedJobs())
		}
		m.start(orthancOptions{}).wantBacklog("waiting a.1", "waiting ahead.1")
	})
}

func TestDrain_WaitsOnlyForJobsToConfiguredServers(t *testing.T) {
	for server, want := range map[string]time.Duration{"plain": 0, "pacs": 520 * time.Millisecond} {
		withOrthanc(t, orthancOptions{}, func(m *member) {
			m.fail("earlier")
			m.holdEvents()
			m.submit(server, nil, "a")
			begin := time.Now()
			if m.engine.Drain(m.Context()); time.Since(begin) != want {
				m.Errorf("the drain for %q took %v, want %v", server, time.Since(begin), want)
			}
		})
	}
}

func TestJournal_OutlastsADatabaseThatIsDown(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("before")
		m.stop()
		m.locked(func() { m.db.down = true })
		m = m.start(orthancOptions{manual: true})
		m.fail("during")
		m.wait(time.Minute)
		m.locked(func() { m.db.down = false })
		m.wait(2 * runloop.ErrorPause)
		m.wantBacklog("waiting before.1", "waiting during.1")
		if n := m.logged("may be incomplete"); n != 1 {
			m.Errorf("%d warnings", n)
		}
		m.restartAfter((*member).kill).wantBacklog("waiting before.1", "waiting during.1")
	})
}

func TestJournal_ThatIsDamagedIsReportedAndTheLabelsRemain(t *testing.T) {
	for _, damage := range []string{"{", "null", `{"item/x": 1}`} {
		withOrthanc(t, orthancOptions{}, func(m *member) {
			m.fail("a")
			m.kill()
			m.db.properties[""][journal.FirstProperty+1] = damage
			m = m.start(orthancOptions{})
			m.wantBacklog("waiting a.1")
			if n := m.logged("is damaged"); n != 1 {
				m.Errorf("%s: %d warnings", damage, n)
			}
		})
	}
}

// A crash can happen between any two writes.
func TestJournal_LosesNothingAtAnyMomentOfACrash(t *testing.T) {
	instances := numbered("a.%d", 100) // They fill several pages.
	for writes := range 12 {
		withOrthanc(t, orthancOptions{noLabels: true}, func(m *member) {
			m.setDown(true)
			release := m.hang("")
			m.send(instances...)
			m.locked(func() { m.orthanc.killAtWrite = m.db.writes + writes + 1 })
			release()
			m.wait(time.Second)
			m = m.restartAfter((*member).kill)
			if n := m.engine.Summary().Total.Waiting.Instances; n != len(instances) {
				m.Errorf("after %d writes, %d instances are waiting", writes, n)
			}
		})
	}
}

func TestJournal_CostsTheSamePerJobAtTenTimesTheLoad(t *testing.T) {
	testenv.SkipIfShort(t)
	measure := func(jobs int) (writes, bytes float64) {
		withOrthanc(t, orthancOptions{manual: true, workers: 50, historySize: 100}, func(m *member) {
			m.setDown(true)
			instances := numbered("a.%d", jobs)
			for _, id := range instances {
				m.submit("pacs", nil, id)
			}
			m.wait(time.Duration(jobs) * 5 * time.Millisecond) // Half of the jobs have failed by then.
			m = m.restartAfter((*member).kill)
			m.setDown(false)
			m.resend(Selection{}, 1)
			m.wantArrivals(time.Minute, instances...)
			writes, bytes = float64(m.db.writes)/float64(jobs), float64(m.db.writtenBytes)/float64(jobs)
		})
		return writes, bytes
	}
	fewWrites, fewBytes := measure(250)
	writes, bytes := measure(2500) // The suite resend-load measures 20,000 jobs in a real Orthanc.
	if writes > 2*fewWrites || bytes > 2*fewBytes {
		t.Errorf("%.1f writes and %.0f bytes per job, up from %.1f and %.0f", writes, bytes, fewWrites, fewBytes)
	}
}

func TestReadOnly_ResendsFromMemory(t *testing.T) {
	withOrthanc(t, orthancOptions{readOnly: true}, func(m *member) {
		m.fail("a")
		m.wantArrivals(longWait, "a.1")
		if m.stop(); m.db.writes != 0 || m.logged("level=WARN") != 1 || m.logged("ReadOnly") != 1 {
			m.Errorf("%d writes; log: %s", m.db.writes, &m.log)
		}
	})
}
