//go:build chaos

package webui_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
)

func (b *browserTab) bannerLevel() string { return eval[string](b, "byId('banner').dataset.level") }

func TestBanner_IsGreenOnlyIfNothingNeedsAttention(t *testing.T) {
	undelivered := undeliveredScene().backlog.entries
	for name, c := range map[string]struct {
		change              func(*nodeScene)
		wantLevel, wantText string
	}{
		"healthy":        {func(*nodeScene) {}, "good", "Uploads are working."},
		"lost study":     {func(s *nodeScene) { s.backlog.entries = undelivered }, "bad", "1 study (4 images) for azure is lost, and can no longer be resent."},
		"lost job":       {func(s *nodeScene) { s.backlog.entries = []resend.Entry{{State: resend.StateLost, UnknownJobs: 3}} }, "bad", "Some interrupted uploads may not have been sent."},
		"held study":     {func(s *nodeScene) { s.backlog.entries = undelivered[1:] }, "warning", "1 study (12 images) for research is held"},
		"waiting study":  {func(s *nodeScene) { s.backlog.entries = undelivered[2:] }, "warning", "1 study (212 images) for azure failed earlier"},
		"job being read": {func(s *nodeScene) { s.backlog.jobsBeingRead = 1 }, "idle", "1 failed job is still being read."},
		"offline peer":   {func(s *nodeScene) { s.takeLastMemberOffline(time.Hour) }, "warning", "orthanc-3 has been offline since "},
		"note":           {func(s *nodeScene) { s.status.Notes = []string{"server pacs: new images are not forwarded; enable it"} }, "warning", "Server pacs: new images are not forwarded; enable it."},
		"failing peer":   {func(s *nodeScene) { s.cluster.Members[1].Sending = diagnosis.SendingStopped }, "warning", "orthanc-2 needs attention: cannot send."},
		"held on a peer": {func(s *nodeScene) { s.cluster.Members[1].Flags.Held = true }, "warning", "orthanc-2 needs attention: studies are held."},
		"expiring":       {(*nodeScene).expireSecretSoon, "warning", "The client secret of server azure expires in 12 days"},
		"other reason":   {func(s *nodeScene) { s.degrade = degradeBy("the log is full; events are lost") }, "warning", "The log is full; events are lost."},
		"reason and expiry": {func(s *nodeScene) {
			s.expireSecretSoon()
			s.degrade = degradeBy("the configuration has not been applied")
		}, "warning", "The configuration has not been applied."},
		"missing peer": {func(s *nodeScene) {
			s.cluster.Joined = true
			s.cluster.Missing = []diagnosis.MissingPeer{{Peer: "orthanc-4"}}
		}, "warning", "No response from orthanc-4 in Gossip.Peers."},
		"backend": {func(s *nodeScene) {
			s.status.Backend.State = "alone"
			s.degrade = func(status *diagnosis.Status) { status.AddSharingProblem("gossip", true) }
		}, "warning", "Token sharing through gossip has a problem."},
	} {
		t.Run(name, func(t *testing.T) {
			b, s := openTab(t), healthyScene()
			c.change(s)
			origin, at := serveScene(t, s)
			b.loadPage(at, desktop)
			if level, text := b.bannerLevel(), b.text("#sentence"); level != c.wantLevel || !strings.HasPrefix(text, c.wantText) {
				t.Errorf("the banner is %s and says %q", level, text)
			}
			if title := eval[string](b, "document.title"); strings.Contains(title, "✓") != (c.wantLevel == "good") || !strings.Contains(title, "orthanc-1") {
				t.Errorf("the title is %q", title)
			}
			b.wantText("h1", "orthanc-1")
			b.wantNoErrors(origin)
		})
	}
}

func TestBanner_ShowsTheSituationOfAServerWithForward(t *testing.T) {
	recoverArchive := func(s *nodeScene) {
		s.servers[0].Archive = transfers.ArchiveStatus{State: transfers.ArchiveOK}
		s.servers[0].LastSent = ago(0)
	}
	deliverAll := func(queue forward.Status) func(*nodeScene) {
		return func(s *nodeScene) {
			recoverArchive(s)
			s.backlog.entries = nil
			s.backlog.progress = resend.Progress{StartedAt: time.Now(), Requested: 6, Confirmed: 6}
			s.servers[0].Forward = diagnosis.StatusOfForwarding(queue)
		}
	}
	for name, c := range map[string]struct {
		change                         func(*nodeScene)
		wantLevel, wantState, wantText string
	}{
		"outage":      {func(*nodeScene) {}, "bad", "Cannot send", "41 studies (2050 images) are waiting, and will be sent automatically"},
		"catching up": {recoverArchive, "idle", "Catching up", "Catching up: 41 studies (2050 images) are left for azure."},
		"too slow": {func(s *nodeScene) {
			recoverArchive(s)
			s.backlog.changeAzure = func(azure *resend.ServerSummary) { azure.IsNotShrinking = true }
		}, "warning", "Too slow", "the backlog has not shrunk"},
		"all has arrived": {deliverAll(forward.Status{IsWorking: true}), "good", "Sending", "No study is waiting for azure; the last upload was "},
		"unfinished jobs": {func(s *nodeScene) {
			deliverAll(forward.Status{IsWorking: true})(s)
			s.backlog.changeAzure = func(azure *resend.ServerSummary) { azure.UnfinishedJobs.Total = 20 }
		}, "good", "Sending", "Orthanc has 20 unfinished upload jobs for azure."},
		"arriving": {deliverAll(forward.Status{IsWorking: true, ArrivingStudies: 1, ArrivingImages: 120}), "good", "Sending", "1 study (120 images) is arriving"},
		"deleted":  {deliverAll(forward.Status{IsWorking: true, DeletedImages: 72, HasForwarded: true}), "good", "Sending", "72 new images were deleted before"},
		"broken": {
			deliverAll(forward.Status{Problem: hint.Warning{Text: "Orthanc is ReadOnly", Advice: "remove Forward"}}),
			"bad", "Cannot send", "Forward does not work for azure. Orthanc is ReadOnly.",
		},
	} {
		t.Run(name, func(t *testing.T) {
			b, s := openTab(t), forwardingOutageScene()
			c.change(s)
			origin, at := serveScene(t, s)
			b.loadPage(at, desktop)
			if level, text := b.bannerLevel(), b.text("#banner"); level != c.wantLevel || !strings.Contains(text, c.wantText) || b.visible("#warnings li") != "" {
				t.Errorf("the banner is %s and says %q", level, text)
			}
			if card := b.visible("#servers :is([data-is=state], [data-is=cause], [data-is=situation])"); card != c.wantState {
				t.Errorf("the server's row says %q", card)
			}
			page := b.visible("main")
			if strings.Contains(page, "ConcurrentJobs") || strings.Contains(page, "confirmed") || b.visible("#unsent .primary") != "" {
				t.Errorf("the page gives needless advice, or a partial count:\n%s", page)
			}
			if name == "catching up" && strings.Contains(page, "operator") {
				t.Errorf("the page has advice for an outage that is over:\n%s", page)
			}
			b.wantNoErrors(origin)
		})
	}
}

func TestRows_HaveTheColourOfTheirNotice(t *testing.T) {
	for want, change := range map[string]func(*nodeScene){
		"good Sending|good Sending|good Sending": func(*nodeScene) {},
		"bad Cannot send|bad Cannot send|good Sending": func(s *nodeScene) {
			s.servers[0].Forward = diagnosis.StatusOfForwarding(forward.Status{Problem: hint.Warning{Text: "Orthanc is ReadOnly"}})
		},
		"bad Cannot send|bad Cannot send|warning Studies are lost": func(s *nodeScene) {
			s.servers[0].Archive = rejectingArchive()
			s.backlog.entries = undeliveredScene().backlog.entries[2:]
			s.cluster.Members[1].Flags.Lost = true
		},
		"warning Last request failed|warning Last request failed|idle Last request failed": func(s *nodeScene) {
			s.servers[0].Archive = rejectingArchive()
			s.servers[0].LastFailureAt = time.Now().Add(-time.Hour)
			s.cluster.Members[1].Sending = diagnosis.SendingStopped
			s.cluster.Members[1].Flags.MayBeOver = true
		},
		"good Sending|warning Studies are held|good Sending": func(s *nodeScene) {
			s.backlog.entries = []resend.Entry{{Server: "azure", Study: heldStudy, State: resend.StateHeld}}
			s.cluster.Members[0].Flags.Held = true
		},
	} {
		b, s := openTab(t), healthyScene()
		s.servers = s.servers[:1]
		s.cluster = fleetOf(2)
		change(s)
		_, at := serveScene(t, s)
		b.loadPage(at, desktop)
		got := eval[string](b, `Array.from(document.querySelectorAll('tbody tr')).sort((a, b) => a.item.name.localeCompare(b.item.name))
			.map((row) => row.dataset.level + ' ' + fieldOf(row, 'state').textContent).join('|')`)
		if got != want {
			t.Errorf("the server, this instance and its peer are %q, want %q", got, want)
		}
	}
}

func TestBanner_OfflinePeerStaysUntilItIsDismissed(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.takeLastMemberOffline(time.Hour)
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	if got := b.visible("#members tbody tr:first-child :is([data-is=name], [data-is=state])"); !strings.HasPrefix(got, "orthanc-3|Offline since ") {
		t.Errorf("the first row shows %q", got)
	}
	b.click("#dismiss")
	b.loadPage(at, desktop)
	if level, names := b.bannerLevel(), b.visible("#members [data-is=name]"); level != "good" || names != "orthanc-1|orthanc-2" {
		t.Errorf("after the dismissal, the banner is %s and the instances are %s", level, names)
	}
	s.cluster.Offline[0].Since = ago(-time.Minute) // The instance has returned and left again.
	b.loadPage(at, desktop)
	if level := b.bannerLevel(); level != "warning" {
		t.Errorf("after another outage, the banner is %s", level)
	}
}

func TestMembers_AnOlderPeerIsNotShownAsFine(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.cluster.Members[2].Flags = nil
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	if got := b.visible("#members [data-is=state]"); got != "Sending|Sending|Sending; unsent studies unknown" {
		t.Errorf("the states are %q", got)
	}
}

// One such failure does not give the server a problem in the status.
func TestBanner_WarnsIfTheLastUploadFailed(t *testing.T) {
	b := openTab(t)
	upload := transfers.Failure{Time: time.Now(), Server: "azure", Operation: "STOW", RequestID: "1", Cause: "the upload is too large"}
	query := transfers.Failure{Time: time.Now(), Server: "azure", Operation: "QIDO", RequestID: "2"}
	job := transfers.Failure{Time: time.Now(), Server: "azure", Operation: "STOW", Job: "7f2d", Cause: "a file is missing"}
	const warning = "The last upload to azure failed."
	for name, c := range map[string]struct {
		lastSent    string
		failures    []transfers.Failure
		failedToday int
		wantText    string
	}{
		"after a success":     {ago(time.Minute), []transfers.Failure{upload}, 1, warning + " The upload is too large."},
		"first upload":        {"", []transfers.Failure{upload}, 1, warning + " The upload is too large."},
		"then a failed query": {ago(time.Minute), []transfers.Failure{query, upload}, 1, warning + " The upload is too large."},
		"failed in Orthanc":   {ago(time.Minute), []transfers.Failure{job}, 0, "The last job for azure failed in Orthanc. A file is missing."},
		"then a success":      {ago(-time.Second), []transfers.Failure{upload}, 1, "Uploads are working."},
		"only a query":        {ago(time.Minute), []transfers.Failure{query}, 0, "Uploads are working."},
	} {
		s := healthyScene()
		s.servers, s.failures = s.servers[:1], c.failures
		azure := &s.servers[0]
		azure.LastSent, azure.LastFailure, azure.LastDay.Failed[23] = c.lastSent, &c.failures[0], c.failedToday
		if i := slices.IndexFunc(c.failures, func(f transfers.Failure) bool { return f.Operation == "STOW" }); i >= 0 {
			azure.LastFailedUpload = &c.failures[i]
		}
		if c.lastSent == "" {
			clear(azure.LastDay.Sent[:])
		}
		_, at := serveScene(t, s)
		b.loadPage(at, desktop)
		want := "good|" + c.wantText + "|Sending|Sending"
		if c.wantText != "Uploads are working." {
			want = "warning|" + c.wantText + "|Last upload failed|Last upload failed"
		}
		if got := b.bannerLevel() + "|" + b.visible("#sentence, #warnings li, :is(#servers, #members) tr:first-child [data-is=state]"); got != want {
			t.Errorf("%s: the page shows %q, want %q", name, got, want)
		}
	}
}

func TestBanner_WarnsWhileTheDoctorShowsAProblem(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.report = failingScene().report
	s.report.Groups[1].Name = "token"
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.click("#run-doctor")
	b.waitUntil("byId('banner').dataset.level === 'warning'")
	b.wantText("#sentence", "The doctor found 1 problem.")
	if got := b.visible("#doctor-findings li:first-child :is([data-is=name], [data-is=group])"); got != "token" {
		t.Errorf("a finding with the name of its group is labelled %q", got)
	}
	b.click("#close-doctor")
	b.waitUntil("byId('banner').dataset.level === 'good'")
}

func TestBanner_NamesTheCauseOfAHeldStudyOnce(t *testing.T) {
	const reason = "the image is corrupt"
	b, s := openTab(t), healthyScene()
	s.failures = []transfers.Failure{{Time: time.Now(), Server: "azure", Operation: "STOW", RequestID: "1", Cause: reason}}
	s.backlog.entries = []resend.Entry{{Server: "azure", Study: heldStudy, State: resend.StateHeld, Cause: cause.Text(reason)}}
	s.backlog.changeAzure = func(azure *resend.ServerSummary) { azure.HeldCause = cause.Text(reason) }
	s.servers[0].LastFailedUpload = &s.failures[0]
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	if text := b.text("#banner") + b.text("#servers"); strings.Count(text, "is corrupt") != 1 {
		t.Errorf("the banner and the row say %q", text)
	}
}
