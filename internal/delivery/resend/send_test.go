package resend

import (
	"errors"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/testenv"
)

// failBadStudies makes the archive fail the studies whose names begin with "bad".
func (s *site) failBadStudies(failure upload.Result) {
	s.respond(func(instances []string) *upload.Result {
		if strings.HasPrefix(instances[0], "bad") {
			return &failure
		}
		return nil
	})
}

func TestAutomatic_IsOffUnlessConfigured(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.respond(func([]string) *upload.Result { return &upload.Result{Failed: true, TokenRejected: true} })
		m.send("a")
		m.wait(time.Hour)
		if entries := m.engine.List(m.Context()); m.uploadCount() != 1 || m.lastPolicy().WillBeResent || !entries[0].NextAttemptAt.IsZero() {
			m.Errorf("%d uploads, %+v", m.uploadCount(), entries)
		}
	})
}

func TestAutomatic_LeavesScriptsTimeToRetry(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.fail("a")
		next := m.engine.List(m.Context())[0].NextAttemptAt
		m.wantArrivals(time.Until(next) - time.Second)
		m.wantArrivals(2*time.Second, "a.1")
	})
}

func TestAutomatic_DeliversSoonAfterALongOutage(t *testing.T) {
	testenv.SkipIfShort(t)
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.setDown(true)
		studies := numbered("s%d.1", 200)
		for _, study := range studies {
			m.submit("pacs", nil, study)
			m.wait(time.Hour / 200)
		}
		before := m.uploadCount()
		m.wait(time.Hour)
		if probes := m.uploadCount() - before; probes < 10 || probes > int(time.Hour/schedule.MaxPause) {
			m.Errorf("%d probes in the second hour of the outage", probes)
		}
		m.setDown(false)
		m.wantArrivals(10*time.Minute, studies...)
	})
}

func TestAutomatic_UsesAtMostHalfOfTheWorkers(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 6}, func(m *member) {
		m.fail(numbered("s%d", 20)...)
		m.wait(retryDelay - time.Second)
		m.hang("")
		m.wait(schedule.SlowJobAge / 2)
		if running := m.runningJobs(); running < 1 || running > 3 {
			m.Errorf("%d jobs are running", running)
		}
	})
}

func TestAutomatic_NoStudyDelaysTheOthers(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*member)
		delay   time.Duration
	}{
		"a paused job": {func(m *member) {
			m.setDown(true)
			j := m.submit("pacs", nil, "paused.1", "good.1")
			m.locked(func() { j.readLimit = 1 })
		}, 0},
		"studies that the archive fails": {func(m *member) {
			m.failBadStudies(upload.Result{Failed: true})
			m.send(numbered("bad%d", 6)...)
		}, 3 * time.Second},
		"a study that looks like an outage": {func(m *member) {
			m.failBadStudies(upload.Result{Failed: true, Unavailable: true})
			m.send("bad")
		}, 0},
		"a study that hangs":           {func(m *member) { m.fail("bad"); m.hang("bad") }, schedule.SlowJobAge},
		"a study that Orthanc rejects": {func(m *member) { m.fail("bad"); m.locked(func() { m.orthanc.unsendable = "bad.1" }) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			// A hanging study takes a worker, and automatic jobs may have only half of the workers.
			withOrthanc(t, orthancOptions{workers: 4}, func(m *member) {
				c.prepare(m)
				m.fail("good")
				m.wantArrivals(retryDelay+c.delay, "good.1")
			})
		})
	}
}

func TestAutomatic_TriesAFailingStudyLessOftenWhileOthersArrive(t *testing.T) {
	withOrthanc(t, orthancOptions{}, func(m *member) {
		m.failBadStudies(upload.Result{Failed: true})
		m.send("bad")
		for range 60 {
			m.send("good")
			m.wait(2 * time.Minute)
		}
		if attempts := m.engine.List(m.Context())[0].Attempts; attempts < 4 || attempts > 6 {
			m.Errorf("%d attempts in two hours", attempts)
		}
	})
}

func TestAutomatic_RetriesALateTokenRejectionAtOnceAndOnlyOnce(t *testing.T) {
	for rejections, want := range map[int][]string{1: {"a.1"}, 5: nil} {
		withOrthanc(t, orthancOptions{}, func(m *member) {
			m.respond(func([]string) *upload.Result {
				if rejections--; rejections >= 0 {
					return &upload.Result{Failed: true, TokenRejected: true}
				}
				return nil
			})
			m.send("a")
			m.wantArrivals(0, want...)
			if m.wait(time.Minute); m.uploadCount() != 2 {
				m.Errorf("%d uploads", m.uploadCount())
			}
		})
	}
}

func TestResend_SelectsByServerStudyOrJob(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.setDown(true)
		m.submit("other", nil, "a")
		m.send("a")
		m.send("b.2")
		j := m.fail("b.1")
		m.resend(Selection{Job: j.id}, 1)
		if _, err := m.engine.Resend(m.Context(), Selection{Job: j.id}); !errors.Is(err, ErrNoMatch) {
			m.Errorf("a job that is being resent: %v", err)
		}
		m.wantArrivals(time.Second, "b.1")
		m.resend(Selection{Server: "other"}, 1)
		m.wantArrivals(time.Second, otherURL+" a.1")
		m.resend(Selection{Study: "a"}, 1)
		m.wantArrivals(time.Second, "a.1")
		m.wantBacklog("waiting b.2")
	})
}

func TestResend_ReturnsAtOnceAndShowsItsProgress(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail(append(numbered("s%d", 100), "bad")...)
		m.failBadStudies(upload.Result{Failed: true})
		begin := time.Now()
		m.resend(Selection{}, 101)
		if progress := m.engine.Progress(); time.Since(begin) > time.Second || progress.Remaining != 101 || m.submittedJobs() != minRequestedBatches {
			m.Errorf("after %v: %+v, %d jobs", time.Since(begin), progress, m.submittedJobs())
		}
		m.resend(Selection{}, 0)
		m.wantArrivals(time.Minute, numbered("s%d.1", 100)...)
		if got := m.engine.Progress(); got != (Progress{StartedAt: got.StartedAt, Requested: 101, Confirmed: 100, Failed: 1}) {
			m.Errorf("%+v", got)
		}
	})
}

func TestResend_ReportsAJobThatOrthancRejectsAndSendsTheRest(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("bad")
		m.fail("good")
		m.locked(func() { m.orthanc.unsendable = "bad.1" })
		if _, err := m.engine.Resend(m.Context(), Selection{}); err == nil || !strings.Contains(err.Error(), "cannot be read") {
			m.Errorf("error: %v", err)
		}
		m.wantArrivals(time.Second, "good.1")
		m.wantBacklog("waiting bad.1")
	})
}

func TestResend_NeverFollowsAChangedConfigurationUnasked(t *testing.T) {
	const newURL = "https://new.example"
	for name, c := range map[string]struct {
		server Server
		hold   string
		// A server with another name may be another tenant, even at the same Url.
		selected []string
	}{
		"new Url":  {Server{Name: "pacs", URL: newURL}, "url_changed", []string{newURL + " a.1"}},
		"new name": {Server{Name: "renamed", URL: pacsURL}, "server_removed", nil},
	} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{}, func(m *member) {
				m.fail("a", "b")
				m.configure(c.server)
				m.resend(Selection{}, 0)
				m.wantArrivals(longWait)
				m.wantBacklog(c.hold+" a.1", c.hold+" b.1")
				if _, err := m.engine.Resend(m.Context(), Selection{Study: "a"}); errors.Is(err, ErrNoMatch) != (c.selected == nil) {
					m.Errorf("resending the held study: %v", err)
				}
				m.wantArrivals(time.Second, c.selected...)
				_, _ = m.engine.Drop(m.Context(), Selection{Study: "a"})
				m.configure(Server{Name: "pacs", URL: "https://PACS.example/dicom-web/"})
				m.wantBacklog("waiting b.1")
			})
		})
	}
}

func TestResend_AQueuedJobDoesNotReachANewURL(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
		m.fail("a")
		release := m.hang("")
		m.send("ahead")
		m.resend(Selection{}, 1)
		original := m.engine.List(m.Context())[0].Cause
		m.configure(Server{Name: "pacs", URL: "https://new.example"})
		release()
		m.wantArrivals(longWait, "ahead.1")
		m.wantBacklog("url_changed a.1")
		if cause := m.engine.List(m.Context())[0].Cause; !strings.HasSuffix(cause.Text, "original failure: "+original.Text) {
			m.Errorf("the cause is %q, but the upload had failed with %q", cause, original)
		}
	})
}

func TestDrop_RemovesStudiesForGoodAndCancelsTheirJobs(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 1}, func(m *member) {
		m.fail("dropped", "queued", "kept")
		release := m.hang("")
		m.send("ahead")
		m.resend(Selection{Study: "queued"}, 1)
		for _, study := range []string{"dropped", "queued"} {
			if selected, err := m.engine.Drop(m.Context(), Selection{Study: study}); selected.Instances != 1 || err != nil {
				m.Errorf("%+v, %v", selected, err)
			}
		}
		release()
		m.wait(2 * time.Second)
		m = m.restartAfter((*member).kill)
		m.wantArrivals(longWait, "ahead.1", "kept.1")
		m.wantBacklog()
	})
}
