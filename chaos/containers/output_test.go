//go:build chaos

package containers

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/report"
)

func TestOutput_NamesTheOrthancThatWasHitAndNoSkippedFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var screen strings.Builder
		fi := newFaultInjector(newWorldWithoutContainers(), &screen)
		hold := faultKind{inject: func(fi *faultInjector, ctx context.Context, p faultPlan) error {
			return fi.withReservedNode(ctx, p, "is held", func(*orthancNode) error {
				time.Sleep(time.Minute)
				return nil
			})
		}}
		var plans []faultPlan
		for i := range orthancCount + 1 {
			plans = append(plans, faultPlan{kind: hold, node: 1, after: time.Duration(59+i) * time.Second})
		}
		fi.Rage(t.Context(), fi.stormSteps(plans))
		const want = "   0:59  orthanc-2 is held\n   1:00  orthanc-3 is held\n   1:01  orthanc-1 is held\n"
		if screen.String() != want {
			t.Errorf("got\n%swant\n%s", &screen, want)
		}
		if got := fi.Faults()[1].What; got != "orthanc-3 is held" {
			t.Errorf("the second fault is recorded as %q", got)
		}
	})
}

func TestOutput_TheVerdictSaysWhatWasAtFault(t *testing.T) {
	run := report.Run{
		Faults:    30,
		Transfers: map[string]report.Tally{stow: {Count: 621, Failed: 20}},
		Excused:   map[history.Verdict]int{history.Excused: 15, history.Unanswered: 2, history.Unreached: 3},
	}
	for _, c := range []struct {
		err                      error
		want, unwanted, onScreen string
	}{
		{nil, "20 transfers failed: 17 while their Orthanc was down or restarting, 3 during a network fault.", "FAILED", ""},
		{errors.New("disk full"), "could not inject or undo a fault: kill: disk full.\n  The logs are in /logs", "broken a guarantee", ""},
		{violationError{errors.New("panic:\ntrace")}, "FAILED with gossip: the product has broken a guarantee", "trace", "trace"},
	} {
		var screen strings.Builder
		r := &suiteRunner{screen: &screen, injector: newFaultInjector(newWorldWithoutContainers(), &screen), verdict: runVerdict{run: &run}}
		kill := faultKind{name: "kill", inject: func(*faultInjector, context.Context, faultPlan) error { return c.err }}
		r.injector.Rage(t.Context(), r.injector.stormSteps([]faultPlan{{kind: kill}}))
		if c.err != nil {
			r.addJudgedViolation("The fleet has not recovered")
		}
		r.addInjectionErrors()
		if got := r.verdict.describe("gossip", "/logs"); !strings.Contains(got, c.want) || strings.Contains(got, c.unwanted) {
			t.Errorf("want %q and no %q in:\n%s", c.want, c.unwanted, got)
		}
		if !strings.Contains(screen.String(), c.onScreen) {
			t.Errorf("the screen lacks %q:\n%s", c.onScreen, &screen)
		}
	}
}
