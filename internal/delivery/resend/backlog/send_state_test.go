package backlog

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"orthanc-oauth/internal/testkit/backlogtest"
)

// The check reads the backlog by reflection, so the compiler cannot tell whether it still sees a fault.
func TestSendState_TheCheckFindsEachBrokenInvariant(t *testing.T) {
	lone := &half{}
	paired := &half{other: lone}
	awaiting := sendState{phase: phaseAwaitingOther, reason: requestHalf, half: paired}
	for want, damage := range map[string]func(*fixture, *Group){
		"batches are open": func(f *fixture, g *Group) { f.batches[&Batch{group: g}] = true },
		"open batches":     func(_ *fixture, g *Group) { g.batches++ },
		"has 0 open":       func(f *fixture, _ *Group) { f.Backlog.requested = nil },
		"invariant 1":      func(_ *fixture, g *Group) { g.key.Hold = HoldRefused },
		"invariant 2":      func(_ *fixture, g *Group) { g.items["a.1"].sending.reason = notRequested },
		"invariant 3":      func(_ *fixture, g *Group) { g.items["a.1"].sending.joinBatch(&Batch{}) },
		"invariant 4": func(f *fixture, g *Group) {
			f.Backlog.requested = nil
			g.isRequested = false
		},
		"invariant 5": func(_ *fixture, g *Group) {
			g.items["a.1"].sending = awaiting
			g.items["a.2"].sending.half = paired
		},
	} {
		t.Run(want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.fail(NotHeld, "a.1", "a.2")
				f.ask(Selection{})
				var open []*Batch
				f.want("the result without damage", backlogtest.CheckSendStates(f.Backlog, open), nil)
				damage(f, f.group("a"))
				if got := fmt.Sprint(backlogtest.CheckSendStates(f.Backlog, open)); !strings.Contains(got, want) {
					t.Errorf("the result is %s", got)
				}
			})
		})
	}
}
