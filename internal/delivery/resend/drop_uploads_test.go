package resend

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/upload"
)

func TestDrop_CountsAStudyThatIsBeingUploaded(t *testing.T) {
	for name, c := range map[string]struct {
		send      func(sender *member)
		uploading int
	}{
		"no job":           {func(*member) {}, 0},
		"a forwarding job": {func(m *member) { m.receive("a.later"); m.wait(dueTime) }, 1},
		"a resend job":     {func(m *member) { m.resend(Selection{Study: "a"}, 1); m.wait(time.Second) }, 1},
		"another study":    {func(m *member) { m.receive("b.1"); m.wait(dueTime) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			for _, isOnSender := range []bool{true, false} {
				inSite(t, func(s *site) {
					sender, decider := s.startSharing("one"), s.startSharing("two")
					decider.keepBusy()
					if isOnSender {
						decider = sender
					}
					sender.listFirstImage()
					s.hang("")
					c.send(sender)
					selected := decider.drop("a", 1)
					got := map[bool]int{true: len(selected.Uploading), false: len(selected.SentElsewhere)}
					if got[isOnSender] != c.uploading || got[!isOnSender] != 0 {
						s.Errorf("on the sender: %v; the drop returns %+v", isOnSender, selected)
					}
				})
			}
		})
	}
}

func TestDrop_CountsTheRunningJobOfAUserButNoQueuedJob(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true, workers: 1}, func(m *member) {
		m.fail("a", "b")
		m.hang("")
		m.send("a")
		m.resend(Selection{Study: "b"}, 1)
		if a, b := m.drop("a", 1), m.drop("b", 1); !slices.Equal(a.Uploading, a.Names) || b.Uploading != nil {
			m.Errorf("the drops return %+v and %+v", a, b)
		}
	})
}

func TestDrop_IsNotUndoneByAnEarlierJobOfAUserThatFails(t *testing.T) {
	for selection, want := range map[*Selection]string{{Study: "a"}: "cancelled a.1", {Server: "pacs"}: "cancelled a.1"} {
		withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
			m.fail("a")
			release := m.hang("")
			m.send("a")
			_, _ = m.engine.Drop(m.Context(), *selection)
			m.setDown(true)
			release()
			m.wait(2 * time.Second)
			m.wantBacklog(want)
		})
	}
}

func TestDrop_IsNotUndoneByAQueuedJobOfAUserThatFails(t *testing.T) {
	for name, c := range map[string]struct {
		isHeld      bool   // The archive has refused the listed image, which is "a.1".
		isAfterDrop bool   // The job is submitted after the drop.
		server      string // The default is the server of the drop.
		images      []string
		want        []string
	}{
		"the listed image":             {images: []string{"a.1"}, want: []string{"cancelled a.1"}},
		"another image of the study":   {images: []string{"a.2"}, want: []string{"cancelled a.2"}},
		"the study and another one":    {images: []string{"a.1", "b.1"}, want: []string{"cancelled a.1", "waiting b.1"}},
		"another server":               {server: "other", images: []string{"a.1"}, want: []string{"waiting a.1"}},
		"a job after the drop":         {isAfterDrop: true, images: []string{"a.1"}, want: []string{"cancelled a.1"}},
		"a given-up image and another": {isHeld: true, images: []string{"a.1", "a.2"}, want: []string{"waiting a.1 a.2"}},
		"no held image":                {isHeld: true, images: []string{"a.2"}, want: []string{"waiting a.2"}},
	} {
		// Version 1.20 of the DICOMweb plugin reports the content of a job only once the job runs.
		for versionName, version := range map[string]string{"newest": "", "1.20": "1.20"} {
			t.Run(name+"/"+versionName, func(t *testing.T) {
				withOrthanc(t, orthancOptions{dicomWeb: version, manual: true, workers: 1}, func(m *member) {
					if c.isHeld {
						m.respondWith(map[string]upload.Outcome{"a.1": upload.OutcomeRefused})
						m.send("a.1")
						m.respond(nil)
					} else {
						m.fail("a.1")
					}
					release := m.occupyWorkers(1)
					m.send("bystander")
					if c.isAfterDrop {
						m.drop("a", 1)
					}
					m.submit(cmp.Or(c.server, "pacs"), nil, c.images...)
					m.wait(time.Second)
					if !c.isAfterDrop {
						m.drop("a", 1)
					}
					m.setDown(true)
					release()
					m.wait(5 * time.Second)
					m.wantBacklog(append(c.want, "waiting bystander.1")...)
				})
			})
		}
	}
}

func TestDrop_DuringAnUploadTellsAWaitingResend(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a")
		m.hang("")
		m.resend(Selection{}, 1)
		m.wait(time.Second)
		m.drop("a", 1)
		if p := m.awaitResend(); p.Failed != 1 || p.Error != errorDroppedUpload {
			m.Errorf("the progress is %+v", p)
		}
	})
}
