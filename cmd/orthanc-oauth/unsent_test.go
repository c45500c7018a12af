package main

import (
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/resend"
)

// scriptedBacklog reports fixed entries and a sequence of progress, and records the actions.
type scriptedBacklog struct {
	entries []resend.Entry

	mu       sync.Mutex
	progress []resend.Progress // each call of Progress consumes one, except the last
	actions  []string
}

func (b *scriptedBacklog) List(context.Context) []resend.Entry { return slices.Clone(b.entries) }
func (b *scriptedBacklog) Summary() resend.Summary             { return resend.Summary{} }
func (b *scriptedBacklog) Capabilities() resend.Capabilities   { return resend.Capabilities{} }
func (b *scriptedBacklog) IsConfigured(name string) bool       { return name == "pacs" }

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
		Status: func(context.Context) admin.Status {
			return admin.Status{Backlog: admin.StatusOfBacklog(b, b.Summary())}
		},
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func TestUnsent_ListsEveryPage(t *testing.T) {
	backlog := &scriptedBacklog{entries: []resend.Entry{
		{Server: "pacs", Study: "study-held", State: resend.StateHeld, Hold: resend.HoldURLChanged, Instances: []string{"a", "b"}, Since: time.Now().Add(-3 * time.Hour), Cause: "a cause\x1b[2J"},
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
		"resend --server=pacs --state=held": {exitOK, "resend pacs//held"},
		"drop --server=pacs --study=s":      {exitOK, "drop pacs/s/"},
		"acknowledge --all":                 {exitOK, "acknowledge //"},
		"drop --server=typo":                {exitFailed, ""},
		"drop":                              {exitUsage, ""},
		"drop --server=pacs --study=":       {exitUsage, ""},
		"drop --state=gone":                 {exitUsage, ""},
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
		"all arrive":  {"--wait", resend.Progress{Requested: 2, Confirmed: 1, AlreadyPresent: 1}, exitOK, "1 of 2 instances confirmed, 1 already present"},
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

func TestResend_DoesNotClaimSuccessForAnInstanceWithoutProgress(t *testing.T) {
	instance, _ := instanceWithoutSelection(t)
	if got := runCommand(t, "", "resend", "--wait", instance); got.code != exitFailed || !strings.Contains(got.errOut, "too old to report progress") {
		t.Errorf("%+v", got)
	}
}
