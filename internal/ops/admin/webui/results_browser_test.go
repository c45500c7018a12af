//go:build chaos

package webui_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
)

// awaitAction waits until an action on unsent studies has ended, and the page shows its effect.
func (b *browserTab) awaitAction() {
	b.t.Helper()
	b.waitUntil("!byId('unsent').hasAttribute('aria-busy')")
	b.refresh()
}

// wantResult checks the result of the last action on unsent studies.
func (b *browserTab) wantResult(want string, wantError bool) {
	b.t.Helper()
	got := b.visible("#unsent-result")
	if isError := b.visible("#unsent-result.error") != ""; got != want || isError != wantError {
		b.t.Errorf("the result is %q (error: %v), want %q (error: %v)", got, isError, want, wantError)
	}
}

// Uploads are failing and another study is lost, but neither says what has become of this study.
func TestResend_SaysWhatBecameOfTheStudy(t *testing.T) {
	const study = "study 27f7126f-4f66fb14 for azure"
	const failed = "The resend of " + study + " failed. Entra ID: the client secret has expired."
	allFailed := resend.Progress{Requested: 212, Failed: 212}
	for name, c := range map[string]struct {
		button    string
		end       func(*sceneBacklog)
		want      string
		wantError bool
	}{
		"arrives":            {"li", func(b *sceneBacklog) { b.deliver(waitingStudy) }, "The resend of " + study + " succeeded.", false},
		"alone in its panel": {"header", func(b *sceneBacklog) { b.deliver(waitingStudy) }, "The resend of " + study + " succeeded.", false},
		"fails": {"li", func(b *sceneBacklog) {
			b.changeEntry(waitingStudy, func(e *resend.Entry) { e.Sending = false })
			b.setProgress(allFailed)
		}, failed, true},
		"is rejected": {"li", func(b *sceneBacklog) {
			b.changeEntry(waitingStudy, func(e *resend.Entry) {
				e.Sending = false
				e.State = resend.StateHeld
			})
			b.setProgress(allFailed)
		}, failed, true},
		"is dropped by somebody else": {"li", func(b *sceneBacklog) {
			b.deliver(waitingStudy)
			b.setProgress(allFailed)
		}, "The resend of " + study + " has ended, and the study has left the list.", false},
	} {
		t.Run(name, func(t *testing.T) {
			b, s := openTab(t), undeliveredScene()
			s.servers[0].Archive = rejectingArchive()
			s.backlog.isSlow = true
			origin, at := serveScene(t, s)
			b.loadPage(at, desktop)
			b.awaitStudyRows(3)
			b.click(panel(3, c.button+" [data-act=resend]"))
			b.awaitAction()
			b.wantResult("Resending "+study+"…", false)
			c.end(&s.backlog)
			b.refresh()
			b.wantResult(c.want, c.wantError)
			b.wantNoErrors(origin)
		})
	}
}

func TestResend_OfAPanelNamesItsStudiesBeforeAnyNote(t *testing.T) {
	b, s := openTab(t), outageScene()
	s.backlog.entries = append(s.backlog.entries, undeliveredScene().backlog.entries[0])
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.click(panel(2, "header [data-act=resend]"))
	b.awaitAction()
	b.wantResult("The resend of 41 waiting studies for azure has begun. 1 unsent study is lost and cannot be resent.", false)
}

func TestDrop_PromisesNothingAboutAStudyThatIsBeingSent(t *testing.T) {
	for isSending, wantState := range map[bool]string{false: "Dropped", true: "May have arrived"} {
		b, s := openTab(t), undeliveredScene()
		s.failures = []transfers.Failure{{Time: time.Now().Add(-time.Hour), Server: "azure", Operation: "STOW", RequestID: "1", Study: waitingStudy}}
		_, at := serveScene(t, s)
		b.loadPage(at, desktop)
		b.awaitStudyRows(3)
		s.backlog.changeEntry(waitingStudy, func(e *resend.Entry) { e.Sending = isSending }) // The page has not seen this yet.
		b.click(panel(3, "li [data-act=drop]"))
		b.waitUntil("byId('confirm').open")
		got := b.text("#explanation")
		if strings.Contains(got, "will not be sent") || strings.Contains(got, "being sent now") != isSending || !strings.Contains(got, "cannot stop an upload") {
			t.Errorf("sending %v: the dialog says %q", isSending, got)
		}
		b.click("#confirmed")
		b.awaitAction()
		b.wantText("#failures [data-is=state]", wantState)
		if got := b.text("#failures [data-is=do]"); strings.Contains(got, "not resent") || strings.Contains(got, "Check the archive") != isSending {
			t.Errorf("sending %v: the failure says %q", isSending, got)
		}
	}
}

func TestDrop_ThatComesTooLateSaysThatTheStudyWasProbablySent(t *testing.T) {
	for _, button := range []string{"li", "footer"} {
		b, s := openTab(t), undeliveredScene()
		_, at := serveScene(t, s)
		b.loadPage(at, desktop)
		b.awaitStudyRows(3)
		b.click(panel(2, button+" [data-act=drop]"))
		b.waitUntil("byId('confirm').open")
		s.backlog.deliver(heldStudy)
		b.click("#confirmed")
		b.awaitAction()
		if got := b.visible("#unsent-result.error"); !strings.Contains(got, "probably been sent") || strings.Contains(got, "select") {
			t.Errorf("%s: the result is %q", button, b.text("#unsent-result"))
		}
	}
}

func TestUnsent_KeepsTheResultAndTheFocusInViewInALongList(t *testing.T) {
	const isInView = "((box) => box.height > 0 && box.top >= 0 && box.bottom <= innerHeight)(%s.getBoundingClientRect())"
	for _, view := range []viewport{desktop, phone} {
		b, s := openTab(t), healthyScene()
		for i := range 100 {
			s.backlog.entries = append(s.backlog.entries, resend.Entry{Server: "azure", Study: fmt.Sprint("study-", i+1), State: resend.StateWaiting, Since: time.Now()})
		}
		origin, at := serveScene(t, s)
		b.loadPage(at, view)
		b.openGroups("#unsent")
		b.awaitStudyRows(50)
		b.click("#unsent [data-is=more]")
		b.awaitStudyRows(100)
		for i, action := range []string{"resend", "drop"} {
			eval[bool](b, "document.querySelector('#unsent li:nth-child(71) [data-act="+action+"]').focus(), true")
			run(b, chromedp.KeyEvent(" "))
			if action == "drop" {
				b.answerDialog("Drop study study-72 for azure?", "#confirmed")
			}
			b.awaitStudyRows(99 - i)
			if !eval[bool](b, fmt.Sprintf(isInView, "byId('unsent-result')")) {
				t.Errorf("%s: the result is out of view", action)
			}
			// The focus must not be on a button, where a second press of the key would act on another study.
			focused := eval[string](b, "document.activeElement.item?.study || document.activeElement.tagName")
			if want := fmt.Sprint("study-", 72+i); focused != want || !eval[bool](b, fmt.Sprintf(isInView, "document.activeElement")) {
				t.Errorf("%s: the focus is on %s, want it in view on %s", action, focused, want)
			}
		}
		b.wantNoOverflow()
		b.wantNoErrors(origin)
	}
}

func TestUnsent_KeepsTheFocusWhenTheLastStudyLeaves(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	s.backlog.entries = s.backlog.entries[2:]
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(1)
	eval[bool](b, "document.querySelector('#unsent li [data-act=resend]').focus(), true")
	run(b, chromedp.KeyEvent(" "))
	b.awaitStudyRows(0)
	if focused := eval[string](b, "document.activeElement.id"); focused != "unsent" {
		t.Errorf("the focus is on %q", focused)
	}
}

func TestTest_AResultLastsUntilItsProblemEnds(t *testing.T) {
	stopped, lastFailed := healthyScene(), healthyScene()
	stopped.servers[0].Archive = rejectingArchive()
	stopped.servers[0].Archive.NeedsUpload = true
	lastFailed.servers[0].LastFailedUpload = &transfers.Failure{Time: time.Now(), Server: "azure", Operation: "STOW", Cause: "the upload is too large"}
	for want, failing := range map[string]*nodeScene{"clears after the next successful upload": stopped, "the upload is too large": lastFailed} {
		var hasUploaded atomic.Bool
		conf := failing.config()
		conf.Servers = func(context.Context) []diagnosis.ServerStatus {
			if hasUploaded.Load() {
				return healthyScene().serversWithProblems()
			}
			return failing.serversWithProblems()
		}
		server := httptest.NewServer(admin.New(conf))
		t.Cleanup(server.Close)
		b := openTab(t)
		b.loadPage(server.URL+"/dicomweb-oauth/ui/", desktop)
		b.click("#servers [data-act=test]")
		b.awaitCount("#servers [aria-busy]", 0)
		b.refresh()
		if got := b.visible("#servers .result"); !strings.Contains(got, want) {
			t.Errorf("the result is %q", got)
		}
		hasUploaded.Store(true)
		b.refresh()
		if got := b.visible("#servers .result"); got != "" {
			t.Errorf("after the upload, the result is still %q", got)
		}
	}
}

func TestResend_AFailureGoesWhenTheStudyHasArrived(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	s.backlog.isSlow = true
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(3)
	b.click(panel(3, "li [data-act=resend]"))
	b.awaitAction()
	s.backlog.setProgress(resend.Progress{Requested: 212, Failed: 212})
	s.backlog.changeEntry(waitingStudy, func(e *resend.Entry) { e.Sending = false })
	b.refresh()
	s.backlog.changeEntry(waitingStudy, func(e *resend.Entry) { e.State = resend.StateHeld })
	b.refresh()
	if got := b.visible("#unsent-result.error"); !strings.Contains(got, "failed") {
		t.Errorf("while the study is unsent, the result is %q", got)
	}
	s.backlog.deliver(waitingStudy)
	b.refresh()
	b.wantResult("", false)
}

// serveUnreliably serves a scene, but closes the connection of each request whose path ends with the stored suffix.
func serveUnreliably(t *testing.T, conf admin.Config) (page string, failing *atomic.Pointer[string]) {
	failing = new(atomic.Pointer[string])
	routes := admin.New(conf)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if suffix := failing.Load(); suffix != nil && strings.HasSuffix(r.URL.Path, *suffix) {
			panic(http.ErrAbortHandler)
		}
		routes.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL + "/dicomweb-oauth/ui/", failing
}

func TestResults_ThatReportNoResponseGoWhenTheInstanceResponds(t *testing.T) {
	b := openTab(t)
	at, failing := serveUnreliably(t, undeliveredScene().config())
	b.loadPage(at, desktop)
	failing.Store(new(""))
	for _, button := range []string{"#servers [data-act=test]", "#run-doctor", panel(2, "footer [data-act=drop]")} {
		b.click(button)
	}
	b.awaitCount(".result.error", 3)
	b.waitUntil("shownData === undefined")
	failing.Store(nil)
	b.refresh()
	if got := b.visible(".result"); got != "" {
		t.Errorf("the page still says %q", got)
	}
}

func TestResults_CanBeClosed(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	at, failing := serveUnreliably(t, s.config())
	b.loadPage(at, desktop)
	b.click(panel(3, "header [data-act=resend]"))
	b.awaitAction()
	b.click("#servers [data-act=test]")
	b.awaitCount(".result .close", 2)
	failing.Store(new("/doctor"))
	b.click("#run-doctor")
	b.awaitCount(".result .close", 3)
	b.refresh()
	for range 3 {
		b.click(".result .close")
	}
	b.refresh()
	if got := b.visible(".result"); got != "" || s.renewed.Load() != nil {
		t.Errorf("the page still says %q, and has renewed the token of %v", got, s.renewed.Load())
	}
}

func TestRenew_ADoubleClickMakesOneRequest(t *testing.T) {
	var renewals atomic.Int32
	conf := healthyScene().config()
	conf.Renew = func(context.Context, string) (diagnosis.TestResult, error) {
		renewals.Add(1)
		return diagnosis.TestResult{}, nil
	}
	b := openTab(t)
	at, _ := serveUnreliably(t, conf)
	b.loadPage(at, desktop)
	for count := 1; count <= 2; count++ { // The first request has ended before the second click.
		eval[bool](b, fmt.Sprintf("document.querySelector('[data-act=renew]').dispatchEvent(new MouseEvent('click', {bubbles: true, detail: %d}))", count))
		b.awaitCount("#servers [aria-busy]", 0)
	}
	if n := renewals.Load(); n != 1 {
		t.Errorf("there were %d requests", n)
	}
}

func TestLogOut_SaysThatItHasFailed(t *testing.T) {
	b := openTab(t)
	at, failing := serveUnreliably(t, healthyScene().config())
	b.loadPage(at, desktop)
	failing.Store(new("/leave"))
	eval[bool](b, "byId('leave').click(), true") // Only a session makes the button visible.
	b.awaitCount("#support-result.error", 1)
	b.refresh()
	b.wantText("#support-result", "You are still logged in. This instance did not respond. Check that it is running.")
}

func TestBanner_SaysWhenThePauseAfterARepairedSecretEnds(t *testing.T) {
	b, s := openTab(t), forwardingOutageScene()
	s.servers[0].Archive = transfers.ArchiveStatus{State: transfers.ArchiveOK}
	s.backlog.changeAzure = func(azure *resend.ServerSummary) {
		azure.Outage = &resend.Outage{Side: problem.SideToken}
		azure.NextAttemptAt = time.Now().Add(150 * time.Second)
		azure.RetryCause = cause.Text("Entra ID: the client secret has expired")
		azure.RetriedAt = time.Now()
	}
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	if got := b.visible("#banner"); !strings.Contains(got, "The next attempt is in 2 min") || strings.Contains(got, "being sent") || strings.Contains(got, "archive's") {
		t.Errorf("the banner says %q", got)
	}
	b.click("#try-now")
	b.awaitAction()
	wantActions(t, s, "resend server=azure study= state=waiting")
	if got := b.visible("#banner button"); got != "" {
		t.Errorf("without waiting studies, the banner offers %q", got)
	}
	b.wantNoErrors(origin)
}
