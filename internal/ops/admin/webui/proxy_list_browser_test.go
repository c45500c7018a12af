//go:build chaos

package webui_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
)

// proxyListScene is a sidecar or Debian 12, with one waiting study.
func proxyListScene(isSidecar bool) *nodeScene {
	s := undeliveredScene()
	s.backlog.hasProxyList = true
	s.backlog.isManual = true
	s.backlog.isSidecar = isSidecar
	s.backlog.entries = s.backlog.entries[2:]
	s.backlog.entries[0].NextAttemptAt = time.Time{}
	return s
}

func TestUnsent_ShowsAnUncheckedEntryWithTheCommandThatEndsIt(t *testing.T) {
	for isSidecar, flag := range map[bool]string{false: "", true: " --sidecar"} {
		b, s := openTab(t), proxyListScene(isSidecar)
		s.backlog.entries = []resend.Entry{{
			Server: "azure", State: resend.StateUnchecked, IsGap: true, Since: time.Now(),
			Cause: cause.Text("failed uploads were only partly read, so their jobs may have had further studies"),
		}}
		origin, at := serveScene(t, s)
		b.loadPage(at, desktop)
		b.awaitStudyRows(1)
		want := "Unchecked|Images from unknown studies for azure|orthanc-oauth resend azure" + flag + "|Acknowledge…"
		if got := b.visible("#unsent :is([data-is=state], h3, code, header button, footer, #study-details)"); got != want {
			t.Errorf("the panel shows %s", got)
		}
		if level := eval[string](b, "byId('banner').dataset.level"); level != "warning" || !strings.Contains(b.text("#sentence"), "not yet known") {
			t.Errorf("the banner is %s, and says %q", level, b.text("#sentence"))
		}
		b.click("#unsent header [data-act=acknowledge]")
		b.answerDialog("Acknowledge unchecked images from unknown studies for azure?", "#confirmed")
		wantActions(t, s, "acknowledge server=azure study= state=unchecked")
		b.wantNoErrors(origin)
	}
}

func TestUnsent_OffersResendOnlyForTheStudiesOfForward(t *testing.T) {
	b, s := openTab(t), proxyListScene(false)
	forwarded := s.backlog.entries[0]
	forwarded.Study = strings.Repeat("0", 8) + waitingStudy[8:]
	forwarded.IsQueued = true
	forwarded.NextAttemptAt = time.Now().Add(time.Minute)
	s.backlog.entries = append(s.backlog.entries, forwarded)
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(2)
	if got := b.visible("#unsent [data-act=resend]"); strings.Count(got, "|") != 1 || !strings.Contains(got, "Try now") {
		t.Errorf("want a button for the panel and for one study, but got %s", got)
	}
	if got := b.visible("#unsent code"); !strings.HasPrefix(got, "orthanc-oauth resend azure") {
		t.Errorf("the panel has the commands %s", got)
	}
	b.wantNoErrors(origin)
}

func TestUnsent_SeparatesTheStudiesOfForwardFromThoseThatNeedTheCommand(t *testing.T) {
	b, s := openTab(t), proxyListScene(false)
	for _, digit := range []string{"0", "1"} {
		forwarded := s.backlog.entries[0] // Both kinds have failed for the same cause.
		forwarded.Study = strings.Repeat(digit, 8) + waitingStudy[8:]
		forwarded.NextAttemptAt = time.Now().Add(time.Minute)
		s.backlog.entries = append(s.backlog.entries, forwarded)
		s.backlog.forwarded = append(s.backlog.forwarded, forwarded.Study)
	}
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(3)
	const groups = "#unsent .group :is([data-is=count], [data-is=sender])"
	if got := b.visible(groups); got != "2 studies|Sent automatically when the archive works.|1 study|Not sent automatically. Run orthanc-oauth resend azure." {
		t.Errorf("the groups are %s", got)
	}

	b.click("#unsent header [data-act=resend]")
	b.awaitStudyRows(1)
	b.awaitAction()
	b.wantText("#unsent-result", "The resend of 2 of 3 waiting studies for azure has begun. This does not cover the failed uploads of users and scripts.")
	if got := b.visible(groups); got != "1 study" { // The panel has the command.
		t.Errorf("without the studies of Forward, the groups are %s", got)
	}
	b.wantNoErrors(origin)
}

func TestUnsent_DoesNotAdviseToResendADeletedStudy(t *testing.T) {
	b, s := openTab(t), proxyListScene(false)
	s.orthanc.statusOf = map[string]int{waitingStudy: http.StatusNotFound}
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.waitUntil("knownStudies.size === 1 && !lookingUp")
	if got := b.visible("#unsent :is([data-is=state], code, [data-is=age], li button)"); got != "Deleted|Deleted from Orthanc; cannot be resent|Drop…" {
		t.Errorf("the panel shows %s", got)
	}
	if got := b.visible("#do"); !strings.HasSuffix(got, "cannot be resent; orthanc-oauth unsent --details --server azure shows those.") {
		t.Errorf("the banner advises %q", got)
	}

	s.backlog.changeEntry(waitingStudy, func(e *resend.Entry) { e.StudyUID = 7 }) // Orthanc may have it under another ID.
	b.refresh()
	b.click("#study-details")
	b.waitUntil("knownStudies.size === 1 && !lookingUp")
	const want = "Waiting|orthanc-oauth resend azure|orthanc-oauth unsent --details --server azure|Not found by this ID|failed 3 min ago"
	if got := b.visible("#unsent :is([data-is=state], code, [data-is=accession], [data-is=age])"); got != want {
		t.Errorf("with study_uid, the panel shows %s", got)
	}
}

func TestFailures_OfASidecarShowWhatBecameOfEachStudy(t *testing.T) {
	b, s := openTab(t), proxyListScene(true)
	s.failures = []transfers.Failure{{Study: waitingStudy, Unsent: true}, {Study: heldStudy, Discarded: upload.FateDropped}, {Study: lostStudy, Resolved: true}}
	for i := range s.failures {
		f := &s.failures[i]
		f.Time = time.Now().Add(-time.Duration(i) * time.Minute)
		f.Server = "azure"
		f.Operation = "STOW"
		f.Cause = "the archive is down"
		f.Advice = "send the request again"
	}
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.openGroups("#failures")
	b.awaitCount("#failures li", 3)
	want := "Unsent|" + waitingStudy[:17] + "|Dropped|" + heldStudy[:17] + "|Resolved|" + lostStudy[:17]
	if got := b.visible("#failures :is([data-is=state], [data-is=id], a)"); got != want {
		t.Errorf("the failures show %s", got)
	}
	if got := b.visible("#failures [data-level=idle]"); strings.Contains(got, "again") {
		t.Errorf("the dropped study has the advice %q", got)
	}
	if n := s.orthanc.studyLookups.Load(); n > 0 {
		t.Errorf("the page has asked a sidecar for %d studies", n)
	}
	b.wantNoErrors(origin)
}

func TestPage_OfASidecarNamesVerifyWithoutTheFlagThatItRejects(t *testing.T) {
	b, s := openTab(t), proxyListScene(true)
	s.backlog.entries = []resend.Entry{{Server: "azure", State: resend.StateLost, IsGap: true, Since: time.Now(), Cause: cause.Text("the list was full")}}
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(1)
	const want = "orthanc-oauth verify azure --since 7d|orthanc-oauth unsent acknowledge --server azure --study unknown --sidecar"
	if got := b.visible("#banner code"); got != want {
		t.Errorf("the commands are %s", got)
	}
}
