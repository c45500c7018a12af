package main

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
)

// startForwardingInstance starts the admin routes of an instance whose server "pacs" has Forward and one
// listed study.
func startForwardingInstance(t *testing.T, problem *diagnosis.ServerProblem, unsent resend.ServerSummary, entry resend.Entry) string {
	t.Helper()
	unsent.IsAutomatic = true
	entry.Server = "pacs"
	backlog := &scriptedBacklog{
		servers:  map[string]resend.ServerSummary{"pacs": unsent},
		entries:  []resend.Entry{entry},
		progress: []resend.Progress{{Requested: 6, Confirmed: 6}},
	}
	servers := func() []diagnosis.ServerStatus {
		queue := diagnosis.StatusOfForwarding(forward.Status{IsWorking: true, DueAt: unsent.Waiting.OldestAt})
		return []diagnosis.ServerStatus{{Name: "pacs", Problem: problem, Forward: queue}}
	}
	s := httptest.NewServer(admin.New(admin.Config{
		Backlog: backlog,
		Servers: func(context.Context) []diagnosis.ServerStatus { return servers() },
		Status: func(context.Context) diagnosis.Status {
			status := diagnosis.Status{Status: diagnosis.Degraded, Instance: "orthanc-1", Situation: diagnosis.Assess(backlog, diagnosis.Fleet{}, servers).Notices}
			status.Reasons = status.Situation[0].Reasons
			status.OtherReasons = status.Reasons
			return status
		},
		Test: func(context.Context, string) (diagnosis.TestResult, error) {
			return diagnosis.TestResult{Server: "pacs"}, nil
		},
		Probe: func(context.Context, string) proxy.ProbeResult { return proxy.ProbeResult{Accepted: true} },
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func unwrapped(text string) string { return strings.Join(strings.Fields(text), " ") }

var (
	overdueStudy = resend.ServerSummary{Waiting: resend.Counts{Studies: 1, Instances: 3, OldestAt: time.Now().Add(-17 * time.Minute)}}
	queuedEntry  = resend.Entry{Study: exampleStudy, State: resend.StateWaiting, IsQueued: true, Label: "unsent-901f0bba0e418934"}
)

func TestSituation_IsShownOnceAndWithoutOtherAdvice(t *testing.T) {
	t.Parallel()
	fullList := overdueStudy
	fullList.IsListFull = true
	down := &diagnosis.ServerProblem{Cause: "it is down", Advice: "ask its operator"}
	for want, instance := range map[string]string{
		"It is down. 1 study (3 images) is waiting, and will be sent automatically": startForwardingInstance(t, down, overdueStudy, queuedEntry),
		"Catching up: 1 study (3 images) is left for pacs":                          startForwardingInstance(t, nil, overdueStudy, queuedEntry),
		"The list of unsent studies is full for pacs":                               startForwardingInstance(t, down, fullList, queuedEntry),
	} {
		for _, command := range []string{"status", "unsent"} {
			for _, width := range []int{0, 80} {
				out := unwrapped(runAtWidth(t, width, command, instance).out)
				for _, unwanted := range []string{"orthanc-oauth resend", "ConcurrentJobs", "overdue by", "uploads fail", "confirmed,", "6 of 6"} {
					if strings.Count(out, want) != 1 || strings.Contains(out, unwanted) {
						t.Fatalf("%s at %d columns must say %q once, and not %q:\n%s", command, width, want, unwanted, out)
					}
				}
				if wantLabel := "the waiting studies for pacs have the label unsent-901f0bba0e418934"; command == "unsent" && !strings.Contains(out, wantLabel) {
					t.Errorf("unsent at %d columns lacks the label:\n%s", width, out)
				}
			}
		}
	}
}

func TestSituation_StatusNamesACommandThatListsTheStudies(t *testing.T) {
	t.Parallel()
	instance := startForwardingInstance(t, nil, overdueStudy, queuedEntry)
	_, rest, _ := strings.Cut(runAtWidth(t, 80, "status", instance).out, "To list the studies:\n")
	command, _, _ := strings.Cut(rest, "\n")
	if args := strings.Fields(command); len(args) == 0 || !strings.Contains(runCommand(t, "", args[1:]...).out, exampleStudy) {
		t.Errorf("%q does not list the study", command)
	}
}

func TestSituation_TestAsksForNoResendIfThatIsAutomatic(t *testing.T) {
	t.Parallel()
	instance := startForwardingInstance(t, &diagnosis.ServerProblem{Cause: "it is down"}, overdueStudy, queuedEntry)
	if out := unwrapped(runAtWidth(t, 80, "test", "pacs", instance).out); !strings.Contains(out, "sent automatically") || strings.Contains(out, "resend") {
		t.Error(out)
	}
}

func TestSituation_TestMentionsNoWaitingStudiesIfThereAreNone(t *testing.T) {
	t.Parallel()
	instance := startForwardingInstance(t, &diagnosis.ServerProblem{Cause: "it is full"}, resend.ServerSummary{}, queuedEntry)
	if out := unwrapped(runAtWidth(t, 80, "test", "pacs", instance).out); !strings.Contains(out, "No study is waiting") || strings.Contains(out, "sent automatically") {
		t.Error(out)
	}
}

func TestSituation_AGapHasItsCauseAndItsCommands(t *testing.T) {
	t.Parallel()
	const reason = "the numbers repeat"
	instance := startForwardingInstance(t, nil, resend.ServerSummary{Lost: resend.Counts{Studies: 1, UnknownStudies: 1}, GapCause: cause.Text(reason)},
		resend.Entry{State: resend.StateLost, UnknownJobs: 1, IsGap: true, Cause: cause.Text(reason)})
	for _, command := range []string{"status", "unsent"} {
		for _, width := range []int{0, 80} {
			out := unwrapped(runAtWidth(t, width, command, instance).out)
			for _, want := range []string{reason[1:], "orthanc-oauth verify pacs", "orthanc-oauth unsent acknowledge --server pacs --study unknown"} {
				if !strings.Contains(out, want) || strings.Contains(out, "job") {
					t.Errorf("%s at %d columns must say %q, and name no job:\n%s", command, width, want, out)
				}
			}
		}
	}
}
