package progress

import (
	"strings"
	"testing"
	"time"
)

var (
	start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	study = Study{Destination: "archive", ID: "a"}
)

func TestObserve(t *testing.T) {
	now := start.Add(time.Minute)
	for _, c := range []struct {
		name        string
		withdrawnAt time.Time
		isMarked    bool
		seen        Observation
		want        Step
	}{
		{name: "absence proves nothing", want: GiveUp},
		{name: "held or lost", seen: Observation{Place: Stopped}, want: GiveUp},
		{name: "in the queue", seen: Observation{Place: Scheduled}, want: Wait},
		{name: "in the queue of a paused archive", seen: Observation{Place: Scheduled, IsArchivePaused: true}, want: GiveUp},
		{name: "requested despite the pause", seen: Observation{Place: Requested, IsArchivePaused: true}, want: Wait},
		{name: "the archive hangs", seen: Observation{Place: Requested, IsArchiveHung: true}, want: GiveUp},
		{name: "tried before the request", seen: Observation{Place: Idle, TriedAt: start.Add(-time.Second)}, want: Send},
		{name: "tried since", seen: Observation{Place: Idle, TriedAt: start}, want: GiveUp},
		{name: "just withdrawn", withdrawnAt: now, want: Wait},
		{name: "taken by another Orthanc", withdrawnAt: start, isMarked: true, want: LookUp},
		{name: "read again", withdrawnAt: start, seen: Observation{IsStudyArriving: true}, want: Wait},
		{name: "withdrawn without a mark", withdrawnAt: start, want: GiveUp},
		{name: "held by another Orthanc", withdrawnAt: start, isMarked: true, seen: Observation{Place: Stopped}, want: GiveUp},
	} {
		var ledger Ledger
		ledger.Await(study, "1", start)
		ledger.Withdraw(c.withdrawnAt, study, "1", c.isMarked)
		want := Counts{Requested: 1, Remaining: 1}
		if c.want == GiveUp {
			want = Counts{Requested: 1, Failed: 1}
		}
		if got := ledger.Observe(now, study, "1", c.seen); got != c.want || ledger.Counts() != want {
			t.Errorf("%s: step %v and %+v, want step %v and %+v", c.name, got, ledger.Counts(), c.want, want)
		}
	}
}

func TestCounts(t *testing.T) {
	for events, want := range map[string]Counts{
		"confirm fail":                   {},
		"await await awaitLater compact": {Requested: 1, Remaining: 1},
		"await compact confirm fail":     {Requested: 1, Confirmed: 1},
		"await present compact":          {Requested: 1, AlreadyPresent: 1},
		"await fail await confirm":       {Requested: 1, Failed: 1},
		"await fail awaitLater confirm":  {Requested: 2, Confirmed: 1, Failed: 1},
	} {
		var ledger Ledger
		actions := map[string]func(){
			"await":      func() { ledger.Await(study, "1", start) },
			"awaitLater": func() { ledger.Await(study, "1", start.Add(time.Second)) },
			"confirm":    func() { ledger.Confirm(study, "1", false) },
			"present":    func() { ledger.Confirm(study, "1", true) },
			"fail":       func() { ledger.Fail(study, "1") },
			"compact":    ledger.Compact,
		}
		for event := range strings.FieldsSeq(events) {
			actions[event]()
		}
		if ledger.Counts() != want {
			t.Errorf("%s: got %+v, want %+v", events, ledger.Counts(), want)
		}
	}
}

func TestNextStudy_VisitsTheOpenStudiesInTurn(t *testing.T) {
	var ledger Ledger
	for _, id := range []string{"a", "b", "c"} {
		ledger.Await(Study{ID: id}, id, start)
	}
	ledger.Confirm(Study{ID: "b"}, "b", false)
	var visited []string
	for range 5 {
		_, images, _ := ledger.NextStudy()
		visited = append(visited, images...)
	}
	if got := strings.Join(visited, " "); got != "a c a c" || ledger.Turns() != 2 {
		t.Errorf("the visits were %q, and %d studies have a turn", got, ledger.Turns())
	}
}
