//go:build chaos

package webui_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
)

// panel returns the selector of the nth panel of unsent studies, followed by a descendant.
func panel(n int, descendant string) string {
	return fmt.Sprintf("#unsent .panel:nth-child(%d) %s", n, descendant)
}

// awaitCount waits until a selector matches so many elements, and no action is running.
func (b *browserTab) awaitCount(selector string, count int) {
	b.t.Helper()
	b.waitUntil(fmt.Sprintf("document.querySelectorAll(%s).length === %d && !byId('unsent').hasAttribute('aria-busy')", jsString(selector), count))
}

func (b *browserTab) awaitStudyRows(count int) {
	b.t.Helper()
	b.awaitCount("#unsent li", count)
}

// openGroups opens all groups in a section.
func (b *browserTab) openGroups(section string) {
	b.t.Helper()
	eval[bool](b, "document.querySelectorAll('"+section+" .group:not([open]) summary').forEach((summary) => summary.click()), true")
}

func (b *browserTab) links(selector string) []string {
	b.t.Helper()
	return eval[[]string](b, "Array.from(document.querySelectorAll("+jsString(selector+" a[href]")+"), (a) => a.href)")
}

// answerDialog waits for the confirmation dialog, checks its question and presses a button.
func (b *browserTab) answerDialog(wantQuestion, button string) {
	b.t.Helper()
	b.waitUntil("byId('confirm').open")
	b.wantText("#question", wantQuestion)
	b.click(button)
	b.waitUntil("!byId('unsent').hasAttribute('aria-busy')")
}

func wantActions(t *testing.T, s *nodeScene, want ...string) {
	t.Helper()
	if got := s.backlog.takeActions(); !slices.Equal(got, want) {
		t.Errorf("the page requested %q, want %q", got, want)
	}
}

func TestUnsent_ActsOnSingleStudies(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	if got := b.visible("#unsent :is([data-is=state], li button)"); got != "Lost|Acknowledge…|Held|Drop…|Resend|Waiting|Drop…|Resend" {
		t.Errorf("states and buttons: %s", got)
	}
	b.click(panel(3, "li [data-act=resend]"))
	b.awaitStudyRows(2)
	wantActions(t, s, "resend server=azure study="+waitingStudy+" state=waiting")

	for action, question := range map[string]string{"drop": "Drop", "resend": "Resend"} {
		b.click(panel(2, "li [data-act="+action+"]"))
		b.answerDialog(question+" study 8a8cf898-ca27c490 for research?", "#cancelled")
		wantActions(t, s)
	}
	b.click(panel(2, "li [data-act=drop]"))
	b.answerDialog("Drop study 8a8cf898-ca27c490 for research?", "#confirmed")
	b.awaitStudyRows(1)
	b.wantText("#unsent-result", "This drop withholds no study from research, and what has arrived stays in the archive; "+
		"an earlier withholding and the server's rules stay in force, and later images are sent unless those keep them back. "+
		"To withhold a study, run orthanc-oauth unsent drop --study "+heldStudy+" --withhold. "+
		"An undo removes this drop, and also any earlier drop or withholding. Only if the study belongs in research, run orthanc-oauth unsent drop --study "+heldStudy+" --undo --server research. Dropped 1 study (1 image): "+heldStudy+".")
	b.click("#unsent li [data-act=acknowledge]")
	b.answerDialog("Acknowledge study b9c08539-26f93bde for azure?", "#confirmed")
	wantActions(t, s, "drop server=research study="+heldStudy+" state=held", "acknowledge server=azure study="+lostStudy+" state=lost")
	b.waitUntil("byId('banner').dataset.level === 'good'")
	b.wantNoErrors(origin)
}

func TestUnsent_DropCoversTheOtherServersUnlessTheyAreDeselected(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	for i := range 600 { // The page does not load the entries that come after these.
		s.backlog.entries = append(s.backlog.entries, resend.Entry{Server: "offsite", Study: fmt.Sprint("study-", i), State: resend.StateWaiting})
	}
	for server, state := range map[string]resend.State{"offsite": resend.StateWaiting, "<b>cloud</b>": resend.StateHeld, "gone": resend.StateLost} {
		s.backlog.entries = append(s.backlog.entries, resend.Entry{Server: server, Study: heldStudy, State: state})
	}
	origin, at := serveScene(t, s)
	b.loadPage(at, phone)
	b.openGroups("#unsent")
	const question, drop = "Drop study 8a8cf898-ca27c490 for research?", `#unsent li [aria-label$="for research"][data-act=drop]`
	for _, button := range []string{"#cancelled", "#confirmed"} {
		b.waitUntil("document.querySelector(" + jsString(drop) + ") !== null")
		b.click(drop)
		b.waitUntil("byId('confirm').open")
		if got := b.visible("#choices label:has(:checked) span"); got != "<b>cloud</b>|offsite" {
			t.Errorf("the dialog has selected %q", got)
		}
		b.wantNoOverflow()
		b.click("#choices label:first-child input")
		b.answerDialog(question, button)
	}
	wantActions(t, s, "drop server=research study="+heldStudy+" state=held also_for=[offsite]")
	if got := b.visible("#unsent-result"); !strings.HasPrefix(got, "A dropped study is still unsent or queued for <b>cloud</b>, and can be sent there.") {
		t.Errorf("the result is %q", got)
	}
	b.click(`#unsent li [aria-label$="for azure"][data-act=drop]:not([hidden])`)
	b.waitUntil("byId('confirm').open && byId('choices').hidden")
	b.answerDialog("Drop study 27f7126f-4f66fb14 for azure?", "#confirmed")
	wantActions(t, s, "drop server=azure study="+waitingStudy+" state=waiting")
	b.wantNoErrors(origin)
}

func TestUnsent_ShowsTheNotesOfADropFirstAndUncut(t *testing.T) {
	b, s := openTab(t), healthyScene()
	var servers []string
	for i := range 20 {
		study := fmt.Sprintf("%08x", i) + heldStudy[8:]
		servers = append(servers, fmt.Sprintf("the-archive-of-hospital-number-%02d", i))
		s.backlog.entries = append(s.backlog.entries,
			resend.Entry{Server: "research", Study: study, State: resend.StateHeld}, resend.Entry{Server: servers[i], Study: study, State: resend.StateWaiting})
	}
	origin, at := serveScene(t, s)
	b.loadPage(at, phone)
	b.click(panel(1, "footer [data-act=drop]"))
	b.answerDialog("Drop 20 held studies for research?", "#confirmed")
	got := b.visible("#unsent-result")
	if !strings.HasPrefix(got, "A dropped study is still unsent or queued for "+strings.Join(servers, ", ")) || !strings.HasSuffix(got, heldStudy[8:]+".") {
		t.Errorf("the result is %q", got)
	}
	b.wantNoOverflow()
	b.wantNoErrors(origin)
}

func TestUnsent_AnOutageFitsOneScreen(t *testing.T) {
	b, s := openTab(t), outageScene()
	origin, at := serveScene(t, s)
	b.loadPage(at, viewport{width: 1280, height: 800})
	for selector, want := range map[string]string{
		"#sentence": "HTTP 503", "#do": "Ask the archive's operator", "#unsent h3": "41 studies for azure",
		"#unsent [data-is=cause]": "HTTP 503", "#unsent [data-is=period]": " to ", "#unsent .panel .primary": "Resend 41 studies",
	} {
		bottom := eval[float64](b, "document.querySelector("+jsString(selector)+").getBoundingClientRect().bottom")
		if got := b.visible(selector); !strings.Contains(got, want) || strings.Contains(got, "|") || bottom > 800 {
			t.Errorf("%s says %q, and ends at %v pixels", selector, got, bottom)
		}
	}
	b.wantText("#failures [data-is=count]", "41 uploads to azure")
	for _, v := range []viewport{{width: 1280, height: 800}, phone} {
		b.loadPage(at, v)
		if height := eval[int64](b, "document.documentElement.scrollHeight"); height > 2*v.height {
			t.Errorf("at a width of %d, the page is %d pixels long", v.width, height)
		}
	}
	b.click("#study-details")
	b.awaitCount("#unsent li a[href]", 41)
	b.wantNoOverflow()
	b.click("#unsent .panel .primary")
	b.awaitStudyRows(0)
	wantActions(t, s, "resend server=azure study= state=waiting")
	b.wantNoErrors(origin)
}

func TestUnsent_ActsOnAllStudiesOfAServer(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	var older []resend.Entry
	for i := range 600 { // The route returns at most 500 at once, so these hide all other studies.
		older = append(older, resend.Entry{Server: "teleradiology", Study: fmt.Sprint("study-", i), State: resend.StateWaiting, Cause: cause.Text(fmt.Sprint("cause ", i%2))})
	}
	s.backlog.entries = slices.Concat(older, s.backlog.entries)
	origin, at := serveScene(t, s)
	b.loadPage(at, phone)
	b.wantNoOverflow()
	if got := b.visible("#unsent h3"); got != "1 study for azure|1 study for research|600 studies for teleradiology|1 study for azure" {
		t.Errorf("the panels are %s", got)
	}
	if got := b.visible(panel(3, ":is([data-is=count], [data-is=partial])")); !strings.HasPrefix(got, "250 studies|250 studies|Only the oldest 500") {
		t.Errorf("the large panel shows %s", got)
	}
	b.click(panel(3, "summary"))
	b.awaitStudyRows(50)
	b.click(panel(3, "[data-is=more]"))
	b.awaitStudyRows(100)
	b.click(panel(3, "footer [data-act=drop]"))
	b.answerDialog("Drop 600 waiting studies for teleradiology?", "#cancelled")
	b.click(panel(2, "header [data-act=resend]"))
	b.answerDialog("Resend 1 held study for research?", "#cancelled")
	wantActions(t, s)
	b.click(panel(2, "footer [data-act=drop]"))
	b.answerDialog("Drop 1 held study for research?", "#confirmed")
	b.click("#resend-all")
	b.awaitCount("#unsent .panel", 1)
	wantActions(t, s, "drop server=research study= state=held", "resend server= study= state=waiting")
	b.wantNoErrors(origin)
}

func TestUnsent_AcknowledgesAnUnknownStudyOnItsOwn(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	s.backlog.entries = append(s.backlog.entries[:1], resend.Entry{Server: "azure", State: resend.StateLost, UnknownJobs: 3})
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.wantText("#unsent h3", "1 study and images from unknown studies for azure")
	b.click("#unsent .group:nth-child(2) [data-act=acknowledge]")
	b.answerDialog("Acknowledge lost images from unknown studies for azure?", "#confirmed")
	wantActions(t, s, "acknowledge server=azure study=unknown state=lost")
}

func TestUnsent_AsksOrthancForAccessionNumbersOnRequest(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	s.orthanc.statusOf = map[string]int{lostStudy: http.StatusNotFound, heldStudy: http.StatusForbidden}
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitCount("#unsent a[href]", 2)
	if n := s.orthanc.studyLookups.Load(); n != 0 {
		t.Errorf("%d studies were looked up without a request", n)
	}
	b.click("#study-details")
	b.awaitCount("#unsent a[href]", 1)
	b.waitUntil("!byId('unsent').textContent.includes('Loading')")
	if got := b.visible("#unsent li :is([data-is=accession], [data-is=date])"); got != "Not in Orthanc|No permission|Accession A27f7|Study date 2026-03-12" {
		t.Errorf("the details are %s", got)
	}
	if got := b.links("#unsent")[0]; got != origin+"/pacs-1/app/explorer.html#study?uuid="+waitingStudy {
		t.Errorf("the link is %s", got)
	}
	b.click(panel(3, "li [data-act=drop]"))
	b.answerDialog("Drop study "+waitingStudy[:17]+" (accession A27f7) for azure?", "#confirm button:not(#confirmed)")
	b.click("#study-details")
	if strings.Contains(b.text("body"), "A27f7") {
		t.Error("the accession number is still on the page")
	}
}

func TestUnsent_LinksToExplorer2IfItIsInstalled(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	s.backlog.entries = s.backlog.entries[2:]
	s.orthanc.hasExplorer2 = true
	origin, at := serveScene(t, s)
	b.loadPage(at+"?token=abc", desktop)
	b.awaitCount("#unsent a[href]", 1)
	if got := b.links("#unsent")[0]; got != origin+"/pacs-1/ui/app/?token=abc#/filtered-studies?StudyInstanceUID=1.2.27&expand=study" {
		t.Errorf("the link is %s", got)
	}
	b.wantNoErrors(origin)
}

func TestUnsent_ShowsTheProgressOfAResend(t *testing.T) {
	b, s := openTab(t), healthyScene()
	_, at := serveScene(t, s)
	for want, progress := range map[string]resend.Progress{
		"Resending: 28 of 40 images confirmed, 2 failed.": {StartedAt: time.Now().Add(-time.Hour), Requested: 40, Remaining: 10, Confirmed: 28, Failed: 2},
		"Resending: 37 of at least 40 images confirmed, 3 already in the archive. The queue of Forward is still being read.": {
			StartedAt: time.Now(), Requested: 40, Confirmed: 37, AlreadyPresent: 3, IsReadingQueue: true,
		},
		"": {StartedAt: time.Now(), Requested: 40, Confirmed: 40},
	} {
		s.backlog.setProgress(progress)
		b.loadPage(at, desktop)
		if got := b.visible("#resend-text"); got != want {
			t.Errorf("shows %q, want %q", got, want)
		}
		if got := b.visible("#unsent-note"); want != "" && !strings.HasPrefix(got, "This instance knows of no unsent study") {
			t.Errorf("the empty list shows %q", got)
		}
	}
}

func TestUnsent_DropsQueuedStudiesOnlyOneByOne(t *testing.T) {
	b, s := openTab(t), forwardingOutageScene()
	s.backlog.changeAzure = func(azure *resend.ServerSummary) {
		azure.IsListFull = true
		azure.Unlisted = resend.Counts{Studies: 5, Instances: 9}
	}
	study := s.backlog.entries[2].Study
	origin, at := serveScene(t, s)
	b.loadPage(at, phone)
	b.wantNoOverflow()
	b.wantText("#unsent [data-is=labels]", "Label in Orthanc: unsent-901f0bba0e418934")
	b.wantText("#unsent [data-is=partial]", "The list of unsent studies is full for azure. 5 studies (9 images) are not shown, but will be sent automatically too.")
	if got := b.visible("#unsent :is(.panel > * > [data-act], .group:first-child [data-is=cause])"); got != "Try now|Queued during an outage." {
		t.Errorf("the panel shows %q", got)
	}
	b.click("#unsent .group:first-child summary")
	b.awaitStudyRows(39)
	b.click("#unsent li:first-child [data-act=drop]")
	b.answerDialog("Drop study "+study[:17]+" for azure?", "#confirmed")
	wantActions(t, s, "drop server=azure study="+study+" state=waiting")
	b.wantNoErrors(origin)
}

func TestUnsent_ExplainsAGapWithoutAJob(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.backlog.entries = []resend.Entry{{Server: "azure", State: resend.StateLost, UnknownJobs: 1, IsGap: true, Since: time.Now(), Cause: cause.Text("the numbers repeat")}}
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.awaitStudyRows(1)
	b.wantText("#sentence", "Some images may not have been sent to azure. The numbers repeat.")
	if got := b.visible("#do code"); got != "orthanc-oauth verify azure --since 7d|orthanc-oauth unsent acknowledge --server azure --study unknown" {
		t.Errorf("the commands are %q", got)
	}
	if got := b.visible("#unsent"); strings.Contains(got, "job") || strings.Contains(got, "failed") {
		t.Errorf("the list says %q", got)
	}
}

func TestUnsent_DiscardedStudiesDoNotLookDelivered(t *testing.T) {
	b, s := openTab(t), undeliveredScene()
	s.failures = nil
	for _, e := range s.backlog.entries {
		s.failures = append(s.failures, transfers.Failure{
			Time: e.Since, Server: e.Server, Operation: "STOW", RequestID: e.Study, Study: e.Study, Resolved: true,
		})
	}
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.click(panel(2, "li [data-act=drop]"))
	b.answerDialog("Drop study 8a8cf898-ca27c490 for research?", "#confirmed")
	b.click(panel(1, "header [data-act=acknowledge]"))
	b.answerDialog("Acknowledge 1 lost study for azure?", "#confirmed")
	b.awaitStudyRows(1)
	b.openGroups("#failures")
	b.awaitCount("#failures a[href]", 2)
	if got := b.visible("#failures :is([data-is=state], [data-is=study])"); got != "Resolved|Open study|Dropped|Open study|Loss acknowledged" {
		t.Errorf("the failures show %s", got)
	}
}

func TestUnsent_ShowsTheCommandWhereTheInstanceCannotResend(t *testing.T) {
	for isSidecar, flag := range map[bool]string{false: "", true: " --sidecar"} {
		b, s := openTab(t), undeliveredScene()
		s.backlog.hasProxyList = true
		s.backlog.isSidecar = isSidecar
		s.backlog.isManual = true
		s.backlog.entries = s.backlog.entries[1:]
		s.backlog.entries[1].IsIncomplete = true
		origin, at := serveScene(t, s)
		b.loadPage(at, desktop)
		others := func(server string) string {
			commands := "|orthanc-oauth unsent --details --server " + server + flag
			if isSidecar {
				onlyRefused := map[string]string{"research": " --state held"}[server]
				commands += "|orthanc-oauth unsent drop --server " + server + " --study STUDY" + onlyRefused + " --sidecar|--force"
			}
			return commands
		}
		want := "orthanc-oauth unsent resend --server research --study STUDY" + flag + others("research") + "|orthanc-oauth resend azure" + flag + others("azure")
		if got := b.visible("#unsent [data-is=command] code"); got != want {
			t.Errorf("the commands are %s", got)
		}
		buttons := b.visible("#unsent button")
		if strings.Contains(buttons, "Resend") || strings.Contains(buttons, "Drop") == isSidecar || strings.Contains(buttons, "accession") == isSidecar {
			t.Errorf("the buttons are %s", buttons)
		}
		if facts := b.visible("#unsent [data-is=facts]"); !strings.Contains(facts, "At least 212 images") {
			t.Errorf("the facts are %s", facts)
		}
		b.wantNoErrors(origin)
	}
}
