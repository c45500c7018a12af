package labelsearch

import (
	"testing"
	"time"
)

func at(second int) time.Time { return time.Unix(int64(second), 0) }

type event func(*Planner)

func searched(second int, duration time.Duration) event {
	return func(p *Planner) { p.RecordSearch(at(second), duration) }
}

func sawNoLabels(second int) event { return func(p *Planner) { p.RecordNoLabels(at(second)) } }

func explained(second int) event {
	return func(p *Planner) { p.RecordStudies(at(second), at(second), true) }
}

func unexplained(second, studiesAsOf int) event {
	return func(p *Planner) { p.RecordStudies(at(second), at(studiesAsOf), false) }
}

func TestPlanner_Plan(t *testing.T) {
	var (
		fast = searched(0, SlowAfter)
		slow = searched(0, 10*time.Second)

		own      = Situation{}
		shared   = Situation{IsShared: true}
		stopping = Situation{IsShared: true, IsStopping: true}

		search      = Plan{Search: true}
		studies     = Plan{StudyTime: 5 * time.Second, Search: true}
		onlyStudies = Plan{StudyTime: stopBudget}
	)
	for name, c := range map[string]struct {
		history   []event
		second    int
		situation Situation
		want      Plan
	}{
		"the first label":               {[]event{sawNoLabels(0)}, 2, shared, search},
		"a small database":              {[]event{fast}, 1, own, search},
		"one stall of a small database": {[]event{fast, searched(2, time.Minute)}, 70, shared, search},
		"a database that has grown":     {[]event{fast, slow, slow}, 20, shared, studies},
		"a database that has shrunk":    {[]event{slow, fast}, 20, shared, search},
		"a large database of its own":   {[]event{slow}, 9999, own, Plan{}},
		"a large shared database":       {[]event{slow}, 9999, shared, studies},

		"the routine search":            {[]event{slow}, 10000, own, search},
		"six hours after a long search": {[]event{searched(0, time.Minute)}, 6 * 3600, shared, search},
		"a list that was just empty":    {[]event{slow, sawNoLabels(9000)}, 10000, shared, studies},

		"a label whose study may be found": {[]event{slow, unexplained(400, 390), unexplained(402, 390)}, 500, shared, studies},
		"a label on no study":              {[]event{slow, unexplained(400, 390), unexplained(402, 400)}, 500, shared, search},
		"such a label soon after a search": {[]event{slow, unexplained(20, 10), unexplained(22, 20)}, 209, shared, studies},
		"such a label that was searched":   {[]event{unexplained(-4, -6), unexplained(-2, -4), slow}, 500, shared, studies},
		"a label that was explained":       {[]event{slow, unexplained(400, 390), explained(402), unexplained(404, 402)}, 500, shared, studies},

		"a failover":                     {[]event{slow}, 11, Situation{IsShared: true, IsRewound: true}, search},
		"a failover during a stop":       {[]event{slow}, 11, Situation{IsShared: true, IsRewound: true, IsStopping: true}, search},
		"a stop with a small database":   {[]event{fast}, 1, stopping, search},
		"a stop before the first search": {nil, 1, stopping, onlyStudies},
		"a stop when a search is due":    {[]event{slow}, 10000, stopping, onlyStudies},
		"a stop with its own database":   {nil, 1, Situation{IsStopping: true}, Plan{}},
	} {
		t.Run(name, func(t *testing.T) {
			var planner Planner
			for _, apply := range c.history {
				apply(&planner)
			}
			if got := planner.Plan(at(c.second), c.situation); got != c.want {
				t.Errorf("the plan is %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestPlanner_ReadingStudiesIsNeverComplete(t *testing.T) {
	var planner Planner
	searched(0, time.Minute)(&planner)
	explained(100)(&planner)
	if !planner.IsCompleteSince(at(-1)) || planner.IsCompleteSince(at(1)) {
		t.Error("only the labels from before the search are all known")
	}
}
