package resend

import (
	"errors"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

var tenantHeader = map[string]string{"X-Tenant": "clinic-b"}

func TestSettle_KeepsExactlyTheInstancesThatWereNotConfirmed(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.store("a.1", "a.2", "a.3", "a.4", "a.5")
		m.respondWith(map[string]upload.Outcome{"a.1": upload.OutcomeStored, "a.2": upload.OutcomeDuplicate, "a.3": upload.OutcomeRefused, "a.4": upload.OutcomeFailed})
		m.send("a")
		m.store("a.6") // It was not part of the job.
		m.respond(nil)
		m.wantBacklog("refused a.3", "waiting a.4 a.5")
		if summary := m.engine.Summary(); summary.Unsent != 1 || summary.Servers["pacs"].Waiting.Instances != 2 || m.labelCount() != 3 {
			m.Errorf("%+v, %d labels", summary, m.labelCount())
		}
		m.wantArrivals(longWait, "a.1", "a.4", "a.5")
		m.resend(Selection{}, 1)
		m.wantArrivals(time.Minute, "a.3")
		m.wantBacklog()
		if n := m.labelCount(); n != 0 {
			m.Errorf("%d labels are left", n)
		}
	})
}

func TestSettle_IgnoresServersWithoutOAuthAndFollowsAliases(t *testing.T) {
	for _, version := range []string{"", "1.20"} {
		withOrthanc(t, orthancOptions{dicomWeb: version, workers: 1}, func(m *member) {
			m.submit("alias", nil, "a") // The fake fails a job under any name that has no URL.
			m.submit("plain", nil, "b")
			m.wait(3 * time.Second)
			m.wantBacklog("waiting a.1")
			m.resend(Selection{Server: "other"}, 0)
			m.resend(Selection{Server: "alias"}, 1)
			m.wantArrivals(time.Minute, "a.1")
			m.restartAfter((*member).kill).wantBacklog()
		})
	}
}

func TestSettle_SendsOnceWhatAScriptHasTriedOften(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		for range 4 {
			m.fail("a")
		}
		m.resend(Selection{}, 1)
		m.wantArrivals(longWait, "a.1")
	})
}

func TestSettle_AnotherJobConfirmsOnlyItsOwnInstances(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.fail("a.1", "a.2", "b.1")
		m.send("a.1", "b.1")
		m.submit("other", nil, "a.2")
		m.wait(time.Second)
		m.wantBacklog("waiting a.2")
	})
}

func TestSettle_DoesNotResendWhatAnotherJobDeliveredMeanwhile(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		release := m.hang("hung")
		m.send("hung", "a")
		m.send("a")
		m.setDown(true)
		release()
		m.wait(time.Second)
		m.wantBacklog("waiting hung.1")
	})
}

// Orthanc continues such a job after the last instance that it has read.
func TestSettle_DoesNotTrustTheSuccessOfAJobWithAFailedUpload(t *testing.T) {
	for _, pause := range []time.Duration{time.Second, 2 * uploadRetention} {
		withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
			m.setDown(true)
			m.submit("plain", nil, "ahead")
			j := m.submit("pacs", nil, "a.1", "a.2", "a.3")
			m.locked(func() { j.readLimit = 2 })
			m.wait(time.Second + pause)
			m.setDown(false)
			m.resubmit(j)
			m.wantArrivals(time.Second, "a.3")
			m.wantBacklog("waiting a.1 a.2")
			if state := m.stateOf(j); state != orthanc.JobSucceeded {
				m.Errorf("the job is %s", state)
			}
		})
	}
}

func TestSettle_AResubmittedJobLeavesItsStudyWaiting(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.resubmit(m.fail("a"))
		m.wait(2 * time.Second)
		m.wantBacklog("waiting a.1")
		m.wantArrivals(longWait, "a.1")
	})
}

func TestSettle_TellsConcurrentJobsApart(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 4}, func(m *member) {
		m.respond(func(instances []string) *upload.Result {
			return map[string]*upload.Result{
				"refused": {Failed: true, Others: upload.OutcomeRefused}, "plain": {Failed: true}, "tenant": {Failed: true},
			}[studyOf(instances[0])]
		})
		m.submit("pacs", tenantHeader, "tenant")
		jobs := []*fakeJob{m.submit("pacs", nil, "refused"), m.submit("pacs", nil, "plain")}
		m.send("stored")
		m.wantBacklog("headers tenant.1", "refused refused.1", "waiting plain.1")
		failures, unsent := m.reportedFailures(), m.engine.UnsentJobs()
		if len(failures) != 3 || len(failures[0].Requests) != 1 || !unsent[jobs[0].id] || !unsent[jobs[1].id] {
			m.Errorf("failures %+v, unsent jobs %v", failures, unsent)
		}
	})
}

func TestSettle_HoldsAJobWithItsOwnHeadersUntilItIsSelected(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.setDown(true)
		m.submit("pacs", tenantHeader, "a")
		m.submit("pacs", tenantHeader, "b")
		m.fail("c")
		if selected, err := m.engine.Resend(m.Context(), Selection{Server: "pacs"}); !hasCounts(selected, Selected{Studies: 1, Instances: 1, LeftHeld: 2}) || err != nil {
			m.Errorf("%+v, %v", selected, err)
		}
		m.wantArrivals(longWait, "c.1")
		m.send("a") // Without the header, it may have reached another tenant.
		m.wantBacklog("headers a.1", "headers b.1")
		m.submit("pacs", tenantHeader, "a")
		m.wantArrivals(time.Second, "a.1", "a.1")
		m.resend(Selection{Study: "b"}, 1)
		m.wantArrivals(time.Second, "b.1")
		m.wantBacklog()
	})
}

func TestSettle_HoldsQueuedJobsIfOthersHadTheirOwnHeaders(t *testing.T) {
	for name, end := range waysToEnd {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
				m.hang("")
				m.submit("pacs", tenantHeader, "running")
				m.submit("other", nil, "elsewhere")
				m.send("queued")
				m.restartAfter(end).wantBacklog("headers queued.1", "headers running.1", "waiting elsewhere.1")
			})
		})
	}
}

func TestSettle_ADuplicateConfirmsOnlyWhatMayHaveBeenStored(t *testing.T) {
	for first, want := range map[upload.Outcome]Progress{upload.OutcomeUnknown: {Confirmed: 1}, upload.OutcomeFailed: {AlreadyPresent: 1}} {
		withOrthanc(t, orthancOptions{}, func(m *member) {
			m.respond(func([]string) *upload.Result { return &upload.Result{Failed: true, Others: first} })
			m.send("a")
			m.respondWith(map[string]upload.Outcome{"a.1": upload.OutcomeDuplicate})
			m.resend(Selection{}, 1)
			m.wait(longWait)
			m.wantBacklog()
			got := m.engine.Progress()
			want.StartedAt, want.Requested = got.StartedAt, 1
			if got != want || m.uploadCount() != 2 || m.lastPolicy().MayBeStored != (first == upload.OutcomeUnknown) {
				m.Errorf("progress %+v, want %+v; %d uploads, the last with %+v", got, want, m.uploadCount(), m.lastPolicy())
			}
		})
	}
}

func TestSettle_TriesAnOmittedInstanceOnceMore(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.respond(func([]string) *upload.Result { return &upload.Result{Failed: true, Others: upload.OutcomeOmitted} })
		m.send("a")
		m.wait(longWait)
		m.wantBacklog("refused a.1")
		if n := m.uploadCount(); n != 2 {
			m.Errorf("%d uploads", n)
		}
	})
}

func TestSettle_ReportsAJobThatOrthancFailsAlthoughAllHasArrived(t *testing.T) {
	for _, version := range []string{"", "1.7"} {
		withOrthanc(t, orthancOptions{dicomWeb: version}, func(m *member) {
			m.changeArchive(func(a *fakeArchive) { a.unreadable = true })
			j := m.send("a")
			m.wantBacklog()
			if f := m.reportedFailures(); len(f) != 1 || f[0].Job != j.id || f[0].Server != "pacs" || f[0].CauseKind != upload.KindUnreadableResponse {
				m.Errorf("version %q: %+v", version, f)
			}
		})
	}
}

// fixedJob responds to each request with the same job.
type fixedJob struct {
	orthanc.API
	job orthanc.Job
}

func (f *fixedJob) Do(orthanc.Request) (orthanc.Response, error) {
	return orthanc.Response{Body: encodeJSON(f.job)}, nil
}

// DICOMweb 1.7 does not report a job's server. A job to a server without OAuth can fail while a job
// to one of our servers succeeds, and its failure must not be reported for our server.
func TestSettle_DoesNotBlameASuccessfulUploadForAnotherJobsFailure(t *testing.T) {
	api := &fixedJob{}
	engine := New(Config{Orthanc: api})
	report := func(id string, state orthanc.JobState) {
		endsAt := time.Now().UTC().Format(orthanc.TimeLayout + ".000000000")
		api.job = orthanc.Job{Type: orthanc.StowJobType, State: state, CompletionTime: endsAt}
		engine.tracker.RefreshJob(id, state)
	}
	engine.uploads.Begin(archives.Destination{Server: "pacs"}, upload.Request{}, time.Time{}).Record(upload.Result{}, "", archives.UploadTiming{})
	report("failed", orthanc.JobFailed)
	failed := engine.jobs.FirstEnded()
	s := settlement{settler: engine.settler, job: failed}
	if s.gatherEvidence(nil); s.evidence.CandidateCount() != 1 {
		t.Fatal("the upload is no candidate")
	}

	report("owner", orthanc.JobRunning)
	if failure := s.applyUnidentified(); failure != nil || failed.Uploads() != nil {
		t.Errorf("while the upload's job is open: %+v", failure)
	}
	report("owner", orthanc.JobSucceeded)
	if failure := s.applyUnidentified(); failure != nil || failed.Uploads() != nil {
		t.Errorf("after the upload's job has succeeded: %+v", failure)
	}
}

func TestSettle_ReportsDeletedInstancesAsLostUntilAcknowledged(t *testing.T) {
	for name, options := range map[string]orthancOptions{"with labels": {workers: 1}, "without": {workers: 1, noLabels: true}} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, options, func(m *member) {
				m.fail("waiting.1", "waiting.2")
				m.delete("waiting.1")
				release := m.hang("")
				m.send("ahead")
				m.send("queued")
				m.delete("queued")
				release()
				m.wait(3 * time.Second)
				if n := m.logged("images did not reach the archive and can no longer be resent"); n != 2 || m.logged("instance_ids=queued.1") != 1 {
					m.Errorf("the log reports %d losses", n)
				}
				m = m.restartAfter((*member).kill)
				m.wantArrivals(longWait, "ahead.1", "waiting.2")
				m.wantBacklog("lost queued.1", "lost waiting.1")
				if _, err := m.engine.Drop(m.Context(), Selection{Study: "queued"}); !errors.Is(err, ErrNoMatch) {
					m.Errorf("dropping a lost study: %v", err)
				}
				if selected, err := m.engine.Acknowledge(m.Context(), Selection{Study: "queued"}); selected.Studies != 1 || err != nil {
					m.Errorf("%+v, %v", selected, err)
				}
				m.restartAfter((*member).stop).wantBacklog("lost waiting.1")
			})
		})
	}
}

// A forwarding script deletes a study as soon as its job has succeeded.
func TestSettle_AStudyThatIsDeletedAfterItsArrivalIsNotLost(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.fail("a")
		m.respond(func(instances []string) *upload.Result {
			if instances[0] == "bad.1" {
				return &upload.Result{Failed: true}
			}
			go m.delete(instances[0])
			return nil
		})
		m.submit("pacs", nil, "bad")
		m.send("b")
		m.resend(Selection{Study: "a"}, 1)
		m.wantArrivals(time.Minute, "a.1", "b.1")
		m.wantBacklog("waiting bad.1")
	})
}

func TestSettle_AnOverwrittenInstanceKeepsWaiting(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.fail("a")
		m.delete("a.1")
		m.store("a.1")
		m.wait(2 * time.Second)
		if n := m.labelCount(); n != 1 {
			m.Errorf("%d labels", n)
		}
		m.wantArrivals(longWait, "a.1")
	})
}

func TestSettle_SurvivesAPanic(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.locked(func() { m.orthanc.panicsAt = "/instances/bad.1" })
		m.fail("bad")
		m.fail("good")
		m.wantArrivals(longWait, "good.1")
		m.locked(func() { m.orthanc.panicsAt = "" })
		m.wantArrivals(longWait, "bad.1")
	})
}

// Until a job has run, an upload that begins with the same instance belongs to another job.
func TestSettle_DoesNotJudgeAQueuedJobByAnothersHeaders(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1, shared: true}, func(m *member) {
		m.submit("pacs", tenantHeader, "earlier")
		m.wait(time.Second)
		m.hang("")
		running := m.submit("pacs", nil, "a.1")
		m.submit("pacs", tenantHeader, "a.1", "a.2")
		m.wait(time.Second)
		m.cancelOverHTTP(running)
		m.wait(time.Second)
		m.restartAfter((*member).stop).wantBacklog("headers a.1 a.2")
	})
}

// DICOMweb 1.7 does not even report a job's server, so only the time links a job to its upload.
func TestSettle_NamesNoJobForAFailureInCaseOfDoubt(t *testing.T) {
	withOrthanc(t, orthancOptions{dicomWeb: "1.7"}, func(m *member) {
		m.setDown(true)
		m.submit("pacs", nil, "a")
		m.send("b")
		if summary := m.engine.Summary(); len(m.reportedFailures()) != 0 || summary.Unsent != 0 {
			m.Errorf("%+v, %+v", m.reportedFailures(), summary)
		}
	})
}

func TestSettle_AProcessingFailureIsARefusalOnlyIfItRecursAfterOthersWereStored(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.respondWith(map[string]upload.Outcome{"bad.1": upload.OutcomeStored, "bad.2": upload.OutcomeNotProcessed})
		m.send("bad.1", "bad.2")
		m.failBadStudies(upload.Result{Failed: true, Others: upload.OutcomeNotProcessed})
		m.wait(longWait)
		m = m.restartAfter((*member).kill)
		m.wantBacklog("waiting bad.2")
		m.send("good")
		m.wait(longWait)
		m.wantBacklog("refused bad.2")
	})
}
