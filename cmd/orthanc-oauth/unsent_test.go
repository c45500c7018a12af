package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
)

// scriptedBacklog reports fixed entries and a sequence of progress, and records the actions.
type scriptedBacklog struct {
	entries        []resend.Entry
	servers        map[string]resend.ServerSummary
	selectsNothing bool // every action finds no study
	jobsBeingRead  int
	capabilities   resend.Capabilities

	mu       sync.Mutex
	progress []resend.Progress // each call of Progress consumes one, except the last
	actions  []string
}

func (b *scriptedBacklog) AwaitLoaded(context.Context) {}

func (b *scriptedBacklog) List(context.Context) []resend.Entry { return slices.Clone(b.entries) }
func (b *scriptedBacklog) Summary() resend.Summary {
	return resend.Summary{Servers: b.servers, JobsBeingRead: b.jobsBeingRead}
}
func (b *scriptedBacklog) Capabilities() resend.Capabilities { return b.capabilities }
func (b *scriptedBacklog) ServersQueuing(string) []string    { return nil }
func (b *scriptedBacklog) IsConfigured(name string) bool     { return name == "pacs" }

func (b *scriptedBacklog) Progress() (p resend.Progress) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.progress) > 0 {
		p = b.progress[0]
		b.progress = b.progress[min(1, len(b.progress)-1):]
	}
	return p
}

func (b *scriptedBacklog) record(action string, s resend.Selection) (resend.Selected, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.actions = append(b.actions, fmt.Sprintf("%s %s/%s/%s", action, s.Server, s.Study, s.State))
	if b.selectsNothing {
		return resend.Selected{JobsBeingRead: b.jobsBeingRead}, nil
	}
	return resend.Selected{Studies: 1, Instances: 2}, nil
}

func (b *scriptedBacklog) Resend(_ context.Context, s resend.Selection) (resend.Selected, error) {
	return b.record("resend", s)
}

func (b *scriptedBacklog) Drop(_ context.Context, s resend.Selection) (resend.Selected, error) {
	return b.record("drop", s)
}

func (b *scriptedBacklog) Acknowledge(_ context.Context, s resend.Selection) (resend.Selected, error) {
	return b.record("acknowledge", s)
}

// serve starts the real admin routes for the backlog, and returns their URL.
func (b *scriptedBacklog) serve(t *testing.T) string {
	t.Helper()
	s := httptest.NewServer(admin.New(admin.Config{
		Backlog: b,
		Servers: func(context.Context) []diagnosis.ServerStatus { return nil },
		Status: func(context.Context) diagnosis.Status {
			return diagnosis.Status{Backlog: diagnosis.StatusOfBacklog(b, b.Summary())}
		},
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func TestUnsent_ListsEveryPage(t *testing.T) {
	backlog := &scriptedBacklog{entries: []resend.Entry{
		{Server: "pacs", Study: "study-held", State: resend.StateHeld, Hold: resend.HoldURLChanged, Instances: []string{"a", "b"}, Since: time.Now().Add(-3 * time.Hour), Cause: cause.Text("a cause\x1b[2J")},
	}}
	for i := range 1200 {
		backlog.entries = append(backlog.entries, resend.Entry{Server: "pacs", Study: fmt.Sprint("study-", i), State: resend.StateWaiting})
	}
	got := runCommand(t, "", "unsent", backlog.serve(t))
	if rows := strings.Count(got.out, " study-"); got.code != exitOK || rows != len(backlog.entries) || strings.Contains(got.out, "\x1b") {
		t.Fatalf("exit code %d, %d rows", got.code, rows)
	}
	for _, want := range []string{"pacs study-held held (url_changed) 2 3 h on request a cause", "study-1199", "previous Url"} {
		if !strings.Contains(strings.Join(strings.Fields(got.out), " "), want) {
			t.Errorf("no %q in %.600s", want, got.out)
		}
	}
}

func TestUnsent_ActionsSendExactlyTheSelection(t *testing.T) {
	for line, want := range map[string]struct {
		code   int
		action string
	}{
		"resend --server=pacs --state=held":             {exitOK, "resend pacs//held"},
		"drop --server=pacs --study=s":                  {exitOK, "drop pacs/s/"},
		"drop --study=" + strings.ToUpper(exampleStudy): {exitOK, "drop /" + exampleStudy + "/"},
		"acknowledge --all":                             {exitOK, "acknowledge //"},
		"drop --server=typo":                            {exitFailed, ""},
		"drop":                                          {exitUsage, ""},
		"drop --server=pacs --study=":                   {exitUsage, ""},
		"drop --withhold":                               {exitUsage, ""},
		"drop --withhold --all":                         {exitUsage, ""},
		"drop --withhold --server=pacs":                 {exitUsage, ""},
		"drop --withhold --study=":                      {exitUsage, ""},
		"drop --withhold --study=s --state=waiting":     {exitUsage, ""},
		"resend --withhold --study=s":                   {exitUsage, ""},
		"drop --withhold --study=unknown":               {exitFailed, ""},
		"drop --state=gone":                             {exitUsage, ""},
	} {
		backlog := new(scriptedBacklog)
		got := runCommand(t, "", strings.Fields("unsent "+line+" "+backlog.serve(t))...)
		if actions := strings.Join(backlog.actions, ", "); got.code != want.code || actions != want.action {
			t.Errorf("%s did %q: %+v", line, actions, got)
		}
	}
}

func TestResend_FollowsTheProgressOnlyWithWait(t *testing.T) {
	running := resend.Progress{Requested: 2, Remaining: 2}
	for name, c := range map[string]struct {
		flag string
		end  resend.Progress
		code int
		want string
	}{
		"all arrive":  {"--wait", resend.Progress{Requested: 2, Confirmed: 1, AlreadyPresent: 1}, exitOK, "1 of 2 images confirmed, 1 already present"},
		"one fails":   {"--wait", resend.Progress{Requested: 2, Confirmed: 1, Failed: 1}, exitFailed, "did not arrive"},
		"a restart":   {"--wait", resend.Progress{}, exitFailed, "restarted"},
		"in a script": {"--timeout=20s", resend.Progress{Requested: 2, Failed: 2}, exitOK, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			backlog := &scriptedBacklog{progress: []resend.Progress{running, c.end}}
			got := runCommand(t, "", "resend", c.flag, backlog.serve(t))
			if got.code != c.code || !strings.Contains(got.out, "resending 1 study") || !strings.Contains(got.errOut, c.want) || c.want == "" && got.errOut != "" {
				t.Errorf("%+v", got)
			}
		})
	}
}

func TestResend_DoesNotBlameTheAddressIfOrthancStopsDuringTheWait(t *testing.T) {
	t.Parallel()
	backlog := &scriptedBacklog{progress: []resend.Progress{{Requested: 2, Remaining: 2}}}
	routes := http.NewServeMux()
	routes.Handle("/", admin.New(admin.Config{Servers: func(context.Context) []diagnosis.ServerStatus { return nil }, Backlog: backlog}))
	routes.HandleFunc("/dicomweb-oauth/status", func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		_ = conn.Close()
	})
	instance := startFakeServer(t, routes.ServeHTTP)
	got := runCommand(t, "", "resend", "--wait", instance)
	if got.code != exitFailed || !strings.Contains(got.errOut, "Orthanc has stopped") || !strings.Contains(got.errOut, "orthanc-oauth unsent "+instance) || strings.Contains(got.errOut, "port") {
		t.Errorf("%+v", got)
	}
}

func TestUnsent_SuggestsTheFlagForAServerName(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"archive", "pacs.old", "drop --all archive", "resend --state held archive"} {
		root, _ := newRootCommand()
		cmd, rest, err := root.Find(strings.Fields("unsent " + line))
		must(t, errors.Join(err, cmd.ParseFlags(rest)))
		name := cmd.Flags().Arg(0)
		if err := cmd.ValidateArgs(cmd.Flags().Args()); err == nil || !strings.Contains(err.Error(), "--server "+name) {
			t.Errorf("unsent %s: %v", line, err)
		}
	}
	for _, address := range []string{"orthanc-1:8042", "http://orthanc-1", "localhost", "127.0.0.1"} {
		if err := newUnsentCommand().ValidateArgs([]string{address}); err != nil {
			t.Errorf("unsent %s: %v", address, err)
		}
	}
}

func TestUnsent_SaysThatAnOlderPluginLacksIt(t *testing.T) {
	t.Parallel()
	instance, _ := instanceWithoutSelection(t)
	if got := runCommand(t, "", "unsent", instance); got.code != exitFailed || strings.Contains(got.out, "no answer") || !strings.Contains(got.out, "not supported") || !strings.Contains(got.out, "version 1.0.0") {
		t.Errorf("%+v", got)
	}
}

// A command to paste would lack the selection and the address, and so remove other entries.
func TestUnsent_NamesTheRightCommandForAState(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"drop --state lost":           "with acknowledge in place of drop",
		"resend --state lost":         "with acknowledge in place of resend",
		"acknowledge --state held":    "with drop in place of acknowledge",
		"acknowledge --state waiting": "with drop in place of acknowledge",
	} {
		backlog := new(scriptedBacklog)
		if got := runCommand(t, "", strings.Fields("unsent "+line+" "+backlog.serve(t))...); got.code != exitUsage || !strings.Contains(got.errOut, want) || len(backlog.actions) > 0 {
			t.Errorf("%s: %+v", line, got)
		}
	}
}

func TestUnsent_ResultSaysWhatHasHappened(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"resend":                          "RESULT WHAT HAPPENED URL started resending 1 study",
		"unsent resend --all":             "RESULT WHAT HAPPENED URL started resending 1 study",
		"unsent drop --all":               "RESULT WHAT HAPPENED URL done dropped 1 study",
		"unsent drop --state held":        "URL nothing to do no waiting or held study",
		"unsent resend --state held":      "URL nothing to do ",
		"unsent acknowledge --state lost": "URL nothing to do no lost or unchecked entry",
	} {
		instance := (&scriptedBacklog{selectsNothing: strings.Contains(line, "--state")}).serve(t)
		got := runCommand(t, "", strings.Fields(line+" "+instance)...)
		if out := strings.Join(strings.Fields(strings.ReplaceAll(got.out, instance, "URL")), " "); got.code != exitOK || !strings.Contains(out, want) {
			t.Errorf("%s: %+v", line, got)
		}
	}
}

func TestUnsent_SaysWhatAnEmptyListMeans(t *testing.T) {
	t.Parallel()
	debian12 := resend.Capabilities{Known: true}
	debian13 := resend.Capabilities{Known: true, TracksFailedJobs: true}
	for name, c := range map[string]struct {
		backlog        *scriptedBacklog
		want, unwanted string
	}{
		"no failed job":  {&scriptedBacklog{capabilities: debian13}, "never got a job is not covered; to compare Orthanc with the archive, run orthanc-oauth verify", "DICOMweb plugin"},
		"an old plugin":  {&scriptedBacklog{capabilities: debian12}, "orthanc-oauth verify SERVER --since 7d http://", "cannot keep"},
		"a sidecar":      {&scriptedBacklog{capabilities: resend.Capabilities{Known: true, IsSidecar: true}}, "verify SERVER --since 7d on Orthanc's machine", "cannot keep"},
		"job being read": {&scriptedBacklog{capabilities: debian13, jobsBeingRead: 1}, "1 failed job is still being read", "studies are known"},
	} {
		for _, width := range []int{0, 80} {
			got := runAtWidth(t, width, "unsent", c.backlog.serve(t))
			if out := strings.Join(strings.Fields(got.out), " "); got.code != exitOK || !strings.Contains(out, c.want) || strings.Contains(out, c.unwanted) {
				t.Errorf("%s at %d columns: %+v", name, width, got)
			}
		}
	}
}

func TestResend_WaitsForJobsThatAreStillBeingRead(t *testing.T) {
	t.Parallel()
	for end, wantCode := range map[resend.Progress]int{{Requested: 2, Confirmed: 2}: exitOK, {Requested: 2, Failed: 2}: exitFailed} {
		backlog := &scriptedBacklog{selectsNothing: true, jobsBeingRead: 1, progress: []resend.Progress{{JobsBeingRead: 1}, {JobsBeingRead: 1}, end}}
		got := runCommand(t, "", "resend", "--wait", backlog.serve(t))
		reportsJob := strings.Contains(got.out, "started  1 failed job is still being read")
		if got.code != wantCode || !reportsJob || !strings.Contains(got.errOut, "of 2 images confirmed") || len(backlog.actions) != 1 {
			t.Errorf("%+v: %+v after %q", end, got, backlog.actions)
		}
	}
}

func TestUnsent_AcceptsAShortIDOnlyIfOneStudyMatchesOnAllInstances(t *testing.T) {
	t.Parallel()
	twin, single := exampleStudy[:18]+"00000000-00000000-00000000", "11111111"+exampleStudy[8:]
	start := func(studies ...string) (*scriptedBacklog, string) {
		backlog := new(scriptedBacklog)
		for _, study := range studies {
			backlog.entries = append(backlog.entries, resend.Entry{Server: "pacs", Study: study, State: resend.StateHeld})
		}
		return backlog, startFakeServer(t, admin.New(admin.Config{Servers: func(context.Context) []diagnosis.ServerStatus { return nil }, Backlog: backlog}).ServeHTTP)
	}
	backlog, first := start(exampleStudy, single)
	_, second := start(twin, single)
	for _, c := range []struct {
		args             []string
		dropped, message string
	}{
		{[]string{"--study", exampleStudy[:17], first}, exampleStudy, "done"},
		{[]string{"--study", strings.ToUpper(single[:17]), first, second}, single, "done"},
		{[]string{"--study", exampleStudy, "--study", exampleStudy, first}, exampleStudy, "done"},
		{[]string{"--study", exampleStudy[:17], first, second}, "", "2 studies have an ID that begins like this"},
		{[]string{"--study", exampleStudy[:17], first, "http://127.0.0.1:1"}, "", "cannot be looked up"},
		{[]string{"--study", exampleStudy[:16], first}, "", "at least the first 17 characters"},
		{[]string{"--study", twin[:20], first}, "", "no unsent study"},
		{[]string{"--study", exampleStudy, "--study", single, first}, "", "--study accepts only one value"},
		{[]string{"--server", "other", "--server", "pacs", first}, "", "--server accepts only one value"},
	} {
		backlog.actions = nil
		got := runCommand(t, "", append([]string{"unsent", "drop"}, c.args...)...)
		want := ""
		if c.dropped != "" {
			want = "drop /" + c.dropped + "/"
		}
		if actions := strings.Join(backlog.actions, ", "); actions != want || (got.code == exitOK) != (want != "") || !strings.Contains(got.out+got.errOut, c.message) {
			t.Errorf("%v did %q: %+v", c.args, actions, got)
		}
	}
}
