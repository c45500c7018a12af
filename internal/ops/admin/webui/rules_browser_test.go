//go:build chaos

package webui_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/ops/diagnosis"
)

// heldByRulesScene has studies that the rules have held for azure. They still leave out the first ones.
func heldByRulesScene(held, stillLeftOut int) *nodeScene {
	s := healthyScene()
	s.leftOut = map[string]bool{}
	for i := range held {
		study := fmt.Sprint("study-", i)
		s.leftOut[study] = i < stillLeftOut
		s.backlog.add(resend.Entry{
			Server: "azure", Study: study, State: resend.StateHeld, Hold: resend.HoldLeftOut, Cause: resend.CauseLeftOut,
			Instances: make([]string, 2), Since: time.Now(),
		})
	}
	return s
}

func TestRules_NoButtonSendsAStudyThatTheyHold(t *testing.T) {
	const buttons = "Array.from(document.querySelectorAll('button:not(dialog *, [data-act=drop])')).filter((button) => button.checkVisibility())"
	b, s := openTab(t), heldByRulesScene(1, 1)
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(1)
	resends := 0
	for i := range eval[int](b, buttons+".length") {
		b.loadPage(at, desktop)
		b.awaitStudyRows(1)
		action := eval[string](b, fmt.Sprintf("((button) => (button.click(), button.dataset.act || ''))(%s[%d])", buttons, i))
		b.waitUntil("byId('confirm').open || !document.querySelector('[aria-busy]')")
		if eval[bool](b, "byId('confirm').open") {
			t.Errorf("button %d asks a question, although it can send nothing", i)
			b.click("#confirmed")
			b.awaitAction()
		}
		if action == "resend" {
			resends++
			if got := b.visible("#unsent-result"); !strings.HasPrefix(got, "Nothing was sent. The server's rules keep back ") {
				t.Errorf("the result of button %d is %q", i, got)
			}
			if got := b.visible("#unsent-result code"); !strings.HasPrefix(got, "orthanc-oauth unsent resend --server azure --study ") {
				t.Errorf("the result of button %d has the command %q", i, got)
			}
		}
		if len(s.backlog.List(t.Context())) != 1 {
			t.Fatalf("button %d has sent the study: %q", i, s.backlog.takeActions())
		}
	}
	if resends != 2 {
		t.Errorf("%d buttons resend, want those of the row and of the group", resends)
	}

	for _, place := range []string{"li", "footer"} {
		s = heldByRulesScene(1, 1)
		_, at = serveScene(t, s)
		b.loadPage(at, desktop)
		b.awaitStudyRows(1)
		b.click(panel(1, place+" [data-act=drop]"))
		b.waitUntil("byId('confirm').open")
		b.click("#confirmed")
		b.awaitAction()
		if actions := s.backlog.takeActions(); len(actions) != 1 || !strings.HasPrefix(actions[0], "drop ") {
			t.Errorf("Drop in the %s has requested %q", place, actions)
		}
	}
}

func TestRules_ThePageCountsTheHeldStudiesAndNoticesThatTheRulesAreGone(t *testing.T) {
	b, s := openTab(t), heldByRulesScene(11, 11)
	set, err := rules.Texts{Exclude: []string{"PatientID=RES-*"}}.Parse()
	must(t, err)
	s.servers[0].Rules = diagnosis.StatusOfRules(set, rules.Counts{}, false)
	s.backlog.changeAzure = func(azure *resend.ServerSummary) {
		azure.HeldByRules = 11
		azure.HeldCause = resend.CauseLeftOut
	}
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.wantText("#servers tr:first-child [data-is=rules]", "Exclude: PatientID=RES-*. The rules have held 11 unsent studies.")
	b.wantText("#unsent [data-is=cause]", "The server's Match or Exclude left the study out at the last attempt.")

	without := heldByRulesScene(11, 0)
	without.backlog.changeAzure = s.backlog.changeAzure
	_, at = serveScene(t, without)
	b.loadPage(at, desktop)
	b.wantText("#unsent [data-is=cause]", "The study was held by rules that the server no longer has.")
	if page := b.text("body"); strings.Contains(page, "Match or Exclude") {
		t.Errorf("without rules, the page says %q", page)
	}
}

func TestRules_AGroupsResendCountsWhatTheyKeepBackAndWhatIsSent(t *testing.T) {
	b, s := openTab(t), heldByRulesScene(11, 8)
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.click(panel(1, "> * > [data-act=resend]"))
	b.waitUntil("byId('confirm').open")
	if got := b.visible("#caution"); !strings.HasPrefix(got, "The server's rules keep back 8 studies. To override them, run orthanc-oauth unsent resend") {
		t.Errorf("the question warns %q", got)
	}
	b.answerDialog("Resend 11 held studies for azure?", "#confirmed")
	b.wantResult("The resend of 3 of 11 held studies for azure has begun. The server's rules keep back 8 studies.", false)
	if left := s.backlog.List(t.Context()); len(left) != 8 || left[7].Study != "study-7" {
		t.Errorf("the list is %+v", left)
	}
	b.wantNoErrors(origin)
}
