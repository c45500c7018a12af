//go:build chaos

package resend

import (
	"os"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
)

// Three Orthancs on one database are upgraded one by one while the archives fail, and one of them is
// rolled back for a while. Each build thus reads the journals, labels and leases of the other.
func TestUpgrade_ABacklogSurvivesARollingUpgrade(t *testing.T) {
	released, current := releasedPlugin(t), os.Getenv(pluginVar)
	r := newRun(t, 1, released)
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
