//go:build chaos

package resend

import (
	"os"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/internal/testkit/compattest"
)

// Three Orthancs on one database are upgraded one by one while the archives fail, and one of them is
// rolled back for a while. Each build thus reads the journals, labels and leases of the other.
func TestUpgrade_ABacklogSurvivesARollingUpgrade(t *testing.T) {
	released, current := compattest.Previous(t).Plugin, os.Getenv(pluginVar)
	r := newRun(t, 1, released, true)
	r.Archive(mainServer).SetMode(t, stow.Failing)
	r.Archive(otherServer).SetMode(t, stow.Refusing)
	for step, plugin := range []string{current, current, released, current, current, current} {
		index := []int{0, 1, 0, 2, 0, 1}[step]
		m := r.members[index]
		r.sendAnywhere(r.storeStudy(), r.storeStudy())
		r.anyMember().Resend()
		_, _, release := r.occupy(m, r.storeStudy(), r.storeStudy())
		if step%2 == 0 {
			m.Terminate()
		} else {
			time.Sleep(crashWindow)
			m.Kill()
		}
		release()
		r.Plugin = plugin
		r.members[index] = r.startMember(m.Identifier, m.Config.Port)
	}
	r.judgeTheEnd()
}

// Version 1.1.0 is the first that keeps a backlog in a shared database. All its Orthancs end, with running
// and queued jobs, before the first of this build starts.
func TestUpgrade_ABacklogOfAnOldReleaseIsRead(t *testing.T) {
	r := newRun(t, 1, compattest.ReleasesSince(t, "a541114d")[0].Plugin, false) // That version cannot see hidden labels.
	r.Archive(mainServer).SetMode(t, stow.Failing)
	r.Archive(otherServer).SetMode(t, stow.Refusing)
	for range r.members {
		r.sendAnywhere(r.storeStudy(), r.storeStudy())
	}
	var stopped []*member
	for len(r.members) > 0 {
		m := r.members[0]
		_, _, release := r.occupy(m, r.storeStudy(), r.storeStudy())
		if len(r.members)%2 == 0 {
			time.Sleep(crashWindow)
			m.Kill()
		} else {
			m.Terminate()
		}
		release()
		stopped = append(stopped, m)
		r.members = r.members[1:]
	}
	r.Plugin = os.Getenv(pluginVar)
	for _, m := range stopped {
		r.members = append(r.members, r.startMember(m.Identifier, m.Config.Port))
	}
	r.judgeTheEnd()
}
