//go:build chaos

package webui_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
)

var (
	phone       = viewport{width: 390, height: 844, phone: true}
	darkDesktop = viewport{width: 1180, height: 860, dark: true}
)

// wantNoOverflow fails the test if the page is wider than the window.
func (b *browserTab) wantNoOverflow() {
	b.t.Helper()
	if over := eval[float64](b, "document.documentElement.scrollWidth - innerWidth"); over > 0 {
		b.t.Errorf("the page is %v pixels wider than the window", over)
	}
}

func TestPage_ShowsWhetherImagesAreSent(t *testing.T) {
	refusing := healthyScene()
	for i := range refusing.servers {
		refusing.servers[i].Archive = rejectingArchive()
	}
	for name, c := range map[string]struct {
		scene                *nodeScene
		view                 viewport
		wantText, wantAdvice string
		rows, bad            int
	}{
		"healthy":          {healthyScene(), desktop, "Uploads are working.", "The last upload arrived at teleradiology ", 4, 0},
		"provider refuses": {failingScene(), desktop, "Cannot send to azure. Entra ID: the client secret has expired. 1 study (212 images) is waiting", "Create a new secret", 4, 2},
		"at night":         {failingScene(), darkDesktop, "Cannot send to azure.", "Create a new secret", 4, 2},
		"archives refuse":  {refusing, phone, "Cannot send to azure, teleradiology, research, second-opinion. The archive does not accept the token.", "Check Scope", 4, 4},
		"200 servers":      {largeScene(), desktop, "Cannot send to clinic-006, clinic-036, clinic-066, clinic-096, clinic-126 and 2 more.", "Check Scope", 200, 7},
		"no server":        {&nodeScene{}, phone, "No server is configured.", "Add an archive", 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			b := openTab(t)
			origin, at := serveScene(t, c.scene)
			b.loadPage(at, c.view)
			if got := b.text("#sentence"); !strings.HasPrefix(got, c.wantText) {
				t.Errorf("says %q", got)
			}
			if got := b.text("#do"); !strings.HasPrefix(got, c.wantAdvice) || (got == "") != (c.wantAdvice == "") {
				t.Errorf("to do: %q", got)
			}
			if others := b.visible("#warnings"); c.bad == 2 && !strings.Contains(others, "Cannot send to teleradiology.") {
				t.Errorf("the second server is missing from %q", others)
			}
			rows, bad := eval[int](b, "document.querySelectorAll('#servers tbody tr').length"), eval[int](b, "document.querySelectorAll('#servers tr[data-level=bad]').length")
			members := eval[int](b, "document.querySelectorAll('#members tbody tr').length")
			if rows != c.rows || bad != c.bad || members != len(c.scene.cluster.Members)+len(c.scene.cluster.Offline) {
				t.Errorf("%d servers, %d of them bad, %d members", rows, bad, members)
			}
			b.wantNoOverflow()
			b.wantNoErrors(origin)
		})
	}
}

func TestPage_SaysSinceWhenItCountsTokenRequests(t *testing.T) {
	start := time.Now().Add(-72 * time.Hour)
	for name, c := range map[string]struct{ since, wantPeriod string }{
		"the whole month": {"", "this month"},
		"after a restart": {start.Format(time.RFC3339), start.Format(`since 2 \w+ 15:04 MST`)},
	} {
		t.Run(name, func(t *testing.T) {
			s := healthyScene()
			for i := range s.servers {
				s.servers[i].TokenUsage.Since = c.since
			}
			s.servers[3].TokenUsage.Since = ago(time.Hour) // A server that was added later does not shorten the total's period.
			origin, at := serveScene(t, s)
			b := openTab(t)
			b.loadPage(at, phone)
			text := b.text("main")
			for _, count := range []string{"431 of 1,000 requests ", "431 requests ", "1,724 token requests "} {
				if !regexp.MustCompile(count + c.wantPeriod).MatchString(text) {
					t.Errorf("want %q in %q", count+c.wantPeriod, text)
				}
			}
			b.wantNoOverflow()
			b.wantNoErrors(origin)
		})
	}
}

func TestPage_GivesEachAdviceOnce(t *testing.T) {
	b, failing := openTab(t), failingScene()
	failing.failures[2].Resolved = false
	failing.failures = append(failing.failures, failing.failures[2])
	failing.failures[3].RequestID = "another"
	for _, s := range []*nodeScene{failing, outageScene()} { // In the outage, the banner adds a step to the advice.
		_, at := serveScene(t, s)
		b.loadPage(at, desktop)
		text := strings.ToLower(b.text("main"))
		for _, f := range s.failures {
			if n := strings.Count(text, strings.ToLower(f.Advice)); n != 1 {
				t.Errorf("%d times: %s", n, f.Advice)
			}
		}
	}
}

func TestPage_ShowsSuccessesAndFailuresOfEachHour(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.servers[0].LastDay = transfers.UploadsByHour{Sent: [24]int{20: 3, 22: 5000}, Failed: [24]int{22: 1, 23: 4}}
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	const row = "#servers tbody tr:first-child "
	b.wantText(row+"[data-is=day]", "5,003 succeeded, 5 failed")
	bars := eval[[]string](b, "Array.from(document.querySelectorAll('"+row+".hours div'), (hour) => Array.from(hour.children, (part) => part.offsetHeight > 2 ? part.className : '').join(' ').trim())")
	if want := append(make([]string, 20), "sent", "", "failed sent", "failed"); !slices.Equal(bars, want) {
		t.Errorf("draws %q, want %q", bars, want)
	}
	currentHour := time.UnixMilli(eval[int64](b, "instanceNow")).Truncate(time.Hour).In(time.FixedZone("IST", 19800))
	var labels []string
	for _, hoursAgo := range []time.Duration{23, 17, 11, 5} {
		labels = append(labels, currentHour.Add(-hoursAgo*time.Hour).Format("15:04"))
	}
	if got, want := b.visible(row+".axis span"), strings.Join(labels, "|"); got != want {
		t.Errorf("the labels are %s, want %s", got, want)
	}
	b.wantNoErrors(origin)
}

func TestPage_ClaimsNothingAboutTheTimeBeforeARestart(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.status.UptimeSeconds = 60
	s.servers[0].LastDay = transfers.UploadsByHour{}
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	if got := b.visible("#uploads-title, #servers tr:first-child [data-is=day]"); !strings.HasPrefix(got, "Uploads since the start|None since ") {
		t.Errorf("the uploads are %s", got)
	}
}

func TestPage_ShowsCommandsInCodeTypeAndBreaksNoWord(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.backlog.entries = []resend.Entry{{Server: "azure", State: resend.StateLost, UnknownJobs: 1, Since: time.Now(), Cause: cause.Text("orthanc-oauth doctor is no command here")}}
	_, at := serveScene(t, s)
	b.loadPage(at, phone)
	const want = "orthanc-oauth verify azure --since 7d|orthanc-oauth unsent acknowledge --server azure --study unknown"
	if got := b.visible("code"); got != want {
		t.Errorf("the code is %s", got)
	}
	if broken := eval[int](b, "Array.from(document.querySelectorAll('code span')).filter((word) => word.offsetHeight > 25).length"); broken != 0 {
		t.Errorf("%d words take more than one line", broken)
	}
}

func TestPage_RendersHostileInputAsText(t *testing.T) {
	b := openTab(t)
	origin, at := serveScene(t, hostileScene())
	for _, v := range []viewport{desktop, phone} {
		b.loadPage(at, v)
		b.click("#run-doctor")
		b.waitUntil("!byId('doctor').hidden")
		b.openGroups("#failures")
		b.awaitCount("#failures li", 3)
		b.click("#unsent li [data-act=drop]")
		b.waitUntil("byId('confirm').open")
		if made := eval[int](b, "document.querySelectorAll('body img, body script, body [onerror], a[href]:not([href^=\""+origin+"/pacs-1/\"])').length"); made != 0 {
			t.Errorf("%d elements were made of words", made)
		}
		if eval[bool](b, "'harm' in window") {
			t.Error("a word was run")
		}
		if text := b.text("body"); !strings.Contains(text, "<img src=x onerror=") || strings.ContainsAny(text, "\u202e\x1b\x00") {
			t.Error("the words do not stand there as they are, or turn the text around")
		}
		b.wantNoOverflow()
	}
	b.wantNoErrors(origin)
}

// The link to an instance on the same machine uses the host name with which this page was opened.
func TestPage_ShowsAndLinksOtherInstances(t *testing.T) {
	b := openTab(t)
	origin, at := serveScene(t, troubledFleetScene())
	b.loadPage(at, phone)
	if got := b.visible("#sentence, #warnings [data-is=text]"); got != "orthanc-3 needs attention: cannot send.|orthanc-5 needs attention: cannot send to some servers, studies are held." {
		t.Errorf("warns %q", got)
	}
	got := eval[string](b, "Array.from(document.querySelectorAll('#members tbody tr'), (row) => ['name', 'self', 'state'].map((is) => row.querySelector('[data-is=' + is + ']').textContent).concat(row.querySelector('a').href).join('|')).join('\\n')")
	if want := `orthanc-3||Cannot send|http://10.20.0.13:8042/dicomweb-oauth/ui/
orthanc-5||Cannot send to some servers, studies are held|https://127.0.0.1:8044/dicomweb-oauth/ui/
orthanc-1|this instance|Sending|
orthanc-2||Nothing sent since the start|http://10.20.0.12:8042/dicomweb-oauth/ui/
orthanc-4||Online|`; got != want {
		t.Errorf("shows\n%s\nwant\n%s", got, want)
	}
	b.wantNoOverflow()
	b.wantNoErrors(origin)
}

// The links must also work behind a path prefix.
func TestPage_LinksFailuresAndMarksResolvedOnes(t *testing.T) {
	b := openTab(t)
	s := failingScene()
	s.failures[1].Job = "no-longer-in-the-history"
	s.orthanc.jobs = []string{"7f2d"}
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.openGroups("#failures")
	b.awaitCount("#failures a[href]", 2)
	links := b.links("#failures")
	if want := []string{origin + "/pacs-1/app/explorer.html#study?uuid=" + waitingStudy, origin + "/pacs-1/jobs/7f2d"}; !slices.Equal(links, want) {
		t.Errorf("links %q, want %q", links, want)
	}
	if got := b.visible("#failures [data-is=state]"); got != "Unsent|Failed|Resolved" {
		t.Errorf("the states are %s", got)
	}
	b.wantNoErrors(origin)
}

func TestPage_SaysThatAFailedRenewalKeepsTheToken(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.renewErr = &problem.Problem{Code: "AUTH-001", Hints: []string{"check the client secret"}, RetryAfter: 30 * time.Second}
	s.servers[0].TokenProblem, s.servers[0].LastError = &problem.Problem{Code: "AUTH-001"}, "status 401; next attempt in 29s"
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	b.click("#servers [data-act=renew]")
	b.waitUntil("document.querySelector('#servers .error') !== null")
	want := regexp.MustCompile(`^Not renewed\. The current token stays in use\. The credentials were refused; token requests are paused until [\d:]{8} IST\. Check the client secret\.$`)
	if got := b.text("#servers .error"); !want.MatchString(got) {
		t.Errorf("says %q", got)
	}
	b.wantText("#words", "status 401; next attempt in 29s")
}

// advanceTime advances the page's virtual time, without waiting in real time.
func (b *browserTab) advanceTime(d time.Duration) {
	b.t.Helper()
	budget := float64(d.Milliseconds())
	run(b, chromedp.WaitEvent(emulation.VirtualTimeBudgetExpired, nil, func(ctx context.Context, t *chromedp.Target) (chromedp.Void, error) {
		_, err := cdp.Call(ctx, t, emulation.SetVirtualTimePolicy, emulation.SetVirtualTimePolicyParams{
			Policy: emulation.VirtualTimePolicyPauseIfNetworkFetchesPending, Budget: &budget,
		})
		return chromedp.Void{}, err
	}))
}

func TestPage_PollsOnlyWhileVisible(t *testing.T) {
	b, s := openTab(t), largeScene()
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	run(b, chromedp.Evaluate[chromedp.Void]("var kept = document.querySelector('#servers tr[data-level=good] button'); kept.focus(); var changes = 0;"+
		"new MutationObserver(all => changes += all.length).observe(document.querySelector('#banner'), {subtree: true, childList: true, characterData: true})"))
	before := s.statusRequests.Load()
	b.advanceTime(12 * time.Second)
	if n := s.statusRequests.Load() - before; n < 2 || n > 3 {
		t.Errorf("looked %d times in 12 s", n)
	}
	if !eval[bool](b, "document.activeElement === kept && kept.isConnected && changes === 0") {
		t.Error("the focus is lost, or the sentence is read out again")
	}
	run(b, chromedp.Evaluate[chromedp.Void]("Object.defineProperty(document, 'hidden', {value: true, configurable: true}); document.dispatchEvent(new Event('visibilitychange'))"))
	before = s.statusRequests.Load()
	b.advanceTime(time.Minute)
	if n := s.statusRequests.Load() - before; n != 0 {
		t.Errorf("looked %d times while hidden", n)
	}
	run(b, chromedp.Evaluate[chromedp.Void]("delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))"))
	b.advanceTime(time.Second)
	if s.statusRequests.Load() == before {
		t.Error("did not look when it was seen again")
	}
	b.wantNoErrors(origin)
}

func TestPage_ButtonsWorkByKeyboard(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.servers[0].Name = "a/b c?d%2F"
	origin, at := serveScene(t, s)
	b.loadPage(at, desktop)
	for act, wantText := range map[string]string{"test": "Token and query OK.", "renew": "Token renewed."} {
		run(b, chromedp.Evaluate[chromedp.Void]("document.querySelector('button[data-act="+act+"]').focus()"))
		run(b, chromedp.KeyEvent(" "))
		b.waitUntil("document.querySelector('[data-is=result]').textContent === " + jsString(wantText))
	}
	for act, name := range map[string]*string{"test": s.tested.Load(), "renew": s.renewed.Load()} {
		if name == nil || *name != s.servers[0].Name {
			t.Errorf("%s: %v", act, name)
		}
	}
	b.wantNoErrors(origin)
}

// Orthanc Explorer 2 adds a token to its links, and the authorization plugin refuses requests
// without it. The plugin reads it from a header, or from the query of a GET.
func TestPage_ForwardsTheAuthorizationToken(t *testing.T) {
	const token = "a&b=c \"'<d>"
	s := healthyScene()
	routes := admin.New(s.config())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.URL.Query().Get("token") == token || r.Header.Get("Token") == token {
			routes.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(http.StatusForbidden)
	}))
	t.Cleanup(server.Close)
	b := openTab(t)
	b.loadPage(server.URL+"/dicomweb-oauth/ui?token=a%26b%3Dc%20%22%27%3Cd%3E", desktop)
	run(b, chromedp.Evaluate[chromedp.Void]("document.querySelector('#servers button').click()"))
	b.waitUntil("document.querySelector('[data-is=result]').textContent === 'Token and query OK.'")
	b.wantNoErrors(server.URL)
}

// The browser's fetch refuses URLs that contain a password.
func TestPage_OpensWithAPasswordInItsAddress(t *testing.T) {
	routes := admin.New(healthyScene().config())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "pacs" || password != "word" {
			w.Header().Set("WWW-Authenticate", `Basic realm="Orthanc"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		routes.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	b := openTab(t)
	b.loadPage(strings.Replace(server.URL, "://", "://pacs:word@", 1)+"/dicomweb-oauth/ui/", desktop)
	if got := b.text("#sentence"); got != "Uploads are working." {
		t.Errorf("says %q", got)
	}
}

func TestPage_ReportsAnUnreachableInstance(t *testing.T) {
	b := openTab(t)
	var gone atomic.Bool
	routes := admin.New(healthyScene().config())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if gone.Load() {
			panic(http.ErrAbortHandler)
		}
		routes.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	b.loadPage(server.URL+"/dicomweb-oauth/ui/", phone)
	for _, c := range []struct {
		gone     bool
		wantText string
		stale    bool
	}{{true, "This instance is not responding.", true}, {false, "Uploads are working.", false}} {
		gone.Store(c.gone)
		b.advanceTime(6 * time.Second)
		if got, stale := b.text("#sentence"), eval[bool](b, "document.body.matches('.stale')"); got != c.wantText || stale != c.stale {
			t.Errorf("gone %v: says %q, stale %v", c.gone, got, stale)
		}
	}
}

// This test takes the screenshot for docs/operations. The flag -page.docs saves it.
func TestPage_Picture(t *testing.T) {
	b := openTab(t)
	version, err := os.ReadFile("../../../../VERSION")
	if err != nil {
		t.Fatal(err)
	}
	scene := forwardingOutageScene()
	scene.version = strings.TrimSpace(string(version))
	_, at := serveScene(t, scene)
	b.loadPage(at, viewport{width: 1180, height: 632})
	b.saveScreenshot("page")
}

func TestPage_ShowsTheSourceAndTheLeaderOfEachToken(t *testing.T) {
	s := healthyScene()
	s.cluster.Members[2].Name = "orthanc-1"
	for _, view := range []viewport{desktop, phone} {
		b := openTab(t)
		origin, at := serveScene(t, s)
		b.loadPage(at, view)
		text := b.visible("#servers")
		for _, want := range []string{"From the identity provider", "From a peer", "Leader: this instance", "Leader: orthanc-2", "Leader: orthanc-1 (10.20.0.13:7946)", "Tokens can be shared"} {
			if !strings.Contains(text, want) {
				t.Errorf("no %q in %q", want, text)
			}
		}
		b.wantNoOverflow()
		b.wantNoErrors(origin)
	}
}

func TestPage_ClaimsNoSharingWhileRedisIsDown(t *testing.T) {
	b, s := openTab(t), healthyScene()
	s.cluster = diagnosis.ClusterStatus{}
	s.status.Backend = diagnosis.BackendStatus{Name: "redis", State: "unreachable"}
	_, at := serveScene(t, s)
	b.loadPage(at, desktop)
	if text := b.visible("#servers"); strings.Contains(text, "shared") || strings.Contains(text, "Leader") || !strings.Contains(text, "Token sharing has a problem") {
		t.Error(text)
	}
}

// The instance's sentences contain times, so the page must not use another zone.
func TestPage_ShowsAFailureAtOneTimeAndNamesTheZone(t *testing.T) {
	b, s := openTab(t), outageScene()
	s.backlog.entries = s.backlog.entries[:1]
	s.failures = s.failures[len(s.failures)-1:]
	failedAt := s.failures[0].Time
	s.servers[0].Archive.Since = failedAt.Format(time.RFC3339)
	_, at := serveScene(t, s)
	callDevTools(b, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Pacific/Chatham"})
	b.loadPage(at, desktop)
	for _, selector := range []string{"#sentence", "#unsent [data-is=period]", "#failures [data-is=period]"} {
		if got, want := b.text(selector), failedAt.Format("15:04 MST"); !strings.Contains(got, want) {
			t.Errorf("%s says %q, want %s", selector, got, want)
		}
	}
}

func TestServers_DoNotRepeatTheBanner(t *testing.T) {
	working := healthyScene()
	working.servers[0].Forward = forwardingOutageScene().servers[0].Forward
	working.servers[0].Forward.OverdueSeconds = 0
	for name, s := range map[string]*nodeScene{"outage": forwardingOutageScene(), "two causes": failingScene(), "working": working} {
		b := openTab(t)
		_, at := serveScene(t, s)
		b.loadPage(at, viewport{width: 1180, height: 1100})
		banner, rows := b.text("#banner"), b.text("#servers")
		for _, text := range eval[[]string](b, "shownData.status.situation.map((notice) => notice.text)") {
			if strings.Contains(banner, text) && strings.Contains(rows, text) {
				t.Errorf("%s: a row repeats %q", name, text)
			}
		}
	}
}

func TestServers_NameTheCauseIfTheBannerLeavesServersOut(t *testing.T) {
	b := openTab(t)
	_, at := serveScene(t, largeScene())
	b.loadPage(at, desktop)
	b.wantText("#servers tbody tr:nth-child(7) [data-is=cause]", "The archive does not accept the token.")
}
