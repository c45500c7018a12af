//go:build chaos

package webui_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
)

func TestQuestion_CoversOnlyTheStudiesThatItHasCounted(t *testing.T) {
	for _, c := range []struct {
		state            resend.State
		action, question string
	}{
		{resend.StateWaiting, "drop", "Drop 5 waiting studies for azure?"},
		{resend.StateHeld, "resend", "Resend 5 held studies for azure?"},
		{resend.StateLost, "acknowledge", "Acknowledge 5 lost studies for azure?"},
	} {
		b, s := openTab(t), healthyScene()
		fail := func(first, count int) {
			for i := range count {
				s.backlog.add(resend.Entry{Server: "azure", Study: fmt.Sprint("study-", first+i), State: c.state, Since: time.Now()})
			}
		}
		fail(0, 5)
		origin, at := serveScene(t, s)
		b.loadPage(at, desktop)
		b.click(panel(1, "> * > [data-act="+c.action+"]"))
		b.waitUntil("byId('confirm').open")
		fail(5, 2)
		b.refresh()
		b.answerDialog(c.question, "#confirmed")
		if left := s.backlog.List(t.Context()); len(left) != 2 || left[0].Study != "study-5" {
			t.Errorf("%s has left %+v", c.action, left)
		}
		if got := b.visible("#unsent-result"); !strings.Contains(got, "did not cover 2 further studies") {
			t.Errorf("%s: the result is %q", c.action, got)
		}
		b.wantNoErrors(origin)
	}
}

func TestQuestion_AboutUnknownStudiesDoesNotCoverALaterLoss(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.backlog.entries = []resend.Entry{{Server: "azure", State: resend.StateLost, UnknownJobs: 1, Since: time.Now()}}
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(1)
	b.click("#unsent li [data-act=acknowledge]")
	b.waitUntil("byId('confirm').open")
	s.backlog.changeEntry("", func(e *resend.Entry) { e.UnknownJobs++ })
	b.click("#confirmed")
	b.awaitAction()
	if got := b.visible("#unsent-result.error"); !strings.Contains(got, "has changed since the question") || len(s.backlog.List(t.Context())) != 1 {
		t.Errorf("the result is %q", b.text("#unsent-result"))
	}
}

func TestQuestion_IsNotAskedAboutStudiesThatHaveLeft(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.waitUntil("!polling && (clearTimeout(pollTimer), true)")
	s.backlog.deliver(heldStudy)
	b.click(panel(2, "footer [data-act=drop]"))
	b.awaitAction()
	b.wantResult("Nothing was done, because the list has changed. Studies that have left the list have probably been sent. Check the archive.", true)
	wantActions(t, s)
}

func TestDrop_SaysOnlyWhatTheInstanceKnowsOfOtherArchives(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	s.backlog.entries = s.backlog.entries[1:2]
	s.backlog.add(resend.Entry{Server: "offsite", Study: heldStudy, State: resend.StateWaiting, Since: time.Now()})
	s.backlog.queuedFor = []string{"teleradiology"}
	for i := range 2 {
		s.servers[i].Forward = diagnosis.StatusOfForwarding(forward.Status{IsWorking: true})
	}
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(2)
	for button, want := range map[string]string{
		"li": "Forward has queued this study for teleradiology. To withhold it from every server, run orthanc-oauth unsent drop --study " + heldStudy + " --withhold. " +
			"This instance does not know whether the study has reached azure, second-opinion.",
		"footer": "This drop does not stop Forward for azure, teleradiology. " +
			"These studies are unsent for other servers too, and can still be sent there: 1 for offsite. " +
			"This instance does not know whether the studies have reached azure, teleradiology, second-opinion.",
	} {
		b.click(panel(1, button+" [data-act=drop]"))
		b.waitUntil("byId('confirm').open")
		if got := b.visible("#caution"); got != want {
			t.Errorf("%s: the dialog says %q", button, got)
		}
		b.click("#cancelled")
		b.awaitAction()
	}
	b.wantNoErrors(origin)
}

func TestDrop_DuringAnUploadLeavesATraceForThatArchive(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	s.backlog.entries = s.backlog.entries[1:2]
	s.backlog.add(resend.Entry{Server: "azure", Study: heldStudy, State: resend.StateWaiting, Sending: true, Since: time.Now()})
	s.failures = []transfers.Failure{{Time: time.Now().Add(-time.Hour), Server: "research", Operation: "STOW", RequestID: "1", Study: heldStudy, Cause: "it is down"}}
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(2)
	b.click(panel(1, "li [data-act=drop]"))
	b.answerDialog("Drop study 8a8cf898-ca27c490 for research?", "#confirmed")
	if got := b.visible("#unsent-result"); !strings.Contains(got, `may still arrive. Look for the images in "azure".`) {
		t.Errorf("the result is %q", got)
	}
	b.loadPage(at, desktop)
	const want = "May have arrived|1 upload to azure|Dropped: 8a8cf898-ca27c490.|Dropped|1 upload to research|It is down."
	if got := b.visible("#failures :is([data-is=state], [data-is=count], [data-is=cause])"); got != want {
		t.Errorf("after a reload, the failures show %s", got)
	}
	b.wantNoErrors(origin)
}
