package backlog

import (
	"testing"

	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

func (f *fixture) failAfterDrop(hold Hold, ids ...string) {
	f.record(f.result(schedule.UserJob, Verdict{Hold: hold, Cause: CauseDropped}, ids...), nil)
}

// importCancelled imports an instance that another Orthanc has held with a cause.
func (f *fixture) importCancelled(id string, cause cause.Cause) {
	label := Key{Hash: pacs.Hash, Hold: HoldCancelled}.Label()
	instances := map[string]*orthanc.Instance{id: {Study: "a", FileUUID: "file", Labels: []string{label}}}
	var shared SharedGroup
	shared.groupDetails = groupDetails{To: pacs, Cause: cause}
	f.Import([]LabelRef{{label, id}}, instances, func(string, string) SharedGroup { return shared }, false)
}

func TestDroppedStudy_StaysHeldWhateverJoinsItsGroup(t *testing.T) {
	askForHeld := func(steps ...func(*fixture)) func(*fixture) {
		return func(f *fixture) {
			for _, step := range steps {
				step(f)
			}
			f.ask(Selection{State: StateHeld})
		}
	}
	dropped := func(f *fixture) { f.failAfterDrop(HoldCancelled, "a.1") }
	vanished := func(f *fixture) { f.fail(HoldCancelled, "a.2") }
	cancelled := func(f *fixture) {
		f.fail(NotHeld, "a.2")
		f.HoldRest(pacs, "a", cause.Text("a cancel"), func(string) bool { return false })
	}
	droppedElsewhere := func(f *fixture) { f.importCancelled("a.1", CauseDropped) }
	cancelledElsewhere := func(f *fixture) { f.importCancelled("a.2", cause.Text("a cancel")) }
	run(t, []scenario{
		{"a later job vanishes", askForHeld(dropped, vanished), "cancelled a.1 a.2"},
		{"a later job is cancelled", askForHeld(dropped, cancelled), "cancelled a.1 a.2"},
		{"an earlier job was cancelled", askForHeld(cancelled, dropped), "cancelled a.1 a.2"},
		{"another Orthanc adds the dropped images", askForHeld(cancelled, droppedElsewhere), "cancelled a.1 a.2"},
		{"another Orthanc adds cancelled images", askForHeld(droppedElsewhere, cancelledElsewhere), "cancelled a.1 a.2"},
		{"without a drop, the images are sent", askForHeld(cancelled, cancelledElsewhere), "waiting a.2"},
	})
}

func TestDroppedStudy_StaysHeldIfItsSentenceIsReworded(t *testing.T) {
	f := newFixture(t)
	reworded := cause.Cause{Kind: CauseDropped.Kind, Text: "somebody has withheld this study"}
	f.record(f.result(schedule.UserJob, Verdict{Hold: HoldCancelled, Cause: reworded}, "a.1"), nil)
	f.ask(Selection{State: StateHeld})
	f.want("the backlog after a bulk resend", f.describe(), "cancelled a.1")
	f = f.restart(false)
	f.ask(Selection{State: StateHeld})
	f.want("the backlog after a restart and a bulk resend", f.describe(), "cancelled a.1")
	f.ask(Selection{Server: "pacs", Study: "a"})
	f.want("the backlog after a resend by name", f.describe(), "waiting a.1")
}
