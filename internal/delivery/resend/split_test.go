package resend

import (
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/testenv"
)

// sendInEitherWay runs a test in which an operator asks for the resend, and one in which it is automatic.
func sendInEitherWay(t *testing.T, test func(m *member, resend func())) {
	t.Helper()
	t.Run("on request", func(t *testing.T) {
		withOrthanc(t, orthancOptions{manual: true}, func(m *member) { test(m, func() { m.resend(Selection{}, 1) }) })
	})
	t.Run("automatically", func(t *testing.T) {
		withOrthanc(t, orthancOptions{}, func(m *member) { test(m, func() { m.wait(retryDelay) }) })
	})
}

func TestSplit_FindsASizeThatFits(t *testing.T) {
	sendInEitherWay(t, func(m *member, resend func()) {
		m.respond(func(instances []string) *upload.Result {
			if len(instances) > 5 || slices.Contains(instances, "a.huge") {
				return &upload.Result{Failed: true, TooLarge: true, Others: upload.OutcomeRefused, Cause: cause.Text("too large")}
			}
			return nil
		})
		small := numbered("a.%d", 40)
		m.send(append(small, "a.huge")...)
		resend()
		m.wantArrivals(time.Minute, small...)
		m.wantBacklog("refused a.huge")
		if cause := m.engine.List(m.Context())[0].Cause; cause.Text != "too large" {
			m.Errorf("the cause is %q", cause)
		}
		if got := m.engine.Progress(); got.Requested > 0 && got != (Progress{StartedAt: got.StartedAt, Requested: 41, Confirmed: 40, Failed: 1}) {
			m.Errorf("%+v", got)
		}
	})
}

func TestSplit_LeavesOnlyTheBadImageBehind(t *testing.T) {
	failWith := func(others upload.Outcome) func(*member) {
		return func(m *member) {
			m.respond(func(instances []string) *upload.Result {
				return map[bool]*upload.Result{true: {Failed: true, Divisible: true, Others: others}}[slices.Contains(instances, "a.bad")]
			})
		}
	}
	for name, c := range map[string]struct {
		prepare func(*member)
		want    string
	}{
		"an internal error":  {failWith(upload.OutcomeUnknown), "waiting a.bad"},
		"a rejected upload":  {failWith(upload.OutcomeRefused), "refused a.bad"},
		"an unreadable file": {func(m *member) { m.setUnreadable("a.bad") }, "waiting a.bad"},
	} {
		t.Run(name, func(t *testing.T) {
			sendInEitherWay(t, func(m *member, resend func()) {
				good := numbered("a.%d", backlog.MaxBatchSize-1)
				m.fail(append(good, "a.bad")...)
				c.prepare(m)
				resend()
				m.wantArrivals(time.Minute, good...)
				m.wantBacklog(c.want)
				if jobs, progress := m.submittedJobs(), m.engine.Progress(); jobs > 17 || progress.Remaining != 0 || progress.Failed > 1 {
					m.Errorf("%d jobs, %+v", jobs, progress)
				}
			})
		})
	}
}

func TestSplit_TriesBothHalvesOnlyOnceDuringAnOutage(t *testing.T) {
	sendInEitherWay(t, func(m *member, resend func()) {
		instances := numbered("a.%d", 100)
		m.fail(instances...)
		m.respond(func([]string) *upload.Result { return &upload.Result{Failed: true, Divisible: true} })
		resend()
		m.wait(time.Minute)
		entries, progress := m.engine.List(m.Context()), m.engine.Progress()
		if jobs := m.submittedJobs(); jobs != 3 || entries[0].Attempts != 1 || entries[0].Sending || progress.Failed != progress.Requested {
			m.Errorf("%d jobs, %+v, %+v", jobs, entries[0], progress)
		}
		m.respond(nil)
		m.resend(Selection{}, 1)
		m.wantArrivals(time.Minute, instances...)
		if jobs := m.submittedJobs(); jobs != 4 {
			m.Errorf("%d jobs in all", jobs)
		}
	})
}

func TestSplit_SeparatesSeveralBadImagesInLaterAttempts(t *testing.T) {
	testenv.SkipIfShort(t)
	withOrthanc(t, orthancOptions{}, func(m *member) {
		good := numbered("a.%d", 14)
		m.fail(append(good, "a.bad1", "a.bad2")...)
		m.respond(func(instances []string) *upload.Result {
			hasBad := slices.ContainsFunc(instances, func(id string) bool { return strings.Contains(id, "bad") })
			return map[bool]*upload.Result{true: {Failed: true, Divisible: true}}[hasBad]
		})
		m.wantArrivals(24*time.Hour, good...)
	})
}

func TestSplit_EndsWhenTheStudyIsDropped(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail(numbered("a.%d", 8)...)
		m.respond(func([]string) *upload.Result { return &upload.Result{Failed: true, TooLarge: true} })
		m.resend(Selection{}, 1)
		m.wait(time.Second)
		_, _ = m.engine.Drop(m.Context(), Selection{Study: "a"})
		m.wait(time.Second)
		m.respond(nil)
		m.wantArrivals(time.Minute)
		m.wantBacklog()
	})
}

func TestSplit_HalvesAForwardedUploadThatIsRejected(t *testing.T) {
	for name, line := range map[string]fakeLine{"a fast line": {}, "a slow line": {speed: tenMbit}} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				m.setLine(line)
				m.failImagesByName()
				for _, study := range []string{"a", "b"} {
					m.receive(study + ".rejected")
					m.wantArrivals(3*time.Minute, m.receiveCT(study, 59)...)
				}
				m.wantBacklog("refused a.rejected", "refused b.rejected")
				m.wantJobs("later", 100, 100)
			})
		})
	}
}

func TestSplit_HoldsAForwardedStudyThatIsRejectedAsAWhole(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.failImagesByName()
		images := numbered("a.%d.rejected", 8)
		m.receive(images...)
		m.wait(longWait)
		m.wantBacklog("refused " + strings.Join(images, " "))
		if m.uploadCount() != 3 {
			m.Errorf("%d uploads, want the whole study and its halves", m.uploadCount())
		}
	})
}
