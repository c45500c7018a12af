package backlog

import (
	"testing"

	"orthanc-oauth/internal/domain/orthanc"
)

var waitingLabel = Key{Hash: pacs.Hash}.Label()

// importWaiting adds an instance that another Orthanc has labelled without describing its group.
func (f *fixture) importWaiting(id string, isRewound bool) {
	instances := locate(id)
	instances[id].Labels = []string{waitingLabel}
	f.Import([]LabelRef{{waitingLabel, id}}, instances, func(string, string) SharedGroup { return SharedGroup{} }, isRewound)
}

func TestWrites(t *testing.T) {
	run(t, []scenario{
		{"a new label precedes the removal of the old one", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.want("the writes", f.write(), "[+unsent]")
			f.fail(HoldRefused, "a.1")
			f.want("whether a label is missing", f.LacksLabel(pacs.Hash, "a.1"), true)
			f.want("the writes", f.write(), "[+held-refused -unsent]")
			f.want("whether a label is missing", f.LacksLabel(pacs.Hash, "a.1"), false)
		}, "refused a.1"},
		{"the label of a dropped image is not imported, even after a restart", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.write()
			f.Drop(f.group("a"), []string{"a.1"})
			*f = *f.restart(true)
			f.importWaiting("a.1", false)
			f.want("the writes", f.write(), "[-unsent]")
		}, ""},
		{"another Orthanc may list a dropped image again", func(f *fixture) {
			f.fail(NotHeld, "a.1")
			f.Drop(f.group("a"), []string{"a.1"})
			f.write()
			f.importWaiting("a.1", false)
		}, "waiting a.1"},
		{"an image that has lost its label since the search is not imported", func(f *fixture) {
			f.Import([]LabelRef{{waitingLabel, "a.1"}}, locate("a.1"), func(string, string) SharedGroup { return SharedGroup{} }, false)
		}, ""},
		{"the label decides the archive, whatever the metadata says", func(f *fixture) {
			instances := locate("a.1")
			instances["a.1"].Labels = []string{waitingLabel}
			var shared SharedGroup
			shared.To = other
			f.Import([]LabelRef{{waitingLabel, "a.1"}}, instances, func(string, string) SharedGroup { return shared }, false)
			f.want("the destination", f.group("a").To(), pacs)
		}, "waiting a.1"},
		{"a database without labels gets no writes", func(f *fixture) {
			f.SetCapabilities(orthanc.Capabilities{})
			f.fail(NotHeld, "a.1")
			f.want("the number of writes", f.PendingWrites(), 0)
		}, "waiting a.1"},
		{"an imported image needs none", func(f *fixture) {
			f.importWaiting("a.1", false)
			f.want("the number of writes", f.PendingWrites(), 0)
		}, "waiting a.1"},
		{"a label that a failover has brought back is held", func(f *fixture) { f.importWaiting("a.1", true) }, "failover a.1"},
	})
}

func TestApplySightings(t *testing.T) {
	own := func(f *fixture) { f.fail(NotHeld, "a.1"); f.write() }
	foreign := func(f *fixture) { f.importWaiting("a.1", false) }
	failOver := func(f *fixture) { f.FindMissingLabels(nil, func(string) bool { return true }, true) }
	rewound := func(f *fixture) { own(f); failOver(f) }
	heldAndRewound := func(hold Hold) func(*fixture) {
		return func(f *fixture) { f.fail(hold, "a.1"); f.write(); failOver(f) }
	}
	alone := func(f *fixture) { f.SetCapabilities(orthanc.Capabilities{Labels: true}); own(f) }
	unlabelled := Sighting{Info: &orthanc.Instance{FileUUID: "file"}}
	see := func(prepare func(*fixture), seen Sighting, confirmations int) func(*fixture) {
		return func(f *fixture) {
			prepare(f)
			seen.ID = "a.1"
			f.ApplySightings([]Sighting{seen})
			f.want("the number of confirmations", len(f.confirmed), confirmations)
		}
	}
	run(t, []scenario{
		{"deleted", see(own, Sighting{}, 0), "lost a.1"},
		{"deleted, and listed by another Orthanc", see(foreign, Sighting{}, 0), ""},
		{"deleted here, and listed by another Orthanc", see(foreign, Sighting{DeletedHere: true}, 0), "lost a.1"},
		{"delivered by another Orthanc", see(own, unlabelled, 1), ""},
		{"held by another Orthanc", see(own, Sighting{Info: &orthanc.Instance{FileUUID: "file", Labels: []string{"held-refused-" + pacs.Hash}}}, 0), ""},
		{"overwritten", see(own, Sighting{Info: &orthanc.Instance{FileUUID: "new"}}, 0), "waiting a.1"},
		{"overwritten, listed again and then delivered by another Orthanc", see(func(f *fixture) {
			own(f)
			f.ApplySightings([]Sighting{{ID: "a.1", Info: &orthanc.Instance{FileUUID: "new", Labels: []string{waitingLabel}}}})
		}, Sighting{Info: &orthanc.Instance{FileUUID: "new"}}, 1), ""},
		{"unlabelled by a user", see(alone, unlabelled, 0), "waiting a.1"},
		{"not labelled yet", see(func(f *fixture) { f.fail(NotHeld, "a.1") }, unlabelled, 0), "waiting a.1"},
		{"lost in a failover, and listed by another Orthanc", see(func(f *fixture) { foreign(f); failOver(f) }, Sighting{}, 0), "lost a.1"},
		{"refused, and unlabelled by a failover", see(heldAndRewound(HoldRefused), unlabelled, 0), "failover a.1"},
		{"for another tenant, and unlabelled by a failover", see(heldAndRewound(HoldOwnHeaders), unlabelled, 0), "headers a.1"},
		{"unlabelled by a failover", see(rewound, unlabelled, 0), "failover a.1"},
	})
}
