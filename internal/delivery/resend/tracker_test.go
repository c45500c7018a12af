package resend

import (
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/domain/upload"
)

var waysToCancel = map[string]func(*member, *fakeJob){"over HTTP": (*member).cancelOverHTTP, "by a script": (*member).cancelByScript}

func TestCancel_IsNeverSentNorListed(t *testing.T) {
	for how, cancel := range waysToCancel {
		for ending, end := range map[string]func(*member){"crash": (*member).kill, "stop": (*member).stop, "no restart": nil} {
			t.Run(how+", "+ending, func(t *testing.T) {
				withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
					m.fail("failed")
					m.setDown(true)
					releaseRunning, releaseNext := m.hang("running"), m.hang("next")
					running := m.send("running")
					m.send("next")
					cancel(m, m.send("queued"))
					cancel(m, running)
					releaseRunning()
					m.wait(2 * time.Second)
					if end != nil {
						m = m.restartAfter(end)
					}
					releaseNext()
					m.wait(time.Second)
					m.setDown(false)
					m.wantBacklog("waiting failed.1", "waiting next.1")
					m.wantArrivals(longWait, "failed.1", "next.1")
				})
			})
		}
	}
}

// Orthanc shows the cancel of a running job only when its upload has ended.
func TestCancel_OfAHangingJobSurvivesACrash(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		release := m.hang("")
		m.send("wanted")
		wanted := m.lastPolicy().Wanted
		m.cancelOverHTTP(m.send("mistake"))
		m.lastPolicy().AwaitCancel()
		if wanted.Err() != nil || m.lastPolicy().Wanted.Err() == nil {
			m.Error("the proxy was not told to abort exactly the cancelled upload")
		}
		m = m.restartAfter((*member).kill)
		release()
		m.wantBacklog("cancelled mistake.1", "waiting wanted.1")
		m.resend(Selection{}, 1)
		m.wantArrivals(longWait, "wanted.1")
	})
}

func TestCancel_OverHTTPIsStoredBeforeOrthancResponds(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
		m.hang("")
		m.send("ahead")
		mistake := m.send("mistake")
		m.submit("pacs", nil, "wanted") // The journal pauses after it has stored this job.
		m.wait(0)
		m.engine.JobRequested(mistake.id, true)
		m.restartAfter((*member).kill).wantBacklog("waiting ahead.1", "cancelled mistake.1", "waiting wanted.1")
	})
}

// The authorization plugin can deny a request after the engine has seen it.
func TestCancel_ThatIsDeniedLosesNothing(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
		m.setDown(true)
		release := m.hang("running")
		m.hang("next")
		for _, j := range []*fakeJob{m.send("running"), m.send("next"), m.send("queued")} {
			if j.instances[0] != "next.1" {
				m.engine.JobRequested(j.id, true)
			}
		}
		m.wait(5 * time.Second)
		release()
		m.wait(time.Second)
		m.restartAfter((*member).kill).wantBacklog("waiting next.1", "waiting queued.1", "waiting running.1")
	})
}

func TestCancel_OfMoreJobsThanTheHistoryHolds(t *testing.T) {
	for how, want := range map[string][]string{"over HTTP": nil, "by a script": {"cancelled s0.1", "cancelled s1.1"}} {
		for ending, end := range map[string]func(*member){"stop at once": (*member).stop, "later crash": func(m *member) { m.wait(time.Minute); m.kill() }} {
			t.Run(how+", "+ending, func(t *testing.T) {
				withOrthanc(t, orthancOptions{workers: 1, historySize: 2}, func(m *member) {
					release := m.hang("")
					m.send("wanted")
					var jobs []*fakeJob
					for _, study := range numbered("s%d", 4) {
						jobs = append(jobs, m.send(study))
					}
					for _, j := range jobs {
						waysToCancel[how](m, j)
					}
					m = m.restartAfter(end)
					release()
					m.wantBacklog(append(want, "waiting wanted.1")...)
					if n := m.engine.Summary().Unsent; n != 1 {
						m.Errorf("%d transfers are unsent", n)
					}
					m.resend(Selection{}, 1)
					m.wantArrivals(longWait, "wanted.1")
				})
			})
		}
	}
}

func TestCancel_LeavesEarlierJobsAsTheyWere(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.fail("a", "b")
		release := m.hang("")
		later := m.send("a", "c")
		m.resend(Selection{Server: "pacs"}, 1) // The other study is being sent.
		m.cancelOverHTTP(later)
		m.setDown(true)
		release()
		m.wait(time.Second)
		m.wantBacklog("waiting a.1", "waiting b.1")
	})
}

func TestCancel_OfAResendJobEndsTheTransfer(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.fail(numbered("a.%d", backlog.MaxBatchSize+1)...)
		release := m.hang("")
		m.wait(retryDelay + time.Second)
		m.cancelOverHTTP(m.runningJob())
		m.setDown(true)
		release()
		m.wait(time.Second)
		m.setDown(false)
		m.wantArrivals(longWait)
		if held := m.engine.Summary().Total; held.Held.Instances != 1 || held.Waiting.Instances != 0 {
			m.Errorf("%+v", held)
		}
	})
}

func TestCancel_OfAResubmittedJob(t *testing.T) {
	for how, cancel := range waysToCancel {
		t.Run(how, func(t *testing.T) {
			withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
				j := m.fail("mistake")
				release := m.hang("")
				m.send("ahead")
				m.resubmit(j)
				cancel(m, j)
				release()
				m.wantArrivals(longWait, "ahead.1")
				m.wantBacklog()
			})
		})
	}
}

func TestCancel_IsUndoneByAResubmit(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
		m.setDown(true)
		release := m.hang("")
		m.send("ahead")
		j := m.send("wanted")
		m.cancelOverHTTP(j)
		m.wait(time.Second)
		m.resubmit(j)
		release()
		m.wait(2 * time.Second)
		m.wantBacklog("waiting ahead.1", "waiting wanted.1")
	})
}

// Orthanc delivers events on a thread that other plugins can block.
func TestEvents_ThatComeLateSettleAVanishedJob(t *testing.T) {
	withOrthanc(t, orthancOptions{historySize: -1}, func(m *member) {
		m.respond(func(instances []string) *upload.Result {
			return map[string]*upload.Result{"fails.1": {Failed: true}}[instances[0]]
		})
		release := m.hang("")
		m.send("fails")
		m.send("arrives")
		m.send("no-upload")
		m.locked(func() { delete(m.orthanc.urls, "pacs") }) // The queued job now fails without an upload.
		deliver := m.holdEvents()
		release()
		m.wait(time.Minute)
		m.wantBacklog("waiting fails.1", "cancelled no-upload.1")
		m.locked(func() { m.orthanc.urls["pacs"] = pacsURL })
		deliver()
		m.respond(nil)
		m.wait(time.Second)
		m.wantBacklog("waiting fails.1", "waiting no-upload.1")
		m.wantArrivals(longWait, "arrives.1", "fails.1", "no-upload.1")
	})
}

// Before version 1.23, a job shows its content only while it runs or is in Orthanc's short history.
func TestJobs_AreReadAsSoonAsTheirUploadsBegin(t *testing.T) {
	withOrthanc(t, orthancOptions{dicomWeb: "1.20", workers: 1}, func(m *member) {
		release := m.hang("ahead")
		m.send("ahead")
		m.hang("a")
		m.send("a")
		release()
		m.wait(500*time.Millisecond + 2*journalPause)
		m.restartAfter((*member).kill).wantBacklog("waiting a.1")
	})
}

func TestEvents_ThatNeverComeAreReplacedByPolling(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.setDown(true)
		release := m.hang("")
		m.send("a")
		m.holdEvents()
		release()
		m.wait(endEventTimeout + 2*time.Second)
		m.wantBacklog("waiting a.1")
	})
}

func TestEvents_OfAResendJobMayPrecedeItsID(t *testing.T) {
	for _, down := range []bool{false, true} {
		withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
			m.fail("a")
			m.setDown(down)
			m.locked(func() { m.orthanc.onSubmit = func() { time.Sleep(time.Second) } })
			m.resend(Selection{}, 1)
			m.wait(time.Second)
			if progress := m.engine.Progress(); progress.Remaining != 0 || (progress.Failed == 1) != down || (m.engine.Summary().Unsent == 1) != down {
				m.Errorf("down: %v, %+v", down, progress)
			}
		})
	}
}

func TestCancel_ThatIsDeniedDoesNotAffectTheUpload(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.hang("")
		m.engine.JobRequested(m.send("a").id, true)
		policy := m.lastPolicy()
		policy.AwaitCancel()
		if m.wait(time.Minute); policy.Wanted.Err() != nil {
			m.Error("the proxy was told to abort the upload")
		}
		m.restartAfter((*member).kill).wantBacklog("waiting a.1")
	})
}

func TestCancel_OfAResubmittedJobKeepsTheFailureOfAnEarlierJob(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
		m.fail("a")
		j := m.fail("a")
		m.hang("")
		m.send("ahead")
		m.resubmit(j)
		m.cancelOverHTTP(j)
		m.wait(2 * time.Second)
		m.wantBacklog("waiting a.1")
	})
}
