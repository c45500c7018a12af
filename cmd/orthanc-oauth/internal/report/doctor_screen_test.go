package report

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/doctor"
)

// screenfulOfNotes leaves no room for any advice.
func screenfulOfNotes() doctor.Group {
	g := groupOf("configuration")
	for i := range screenLines {
		g.Findings = append(g.Findings, doctor.Finding{State: doctor.StateNote, Observed: strings.Repeat("x", i+1), Fix: "minor advice"})
	}
	return g
}

func TestPrintDoctor_KeepsTheFixForTheVerdictsCause(t *testing.T) {
	cause := func(group string, f doctor.Finding) doctor.Group {
		f.State = doctor.StateNote
		f.Fix = "the remedy"
		return groupOf(group, f)
	}
	notShared := cause(doctor.GroupSharing, doctor.Finding{Name: doctor.FindingNotShared})
	for name, groups := range map[string][]doctor.Group{
		"separate tokens":               {notShared},
		"separate tokens and a problem": {notShared, notReloaded},
		"waiting studies":               {cause("resend", doctor.Finding{NeedsAttention: true})},
		"Forward differs":               {cause("forward", doctor.Finding{Name: doctor.FindingForwardDiffers})},
		"an offline member":             {cause(doctor.GroupFleet, doctor.Finding{Name: doctor.FindingAttention, Peers: []doctor.Peer{offlineEast}})},
	} {
		out := printDoctorAt(t, 80, reportOf("north", append(groups, screenfulOfNotes())...), reportOf("south"))
		if !strings.Contains(out, "Fix: the remedy") || strings.Contains(out, "minor advice") {
			t.Errorf("%s:\n%s", name, out)
		}
	}
}

func TestPrintDoctor_AlwaysStatesALimitButAdvisesOnlyIfItMatters(t *testing.T) {
	limit := func(isMinor bool) doctor.Group {
		return groupOf("resend", doctor.Finding{Name: "resend", State: doctor.StateNote, Observed: "the long text", Fix: "upgrade", Brief: "One line.", IsMinor: isMinor})
	}
	const brief, full = "\nnote One line.\n", "upgrade"
	for name, c := range map[string]struct {
		width        int
		results      []DoctorResult
		want, hidden string
	}{
		"minor":             {80, []DoctorResult{reportOf("north", limit(true)), reportOf("south", limit(true))}, brief, full},
		"on one instance":   {80, []DoctorResult{reportOf("north", limit(true)), reportOf("south")}, "north:8042): One line.", full},
		"it matters on one": {80, []DoctorResult{reportOf("north", limit(true)), reportOf("south", limit(false))}, full, brief},
		"wide":              {0, []DoctorResult{reportOf("north", limit(true))}, full, brief},
		"no room":           {80, []DoctorResult{reportOf("north", limit(false), screenfulOfNotes(), notReloaded)}, brief, full},
	} {
		if out := printDoctorAt(t, c.width, c.results...); !strings.Contains(out, c.want) || strings.Contains(out, c.hidden) {
			t.Errorf("%s: want %q without %q in\n%s", name, c.want, c.hidden, out)
		}
	}
}
