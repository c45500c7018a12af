//go:build chaos

package webui_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/backlog"
)

const dropCommand = "orthanc-oauth unsent drop --study "

// withheldScene has the later images of withheld studies, which are held for azure.
func withheldScene(studies ...string) *nodeScene {
	s := healthyScene()
	for _, study := range studies {
		s.backlog.add(resend.Entry{
			Server: "azure", Study: study, State: resend.StateHeld, Hold: resend.HoldCancelled, WasDropped: true, Cause: backlog.CauseDropped,
			Instances: make([]string, 2), Since: time.Now(),
		})
	}
	s.backlog.changeAzure = func(azure *resend.ServerSummary) { azure.HeldCause = backlog.CauseDropped }
	return s
}

// wantVisible checks the texts of the visible elements that match a selector.
func (b *browserTab) wantVisible(selector string, want ...string) {
	b.t.Helper()
	if got := b.visible(selector); got != strings.Join(want, "|") {
		b.t.Errorf("%s shows %q, want %q", selector, got, want)
	}
}

// wantPhrase checks that a visible element has a phrase.
func (b *browserTab) wantPhrase(selector, want string) {
	b.t.Helper()
	if got := b.visible(selector); !strings.Contains(got, want) {
		b.t.Errorf("%s says %q, which lacks %q", selector, got, want)
	}
}

// askToDrop presses Drop in a part of the first panel, and waits for the question.
func (b *browserTab) askToDrop(place string) {
	b.t.Helper()
	b.click(panel(1, place+" [data-act=drop]"))
	b.waitUntil("byId('confirm').open")
}

func (b *browserTab) confirmAction() {
	b.t.Helper()
	b.click("#confirmed")
	b.awaitAction()
}

func TestDrop_SaysThatAUserOrAScriptCanStillSendAWithheldStudy(t *testing.T) {
	b, s := openTab(t), healthyScene()
	for _, server := range []string{"azure", "azure-<b>2</b>", "azure2"} {
		s.backlog.add(resend.Entry{Server: server, Study: waitingStudy, State: resend.StateWaiting, Since: time.Now()})
	}
	origin, at := serveScene(t, s)
	b.loadPage(at, phone)
	b.awaitStudyRows(3)
	b.askToDrop("li")
	b.wantPhrase("#explanation", "including later images. A user or a site's own script can still send the study")
	b.confirmAction()
	b.wantPhrase("#unsent-result", "The study is withheld from azure, azure-<b>2</b>, azure2, but a user or a site's own script can still send it")
	const undo = dropCommand + waitingStudy + " --undo --server "
	b.wantVisible("#unsent-result code", dropCommand+waitingStudy+" --withhold", undo+"azure", undo+"'azure-<b>2</b>'", undo+"azure2")
	b.wantNoOverflow()
	b.wantNoErrors(origin)
}

func TestDrop_OfHeldImagesSaysThatAWithholdingAndTheRulesStayInForce(t *testing.T) {
	for _, place := range []string{"li", "footer"} {
		for _, s := range []*nodeScene{withheldScene(heldStudy), heldByRulesScene(1, 1)} {
			b := openTab(t)
			origin, at := serveScene(t, s)
			b.loadPage(at, desktop)
			b.awaitStudyRows(1)
			const inForce = " earlier withholding and the server's rules stay in force, and later images are sent unless those keep them back."
			b.askToDrop(place)
			b.wantPhrase("#explanation", inForce)
			b.confirmAction()
			b.wantPhrase("#unsent-result", inForce)
			b.wantNoErrors(origin)
		}
	}
}

func TestUnsent_OffersDropAndWholeCommandsForAWithheldStudy(t *testing.T) {
	for _, c := range []struct {
		studies        []string
		isSidecar      bool
		argument, flag string
		buttons        []string
	}{
		{studies: []string{heldStudy}, argument: heldStudy, buttons: []string{"Drop…", "Drop 1 study…"}},
		{studies: []string{heldStudy, waitingStudy}, argument: "STUDY", buttons: []string{"Drop…", "Drop…", "Drop 2 studies…"}},
		{studies: []string{heldStudy}, isSidecar: true, argument: heldStudy, flag: " --sidecar"},
	} {
		b, s := openTab(t), withheldScene(c.studies...)
		s.backlog.isSidecar = c.isSidecar
		s.backlog.hasProxyList = c.isSidecar
		origin, at := serveScene(t, s)
		b.loadPage(at, phone)
		b.awaitStudyRows(len(c.studies))
		b.wantVisible("#unsent [data-act]", c.buttons...)
		b.wantVisible("#unsent [data-is=do] code", dropCommand+c.argument+" --undo --server azure"+c.flag, dropCommand+c.argument+" --withhold --server azure"+c.flag)
		b.wantVisible("#banner code", dropCommand+"STUDY --undo --server azure"+c.flag)
		if advice := b.visible("#unsent [data-is=do]"); strings.Contains(advice, "choose Drop") == c.isSidecar {
			t.Errorf("the advice should name Drop only if the page has that button, but is %q", advice)
		}
		b.wantNoOverflow()
		b.wantNoErrors(origin)
	}
}

func TestResend_OfAGroupCountsOnlyTheStudiesThatItCanSend(t *testing.T) {
	b, s := openTab(t), withheldScene(heldStudy)
	s.backlog.add(
		resend.Entry{Server: "azure", Study: waitingStudy, State: resend.StateHeld, Hold: resend.HoldCancelled, Since: time.Now()},
		resend.Entry{Server: "retired", Study: lostStudy, State: resend.StateHeld, Hold: resend.HoldServerRemoved, Since: time.Now()},
	)
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(3)
	b.wantVisible("#unsent [data-act=resend]", "Resend 1 study…", "Resend")
	b.click(panel(1, "header [data-act=resend]"))
	b.waitUntil("byId('confirm').open")
	b.wantPhrase("#caution", "An earlier drop keeps back images of 1 study.")
	b.confirmAction()
	b.wantPhrase("#unsent-result", "The resend of 1 of 2 held studies for azure has begun.")
	b.wantVisible("#unsent [data-act=resend]")
	b.wantNoErrors(origin)
}

func TestDrop_SaysToCheckEachArchiveThatReceivedTheStudyDuringTheQuestion(t *testing.T) {
	for _, receiver := range []string{"", "azure", "research"} {
		b, s := openTab(t), healthyScene()
		for _, server := range []string{"azure", "research"} {
			s.backlog.add(resend.Entry{Server: server, Study: waitingStudy, State: resend.StateWaiting, Since: time.Now()})
		}
		origin, at := serveScene(t, s)
		b.loadPage(at, desktop)
		b.awaitStudyRows(2)
		b.askToDrop("li")
		b.wantVisible("#choices label:has(:checked) span", "research")
		s.backlog.deliverTo(receiver, waitingStudy)
		b.confirmAction()
		want := "The study is withheld from azure, research,"
		if receiver != "" {
			want = "Nothing was dropped for " + receiver + ", because the list has changed, so the study may have been sent there in the meantime. " +
				"Check that archive; to keep the study from every server, run " + dropCommand + waitingStudy + " --withhold. The study is withheld from "
		}
		if got := b.visible("#unsent-result"); !strings.HasPrefix(got, want) {
			t.Errorf("the result is %q, want it to begin with %q", got, want)
		}
		b.wantNoErrors(origin)
	}
}

func TestDrop_OfAGroupSaysToCheckTheArchiveIfSomeStudiesHaveLeft(t *testing.T) {
	for _, hasOneLeft := range []bool{false, true} {
		b, s := openTab(t), healthyScene()
		for i := range 3 {
			s.backlog.add(resend.Entry{Server: "azure", Study: fmt.Sprint("study-", i), State: resend.StateHeld, Since: time.Now()})
		}
		_, at := serveScene(t, s)
		b.loadPage(at, desktop)
		b.askToDrop("footer")
		if hasOneLeft {
			s.backlog.deliver("study-1")
		}
		b.confirmAction()
		if got := b.visible("#unsent-result"); strings.Contains(got, "have probably been sent. Check the archive.") != hasOneLeft {
			t.Errorf("the result should say to check the archive: %v, but is %q", hasOneLeft, got)
		}
	}
}

func TestDrop_ThatFailsSetsItsCommandApart(t *testing.T) {
	b, s := openTab(t), withheldScene(heldStudy)
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(1)
	b.askToDrop("li")
	s.backlog.deliver(heldStudy)
	b.confirmAction()
	b.wantVisible("#unsent-result.error code", dropCommand+heldStudy+" --withhold")
}
