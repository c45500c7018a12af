package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
	"orthanc-oauth/internal/util/hint"
)

// viewLab is a real Orthanc that sends to the server "pacs", through the plugin or a sidecar. The archive and the
// identity provider fail on command.
type viewLab struct {
	t               *testing.T
	orthanc         *proctest.Orthanc
	sidecar         *proctest.Sidecar // It is nil at a site with the plugin.
	login           []string          // These arguments reach the instance.
	sidecarsOrthanc []string
	get             func(ctx context.Context, path string, into any) error
	fetch           func(ctx context.Context, method, path, contentType string, body io.Reader) ([]byte, error)
	imageUID        atomic.Value // The archive confirms this image.
	fault           atomic.Pointer[viewFault]
}

// viewFault is a kind of failure, and what the views must say about it.
type viewFault struct {
	upload, query, token int  // the status of each response, if it is an error
	isCutOff             bool // The client disconnects during the upload.
	state                diagnosis.ServerState
}

func (l *viewLab) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fault := l.fault.Load()
	io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/dicom+json")
	status, body := fault.query, "[]"
	switch {
	case r.URL.Path == "/token":
		w.Header().Set("Content-Type", "application/json")
		status, body = fault.token, `{"access_token": "token", "token_type": "Bearer", "expires_in": 3600}`
	case r.Method == http.MethodPost:
		status, body = fault.upload, fmt.Sprintf(`{"00081199": {"vr": "SQ", "Value": [{"00081155": {"vr": "UI", "Value": [%q]}}]}}`, l.imageUID.Load())
	}
	if status != 0 {
		w.WriteHeader(status)
		body = `{"error": "invalid_client"}`
	}
	fmt.Fprint(w, body)
}

func startViewLab(t *testing.T, site string) *viewLab {
	t.Helper()
	tools, fleet := fleettest.RequireOrthanc(t), fleettest.New(t)
	binary, plugin := fleettest.RequireProduct(t)
	l := &viewLab{t: t}
	l.fault.Store(new(viewFault))
	remote := httptest.NewServer(l)
	t.Cleanup(remote.Close)
	section := map[string]any{"Servers": map[string]any{"pacs": map[string]any{
		"Url": remote.URL + "/dicom-web/", "TokenEndpoint": remote.URL + "/token", "ClientId": "orthanc", "ClientSecret": "a-client-secret-of-some-length",
	}}}
	config := proctest.OrthancConfig{Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb}, User: "alice", Password: "password"}
	passwordFile, err := fleet.WriteFile("password", []byte(config.Password))
	must(t, err)
	orthancLogin := []string{"--user", config.User, "--password-file", passwordFile}
	if site == "sidecar" {
		const token = "an-admin-token-that-is-long-enough-to-be-accepted"
		users, err := fleettest.UsersLine("orthanc", "password")
		must(t, err)
		l.sidecar, err = fleet.StartSidecar(t.Context(), proctest.SidecarConfig{Binary: binary, Name: "sidecar", Users: users, User: "orthanc", Password: "password", Token: token, Section: section})
		must(t, err)
		config.Settings = map[string]any{"DicomWeb": map[string]any{"Servers": map[string]any{"pacs": []string{l.sidecar.Data.Base + "/pacs/", "orthanc", "password"}}}}
		tokenFile, err := fleet.WriteFile("token", []byte(token))
		must(t, err)
		l.login, l.get, l.fetch = []string{"--token-file", tokenFile, l.sidecar.Base}, l.sidecar.Get, l.sidecar.Do
	} else {
		section["Resend"] = site == "plugin with Resend"
		config.Plugins = append(config.Plugins, plugin)
		config.Settings = map[string]any{"DicomWebOAuth": section}
	}
	l.orthanc, err = fleet.StartOrthanc(t.Context(), config)
	must(t, err)
	t.Cleanup(l.orthanc.Kill)
	if l.sidecar != nil {
		l.sidecarsOrthanc = append(orthancLogin, "--orthanc", l.orthanc.Base)
	} else {
		l.login, l.get, l.fetch = append(orthancLogin, l.orthanc.Base), l.orthanc.Get, l.orthanc.Do
		waitfor.Success(t, waitfor.HangTimeout, func() error { return l.orthanc.CheckServerRegistered(t.Context(), "pacs") })
	}
	return l
}

func (l *viewLab) send(study int) error {
	images := proctest.SyntheticStudy(study, 1)
	l.imageUID.Store(images[0].SOP)
	stored, err := l.orthanc.ImportInstances(l.t.Context(), images)
	must(l.t, err)
	return l.orthanc.Post(l.t.Context(), "/dicom-web/servers/pacs/stow", resources(stored[0].ParentStudy), nil)
}

// meet sends one study that arrives, and then one that meets the fault.
func (l *viewLab) meet(fault *viewFault) {
	l.t.Helper()
	must(l.t, l.send(1))
	l.fault.Store(fault)
	var err error
	if fault.isCutOff {
		body, writer := io.Pipe()
		go func() {
			writer.Write(make([]byte, 32<<20)) // That is more than the sockets buffer, so the sidecar has begun to read.
			writer.CloseWithError(errors.New("the client has stopped"))
		}()
		_, err = l.sidecar.Data.Do(l.t.Context(), http.MethodPost, "/pacs/studies", `multipart/related; type="application/dicom"; boundary=b`, body)
	} else {
		err = l.send(2)
	}
	l.t.Log("the second upload:", err)
	if (err == nil) != (fault.state == diagnosis.StateSending) {
		l.t.Fatalf("the second upload has ended with %v", err)
	}
}

// view returns the output of a command at a terminal, in a pipe, and as JSON.
func (l *viewLab) view(command string) map[string]commandResult {
	args := slices.Concat(strings.Fields(command), l.login)
	if !strings.HasPrefix(command, "servers") {
		args = append(args, l.sidecarsOrthanc...)
	}
	return map[string]commandResult{"terminal": runAtWidth(l.t, 200, args...), "pipe": runAtWidth(l.t, 0, args...), "JSON": runAtWidth(l.t, 0, append(args, "--json")...)}
}

// says reports whether a view has a text, however it is wrapped, capitalized or quoted.
func says(view commandResult, form, text string) bool {
	if form == "JSON" {
		var quoted strings.Builder
		encoder := json.NewEncoder(&quoted)
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(text) // A string can always be encoded.
		text = quoted.String()[1 : quoted.Len()-2]
	}
	return strings.Contains(strings.ToLower(unwrapped(view.out)), strings.ToLower(text))
}

// compareViews returns each way in which a view departs from the state. The texts come from the instance, so that
// rewording a cause or an advice does not affect the result.
func (l *viewLab) compareViews(state diagnosis.ServerState) error {
	var page struct {
		Data struct {
			diagnosis.Status
			Servers []diagnosis.ServerStatus
		}
	}
	must(l.t, l.get(l.t.Context(), "/dicomweb-oauth/servers", &page))
	must(l.t, l.get(l.t.Context(), "/dicomweb-oauth/status?quiet", &page))
	server := page.Data.Servers[0]
	if server.State != state {
		return fmt.Errorf("the state is %s: %+v", server.State, page.Data.Situation)
	}
	var cause, step string
	if f := server.LastUploadFailure(); f != nil {
		cause, step = f.Cause, f.Advice
	}
	if p := server.Problem; p != nil {
		cause, step = p.Cause, p.Advice
	}
	var faults []error
	check := func(isRight bool, format string, args ...any) {
		if !isRight {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	isStopped := state == diagnosis.StateStopped
	isHealthy := page.Data.Status.Status == diagnosis.Healthy
	check((l.view("servers --fail")["pipe"].code == exitFailed) == isStopped, "servers --fail disagrees")
	check((cause != "" && step != "") == (state != diagnosis.StateSending), "the cause is %q, and the step %q", cause, step)
	banner := unwrapped(strings.ToLower(fmt.Sprint(page.Data.Situation)))
	check(cause == "" || strings.Count(banner, strings.ToLower(cause)) == 1 && strings.Contains(banner, strings.ToLower(step)), "the page has %s", banner)
	for _, command := range []string{"status", "doctor", "test pacs", "servers", "unsent"} {
		for form, view := range l.view(command) {
			hasOwnCause := command == "test pacs" && l.fault.Load().query != 0 // Its query has failed too.
			check(says(view, form, cause) || hasOwnCause, "%s (%s) lacks the cause %q:\n%s", command, form, cause, view.out)
			// A test cannot tell whether the cause of failing uploads remains, so a terminal refers to another view.
			refersOn := command == "test pacs" && form == "terminal" && isStopped && (says(view, form, "orthanc-oauth failures") || says(view, form, "orthanc-oauth status"))
			check(says(view, form, step) || refersOn, "%s (%s) lacks the step %q:\n%s", command, form, step, view.out)
			fails := map[string]bool{"status": !isHealthy, "doctor": !isHealthy, "test pacs": isStopped}[command]
			check((view.code == exitFailed) == fails, "%s (%s) exits with %d", command, form, view.code)
			if command == "doctor" && form != "JSON" {
				check(says(view, form, "No problems found") == (state == diagnosis.StateSending), "doctor (%s):\n%s", form, view.out)
			}
			if command == "servers" {
				label := serverLabels[state][form]
				check(says(view, "", label) && (isStopped || !says(view, "", "not sending")), "servers (%s) lacks %q:\n%s", form, label, view.out)
			}
		}
	}
	metrics, err := l.fetch(l.t.Context(), http.MethodGet, "/dicomweb-oauth/metrics", "", nil)
	must(l.t, err)
	has := func(line string) bool { return strings.Contains(string(metrics), "\northanc_oauth_"+line+"\n") }
	check((has(`archive_ok{server="pacs"} 0`) || has(`token_failing{server="pacs"} 1`)) == isStopped, "the metrics disagree about the server")
	check(has(`sending_ok{server="pacs"} 0`) == isStopped, "the metrics disagree about the images")
	check(has("healthy 1") == isHealthy, "the metrics disagree about the health")
	return errors.Join(faults...)
}

// pastedPattern matches a command from its name to the last address or file on its line.
var pastedPattern = regexp.MustCompile(`orthanc-oauth ((?:unsent|resend|status|doctor|test|verify|send|failures|servers|reload)\b(?: (?:resend|drop|acknowledge|pacs|--\S+(?: [^-\s][^\s,;)]*)?|http://[\d.:]+\d))*)`)

// runPrintedCommands pastes each command that a view prints, once the fault is over. Each must reach its instance or Orthanc.
func (l *viewLab) runPrintedCommands() {
	l.t.Helper()
	var printed []string
	for _, command := range []string{"status", "doctor", "test pacs", "unsent"} {
		for form, view := range l.view(command) {
			for _, match := range pastedPattern.FindAllStringSubmatch(view.out, -1) {
				if form != "JSON" && !slices.Contains(printed, match[1]) && !strings.Contains(match[1], "--help") {
					printed = append(printed, match[1])
				}
			}
		}
	}
	if len(printed) == 0 {
		l.t.Error("no view prints a command")
	}
	l.fault.Store(new(viewFault))
	for _, command := range printed {
		got := runCommand(l.t, "", strings.Fields(strings.ReplaceAll(command, "STUDY", exampleStudy))...)
		if text := got.out + got.errOut; got.code == exitUsage && !strings.HasPrefix(command, "send") || regexp.MustCompile(`(?i)login|no answer|not an Orthanc|127.0.0.1:8042`).MatchString(text) {
			l.t.Errorf("the printed command %q exits with %d:\n%s", command, got.code, text)
		}
	}
}

var serverLabels = map[diagnosis.ServerState]map[string]string{
	diagnosis.StateSending:    {"terminal": "sending", "pipe": "sending", "JSON": `"state": "yes"`},
	diagnosis.StateLastFailed: {"terminal": "last one failed", "pipe": "last one failed", "JSON": `"state": "last_failed"`},
	diagnosis.StateStopped:    {"terminal": "cannot send", "pipe": "not sending", "JSON": `"state": "no"`},
}

var viewFaults = map[string]*viewFault{
	"nothing fails":         {state: diagnosis.StateSending},
	"a rejected upload":     {upload: http.StatusConflict, state: diagnosis.StateLastFailed},
	"a server error":        {upload: http.StatusInternalServerError, state: diagnosis.StateStopped},
	"a disconnect":          {isCutOff: true, state: diagnosis.StateLastFailed},
	"a full archive":        {upload: http.StatusInsufficientStorage, state: diagnosis.StateStopped},
	"a missing permission":  {upload: http.StatusForbidden, state: diagnosis.StateStopped},
	"an archive is down":    {upload: http.StatusBadGateway, query: http.StatusBadGateway, state: diagnosis.StateStopped},
	"a secret is withdrawn": {upload: http.StatusUnauthorized, query: http.StatusUnauthorized, token: http.StatusUnauthorized, state: diagnosis.StateStopped},
}

// The version of the DICOMweb plugin decides who keeps the list of unsent studies, so each Orthanc is a further kind
// of site.
func TestViews_AgreeOnTheStateAndTheNextStep(t *testing.T) {
	t.Parallel()
	for _, site := range []string{"plugin", "plugin with Resend", "sidecar"} {
		for name, fault := range viewFaults {
			if fault.isCutOff && site != "sidecar" { // Only Orthanc can reach the plugin's proxy.
				continue
			}
			t.Run(site+"/"+name, func(t *testing.T) {
				t.Parallel()
				l := startViewLab(t, site)
				l.meet(fault)
				waitfor.Success(t, waitfor.HangTimeout, func() error { return l.compareViews(fault.state) })
				l.runPrintedCommands()
			})
		}
	}
}

func TestViews_SayTheSameAfterARestartDuringAnOutage(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	l.failJob(resources(study))
	l.wantList(study + " 1")
	look := func() string {
		var status struct{ Data diagnosis.Status }
		l.must(l.sidecar.Get(t.Context(), "/dicomweb-oauth/status", &status))
		return fmt.Sprint(status.Data.Status, *status.Data.Sending, status.Data.Situation[0].Text)
	}
	before := look()
	for range 2 {
		l.restart(func(page string) string { return page })
		if after := look(); !strings.Contains(after, "Cannot send") || regexp.MustCompile(`HTTP 507[^}]*`).ReplaceAllString(after, "") != regexp.MustCompile(`HTTP 507[^}]*`).ReplaceAllString(before, "") {
			t.Errorf("before the restart: %s\nafter it: %s", before, after)
		}
	}
	l.run("resend", exitOK, 1)
	l.restart(func(page string) string { return page })
	l.run("status", exitOK, 0)
}

// scriptedSite has the facts of an instance with the server "pacs", which forwards and has sent an upload. It stands in
// for the situations that a real Orthanc reaches only after many minutes.
type scriptedSite struct {
	server diagnosis.ServerStatus
	unsent resend.ServerSummary
	queue  forward.Status
	other  func(*diagnosis.Status)
}

// verdictCase says what every view must make of a situation. It has a kind unless the instance is healthy.
type verdictCase struct {
	change                  func(*scriptedSite)
	state                   diagnosis.ServerState
	kind                    diagnosis.NoticeKind
	stopsImages, isArchives bool // The second says that archive_ok is 0.
}

func (s *scriptedSite) failArchive(queriesOnly bool) {
	s.server.Archive = transfers.StatusOfFailingArchive(&problem.Problem{Side: problem.SideArchive, RemoteStatus: http.StatusBadGateway, Cause: "it is down"}, time.Now())
	s.server.Archive.QueriesOnly = queriesOnly
}

func (s *scriptedSite) wait(age time.Duration) {
	s.unsent.Waiting = resend.Counts{Studies: 1, Instances: 1, OldestAt: time.Now().Add(-age)}
}

func (s *scriptedSite) failToken(isValid bool) {
	s.server.TokenValid = isValid
	s.server.TokenProblem = &problem.Problem{Side: problem.SideToken, Cause: "the secret has expired"}
}

func onlyCT() rules.Set {
	set, _ := rules.Texts{Match: []string{"ModalitiesInStudy=CT"}}.Parse()
	return set
}

var oneStudy = resend.Counts{Studies: 1, Instances: 1}

var verdictCases = map[string]verdictCase{
	"all is well":  {change: func(*scriptedSite) {}, state: diagnosis.StateSending},
	"nothing sent": {change: func(s *scriptedSite) { s.server.LastSent = "" }, state: diagnosis.StateUnknown},
	"one upload has failed": {
		change: func(s *scriptedSite) {
			s.server.LastFailedUpload = &transfers.Failure{Time: time.Now().Add(time.Hour), Cause: "rejected"}
		},
		state: diagnosis.StateLastFailed,
	},
	"a short backlog": {change: func(s *scriptedSite) { s.wait(time.Minute) }, state: diagnosis.StateCatchingUp},

	"the archive is down": {func(s *scriptedSite) { s.failArchive(false); s.wait(0) }, diagnosis.StateStopped, diagnosis.NoticeCannotSend, true, true},
	"nothing waits for it": {
		func(s *scriptedSite) { s.failArchive(false); s.server.LastFailureAt = time.Now() }, diagnosis.StateMayBeOver, diagnosis.NoticeMayBeOver, true, true,
	},
	"no token":           {func(s *scriptedSite) { s.failToken(false) }, diagnosis.StateStopped, diagnosis.NoticeCannotSend, true, false},
	"no DICOMweb plugin": {func(s *scriptedSite) { s.server.HostProblem.Text = "no plugin" }, diagnosis.StateStopped, diagnosis.NoticeCannotSend, true, false},
	"no CA file":         {func(s *scriptedSite) { s.server.Unusable = errors.New("no CA file") }, diagnosis.StateStopped, diagnosis.NoticeUnusable, true, false},
	"Forward on Debian 12": {
		func(s *scriptedSite) { s.queue = forward.Status{Problem: hint.Warning{Text: "too old"}} }, diagnosis.StateStopped, diagnosis.NoticeForwardProblem, true, false,
	},

	"queries fail":       {func(s *scriptedSite) { s.failArchive(true) }, diagnosis.StateQueriesFail, diagnosis.NoticeQueriesFail, false, true},
	"the renewal fails":  {func(s *scriptedSite) { s.failToken(true) }, diagnosis.StateAtRisk, diagnosis.NoticeTokenAtRisk, false, false},
	"an overdue backlog": {func(s *scriptedSite) { s.wait(time.Hour) }, diagnosis.StateCatchingUp, diagnosis.NoticeCatchingUp, false, false},
	"one study keeps failing": {
		func(s *scriptedSite) {
			s.failArchive(false)
			s.wait(0)
			s.unsent.Stuck = s.unsent.Waiting
			s.unsent.StuckCause = cause.Text("it is rejected")
		}, diagnosis.StateKeepsFailing, diagnosis.NoticeKeepsFailing, false, false,
	},
	"an upload hangs": {func(s *scriptedSite) { s.wait(time.Hour); s.unsent.SilentSince = time.Now() }, diagnosis.StateNoResponse, diagnosis.NoticeNoResponse, false, false},
	"a slow line":     {func(s *scriptedSite) { s.wait(time.Hour); s.unsent.IsNotShrinking = true }, diagnosis.StateNotShrinking, diagnosis.NoticeNotShrinking, false, false},
	"no retry":        {func(s *scriptedSite) { s.wait(0); s.unsent.IsAutomatic = false }, diagnosis.StateSending, diagnosis.NoticeWaiting, false, false},
	"a late retry":    {func(s *scriptedSite) { s.wait(time.Hour); s.unsent.Failed = s.unsent.Waiting }, diagnosis.StateSending, diagnosis.NoticeRetrying, false, false},
	"held":            {func(s *scriptedSite) { s.unsent.Held = oneStudy }, diagnosis.StateSending, diagnosis.NoticeHeld, false, false},
	"lost":            {func(s *scriptedSite) { s.unsent.Lost = oneStudy }, diagnosis.StateSending, diagnosis.NoticeLost, false, false},
	"unchecked": {
		func(s *scriptedSite) {
			s.unsent.Unchecked = oneStudy
			s.unsent.UncheckedCause = cause.Text("partly read")
		}, diagnosis.StateSending, diagnosis.NoticeUnchecked, false, false,
	},
	"Forward may skip":   {func(s *scriptedSite) { s.queue.Problem.Text = "no identifier" }, diagnosis.StateSending, diagnosis.NoticeForwardAtRisk, false, false},
	"Forward is overdue": {func(s *scriptedSite) { s.queue.DueAt = time.Now().Add(-time.Hour) }, diagnosis.StateSending, diagnosis.NoticeForwardOverdue, false, false},
	"an old script": {
		func(s *scriptedSite) { s.server.Rules = diagnosis.StatusOfRules(onlyCT(), rules.Counts{}, true) }, diagnosis.StateSending, diagnosis.NoticeOldScript, false, false,
	},
	"nothing matches": {
		change: func(s *scriptedSite) {
			s.server.Rules = diagnosis.StatusOfRules(onlyCT(), rules.Counts{LeftOut: 1000, Unmatched: 1000}, false)
		},
		state: diagnosis.StateSending,
	},
	"no sharing": {
		func(s *scriptedSite) {
			s.other = func(status *diagnosis.Status) {
				status.Backend.State = "down"
				status.AddSharingProblem("redis", false)
			}
		}, diagnosis.StateSending, diagnosis.NoticeSharing, false, false,
	},
	"a secret waits": {
		func(s *scriptedSite) {
			s.other = func(status *diagnosis.Status) {
				status.AddWaitingSecret([]string{"pacs"}, "a file waits", hint.Do("reload"))
			}
		}, diagnosis.StateSending, diagnosis.NoticeSecretWaits, false, false,
	},
	"a full disk": {
		func(s *scriptedSite) {
			s.other = func(status *diagnosis.Status) { status.Degrade("the log is full", "") }
		}, diagnosis.StateSending, diagnosis.NoticeOther, false, false,
	},
}

// start serves the admin routes of the site. No check of its doctor finds anything.
func (s *scriptedSite) start(t *testing.T) (url string, assess func() diagnosis.Assessment, status func(context.Context) diagnosis.Status) {
	t.Helper()
	s.server.Forward = diagnosis.StatusOfForwarding(s.queue)
	s.server.Problem = diagnosis.WorstProblem(&s.server)
	backlog := &scriptedBacklog{servers: map[string]resend.ServerSummary{"pacs": s.unsent}, progress: []resend.Progress{{}}}
	servers := func() []diagnosis.ServerStatus { return []diagnosis.ServerStatus{s.server} }
	assess = func() diagnosis.Assessment { return diagnosis.Assess(backlog, diagnosis.Fleet{}, servers) }
	status = func(context.Context) diagnosis.Status {
		assessment := assess()
		status := diagnosis.Status{Status: diagnosis.Healthy, Situation: assessment.Notices, Sending: diagnosis.SummarizeSending(assessment.Servers)}
		s.other(&status)
		status.Complete(assessment)
		return status
	}
	routes := httptest.NewServer(admin.New(admin.Config{
		Backlog: backlog, Status: status, Servers: func(context.Context) []diagnosis.ServerStatus { return servers() },
		Doctor: func(ctx context.Context) (doctor.Report, error) {
			report := doctor.Report{OK: true}
			current := status(ctx)
			current.AddToReport(&report)
			return report, nil
		},
	}))
	t.Cleanup(routes.Close)
	return routes.URL, assess, status
}

func TestViews_GiveOneVerdictInEveryStateAndForEveryKindThatDegrades(t *testing.T) {
	t.Parallel()
	states, kinds := diagnosis.ServerStates(), diagnosis.DegradingKinds()
	for name, c := range verdictCases {
		states = slices.DeleteFunc(states, func(state diagnosis.ServerState) bool { return state == c.state })
		kinds = slices.DeleteFunc(kinds, func(kind diagnosis.NoticeKind) bool { return kind == c.kind })
		t.Run(name, func(t *testing.T) { checkVerdict(t, c) })
	}
	if len(states)+len(kinds) > 0 {
		t.Errorf("no case has the states %q, or the kinds %q", states, kinds)
	}
}

// growingAge matches an age in seconds, which grows while the views run.
var growingAge = regexp.MustCompile(`\d+ s\b`)

func checkVerdict(t *testing.T, c verdictCase) {
	t.Helper()
	site := &scriptedSite{
		server: diagnosis.ServerStatus{Name: "pacs", TokenValid: true, LastSent: time.Now().Format(time.RFC3339Nano)},
		unsent: resend.ServerSummary{IsAutomatic: true}, queue: forward.Status{IsWorking: true}, other: func(*diagnosis.Status) {},
	}
	c.change(site)
	url, assess, readStatus := site.start(t)
	server, status := assess().Servers[0], readStatus(t.Context())
	var degrading diagnosis.Notice
	if all := slices.DeleteFunc(slices.Concat(status.Situation, status.OtherNotices), func(n diagnosis.Notice) bool { return !n.Degrades }); len(all) > 0 {
		degrading = all[0]
	}
	if server.State != c.state || degrading.Kind != c.kind || degrading.StopsImages != c.stopsImages {
		t.Fatalf("the state is %s, and the notice is %+v", server.State, degrading)
	}
	if server.IsArchiveOK() == c.isArchives || server.State.StopsImages() != c.stopsImages || (status.Sending.State == diagnosis.SendingStopped) != c.stopsImages {
		t.Errorf("archive_ok is %v, and sending is %+v", server.IsArchiveOK(), status.Sending)
	}
	isDegraded := c.kind != ""
	reason, _, _ := strings.Cut(degrading.Text, ".")
	for command, fails := range map[string]bool{
		"status": isDegraded, "status --json": isDegraded, "doctor": isDegraded, "doctor --json": isDegraded,
		"servers": false, "servers --fail": c.stopsImages || c.state == diagnosis.StateQueriesFail,
	} {
		for _, width := range []int{0, 200} {
			view := runAtWidth(t, width, append(strings.Fields(command), url)...)
			if (view.code == exitFailed) != fails {
				t.Errorf("%s exits with %d:\n%s", command, view.code, view.out)
			}
			lacks := func(part string) bool { return !says(view, "", part) }
			if command == "doctor" && slices.ContainsFunc(growingAge.Split(reason, -1), lacks) {
				t.Errorf("doctor does not name the reason %q:\n%s", reason, view.out)
			}
			saysStopped := says(view, "", "cannot send") || says(view, "", "not sending") || says(view, "", "uploads fail (")
			if command == "servers" && c.state != diagnosis.StateMayBeOver && saysStopped != c.stopsImages {
				t.Errorf("servers says:\n%s", view.out)
			}
		}
	}
}
