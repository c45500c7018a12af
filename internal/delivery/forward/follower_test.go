package forward

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

func TestForward_SendsEachNewImageOnceWhenItsStudyIsQuiet(t *testing.T) {
	inBothSites(t, func(s *site) {
		s.store("a.old")
		s.wait(time.Second)
		s.start("one", pacs, resend.Server{Name: "other", URL: "other", Forward: true}, resend.Server{Name: "manual", URL: "manual"})
		s.store("a.1")
		s.wait(stableAge - time.Second)
		s.store("a.2")
		s.wantEvents(stableAge - time.Second)
		s.wantEvents(4*time.Second, "sent pacs a.1", "sent pacs a.2", "sent other a.1", "sent other a.2")
		s.store("a.late", "a.1")
		s.wantEvents(time.Hour, "sent pacs a.1", "sent pacs a.late", "sent other a.1", "sent other a.late")
	})
}

func TestForward_SendsImagesThatArriveBeforeThePluginHasStarted(t *testing.T) {
	inSite(t, false, func(s *site) {
		m := s.create("one", pacs)
		s.store("a.1")
		s.wait(3 * time.Second)
		m.Start()
		s.wantEvents(quietTime, "sent pacs a.1")
	})
}

func TestForward_SendsAStudyThatIsNeverQuietExceptItsNewestImages(t *testing.T) {
	inSite(t, false, func(s *site) {
		s.start("one", pacs)
		const pause = stableAge / 2
		images := numbered("a.%03d", int(maxQuietWait/pause)+1)
		for _, image := range images {
			s.store(image)
			s.wait(pause)
		}
		sent := s.takeEvents()
		if !slices.Contains(sent, "sent pacs a.000") || slices.Contains(sent, "sent pacs "+images[len(images)-2]) {
			s.Errorf("after ten minutes, %d of %d images were sent", len(sent), len(images))
		}
		s.wait(quietTime)
		if total := len(sent) + len(s.takeEvents()); total != len(images) {
			s.Errorf("%d uploads for %d images", total, len(images))
		}
	})
}

func TestForward_SkipsAnonymizedCopies(t *testing.T) {
	inSite(t, false, func(s *site) {
		m := s.start("one", pacs)
		s.store("copy.1", "original.1")
		s.locked(func() { s.db.metadata["copy"]["AnonymizedFrom"] = "original" })
		s.wait(time.Second)
		if queued := m.Status()["pacs"].Images; queued != 1 {
			s.Errorf("%d images are queued", queued)
		}
		s.wantEvents(time.Hour, "sent pacs original.1")
	})
}

func TestForward_ReportsADeletedImageOnlyIfItWasDue(t *testing.T) {
	inBothSites(t, func(s *site) {
		m := s.start("one", pacs)
		s.setDown("pacs", true)
		s.store("a.early", "a.late", "a.kept", "b.1")
		s.wait(2 * time.Second)
		m.delete("a.early")
		s.wantEvents(time.Hour)
		m.delete("a.late")
		m.delete("b.1")
		s.wantEvents(2*time.Second, "lost pacs a.late", "lost pacs b.1")
		s.setDown("pacs", false)
		s.wantEvents(quietTime, "sent pacs a.kept")
	})
}

func TestForward_SendsACorrectionThatArrivesDuringTheUpload(t *testing.T) {
	inBothSites(t, func(s *site) {
		m := s.start("one", pacs)
		s.store("a.1")
		for isUploading := false; !isUploading; s.wait(uploadTime / 5) {
			s.locked(func() { isUploading = m.open["pacs"] > 0 })
		}
		s.store("a.1")
		s.wantEvents(2*quietTime, "sent pacs a.1", "sent pacs a.1")
	})
}

func TestForward_AFailingStudyOrArchiveDelaysNoOther(t *testing.T) {
	inSite(t, false, func(s *site) {
		s.start("one", resend.Server{Name: "down", URL: "down", Forward: true}, pacs)
		s.setDown("down", true)
		for _, study := range numbered("bad%d", 100) {
			s.locked(func() { s.failingStudies[study] = true })
			s.store(study + ".1")
		}
		s.store("good.1")
		s.wantEvents(quietTime, "sent pacs good.1")
	})
}

func TestForward_ContinuesAfterARestartWithoutSendingAgain(t *testing.T) {
	for name, end := range map[string]func(*member){"stop": (*member).stop, "crash": (*member).kill} {
		t.Run(name, func(t *testing.T) {
			inBothSites(t, func(s *site) {
				m := s.start("one", pacs)
				s.locked(func() { s.failingStudies["stuck"] = true }) // It keeps the position below the next study.
				s.store("stuck.1", "done.1")
				s.wantEvents(quietTime, "sent pacs done.1")
				s.store("unread.1")
				end(m)
				s.locked(func() { clear(s.failingStudies) })
				s.wait(24 * time.Hour)
				s.start("one", pacs)
				s.wantEvents(2*time.Second, "sent pacs stuck.1", "sent pacs unread.1")
			})
		})
	}
}

func TestForward_ReadsALongQueueAsThereIsRoom(t *testing.T) {
	inSite(t, false, func(s *site) {
		m := s.start("one", pacs)
		s.setDown("pacs", true)
		s.store(numbered("a.%d", 3*pageSize)...)
		m.kill()
		m = s.create("one", pacs)
		m.followers.queueLimit = pageSize
		m.Start()
		s.wait(time.Minute)
		if status := m.Status()["pacs"]; status.Images < pageSize || status.Images >= pageSize+readSize || !status.HasMore {
			s.Errorf("the status is %+v", status)
		}
		s.setDown("pacs", false)
		s.wantEvents(time.Minute, numbered("sent pacs a.%d", 3*pageSize)...)
	})
}

func TestForward_SendsWhileASlowOrthancIsStillBeingRead(t *testing.T) {
	inSite(t, false, func(s *site) {
		s.start("one", pacs).stop()
		s.store("first.1")
		s.wait(time.Hour)
		s.store(numbered("s%d.1", pageSize)...)
		m := s.create("one", pacs)
		m.latency = 20 * time.Millisecond
		m.Start()
		s.wantEvents(pageSize*m.latency, "sent pacs first.1")
	})
}

func TestForward_CallsNothingWithoutTheSetting(t *testing.T) {
	inSite(t, true, func(s *site) {
		m := s.start("one", resend.Server{Name: "pacs", URL: "pacs"})
		s.store("a.1")
		m.SetServers(nil)
		s.wantEvents(time.Hour)
		if s.db.calls > 0 || len(s.db.properties) > 0 || len(m.Status()) > 0 {
			s.Errorf("%d calls, properties %v, status %v", s.db.calls, s.db.properties, m.Status())
		}
	})
}

func TestStatus_KeepsTheAgeOfTheQueueAcrossARestart(t *testing.T) {
	inSite(t, false, func(s *site) {
		m := s.start("one", pacs)
		s.setDown("pacs", true)
		s.store("a.1", "a.2")
		s.wait(time.Hour)
		m.stop()
		status := s.start("one", pacs).Status()["pacs"]
		age, overdue := time.Since(status.OldestAt).Round(5*time.Second), time.Since(status.DueAt).Round(5*time.Second)
		if status.Images != 2 || status.HasMore || !status.IsWorking || age != time.Hour || overdue != time.Hour-stableAge {
			s.Errorf("the status is %+v, with the age %v and overdue by %v", status, age, overdue)
		}
	})
}

func TestStatus_SaysWhyForwardingCannotWork(t *testing.T) {
	for want, c := range map[string]struct {
		prepare   func(*member)
		isWorking bool
	}{
		"untested with a database": {func(m *member) { m.caps.TracksFailedJobs = false }, false},
		"ReadOnly":                 {func(m *member) { m.caps.ReadOnly = true }, false},
		"DatabaseServerIdentifier": {func(m *member) { m.caps.FixedIdentifier = false }, true},
		"cannot save the position": {func(m *member) { m.db.isFull = true }, false},
		"is damaged":               {func(m *member) { m.db.properties["one"] = "{" }, false},
	} {
		inSite(t, true, func(s *site) {
			m := s.create("one", pacs)
			c.prepare(m)
			m.Start()
			s.store("a.1")
			s.wait(2 * failureTimeout)
			status, wasSent := m.Status()["pacs"], len(s.takeEvents()) > 0
			if !strings.Contains(fmt.Sprint(status.Problem), want) || status.IsWorking != c.isWorking || wasSent != c.isWorking {
				s.Errorf("%s: the status is %+v, and the image was sent: %v", want, status, wasSent)
			}
		})
	}
}
