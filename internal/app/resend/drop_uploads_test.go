package resend

import (
	"testing"
	"time"
)

func TestDrop_CountsAStudyThatIsBeingUploaded(t *testing.T) {
	for name, c := range map[string]struct {
		send              func(sender *member)
		images, uploading int
	}{
		"no job":           {func(*member) {}, 1, 0},
		"a forwarding job": {func(m *member) { m.receive("a.later"); m.wait(dueTime) }, 2, 1},
		"a resend job":     {func(m *member) { m.resend(Selection{Study: "a"}, 1); m.wait(time.Second) }, 1, 1},
		"another study":    {func(m *member) { m.receive("b.1"); m.wait(dueTime) }, 1, 0},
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
					if selected := decider.drop("a", c.images); selected.Uploading != c.uploading {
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
		if a, b := m.drop("a", 1), m.drop("b", 1); a.Uploading != 1 || b.Uploading != 0 {
			m.Errorf("the drops return %+v and %+v", a, b)
		}
	})
}
