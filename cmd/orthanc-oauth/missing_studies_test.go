package main

import (
	"context"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/transfers"
)

// This file tests how the commands print the advice of an instance that has no list of unsent studies.

// startFailedInstance starts the admin routes of an instance whose request to "pacs" failed three days ago.
// The backlog is nil for a sidecar.
func startFailedInstance(t *testing.T, backlog admin.Backlog, operation string) string {
	t.Helper()
	failure := transfers.Failure{Time: time.Now().Add(-73 * time.Hour), Server: "pacs", Operation: operation, RequestID: "1", Cause: "it is down", Advice: "ask its operator"}
	servers := func() []admin.ServerStatus {
		server := admin.ServerStatus{Name: "pacs", LastFailure: &failure, Problem: &admin.ServerProblem{Cause: failure.Cause, Advice: failure.Advice}}
		if operation == "STOW" {
			server.LastFailedUpload = &failure
		}
		return []admin.ServerStatus{server}
	}
	s := httptest.NewServer(admin.New(admin.Config{
		Version: node.Version,
		Backlog: backlog,
		Servers: func(context.Context) []admin.ServerStatus { return servers() },
		Status: func(context.Context) admin.Status {
			return admin.Status{Status: admin.Degraded, Situation: admin.Assess(backlog, admin.Fleet{}, servers).Notices}
		},
		Failures: func(string) (admin.Failures, error) {
			return admin.Failures{Failures: []transfers.Failure{failure}}, nil
		},
		Doctor: func(context.Context) (doctor.Report, error) {
			fix := admin.Assess(backlog, admin.Fleet{}, servers).Servers[0].Problem.Advice
			return doctor.Report{Groups: []doctor.Group{{Name: "server pacs", Findings: []doctor.Finding{{Name: "images", State: doctor.StateFailed, Fix: fix}}}}}, nil
		},
		Test:  func(context.Context, string) (admin.TestResult, error) { return admin.TestResult{Server: "pacs"}, nil },
		Probe: func(context.Context, string) proxy.ProbeResult { return proxy.ProbeResult{Accepted: true} },
	}))
	t.Cleanup(s.Close)
	return s.URL
}

var (
	commandsWithAdvice = []string{"status", "servers", "failures", "doctor", "test pacs"}
	pipeAndTerminals   = []int{0, 60, 80, 120}
)

const (
	verifyTenDays = "orthanc-oauth verify pacs --since 10d"
	adviceEnd     = `to find the missing studies, and send those that belong in this archive; do not use Orthanc's "Resubmit", which skips images`
)

func oldPluginBacklog() admin.Backlog {
	return &scriptedBacklog{capabilities: resend.Capabilities{Known: true}}
}

// wantAdvice checks that a command line prints the advice, and each of the given commands on one line.
func wantAdvice(t *testing.T, line string, commands ...string) {
	t.Helper()
	for _, width := range pipeAndTerminals {
		out := runAtWidth(t, width, strings.Fields(line)...).out
		lacksCommand := slices.ContainsFunc(commands, func(command string) bool { return !strings.Contains(out, command) })
		if lacksCommand || !strings.Contains(unwrapped(out), adviceEnd) || strings.Contains(unwrapped(out), "send a study") {
			t.Errorf("%s at %d columns must advise %q:\n%s", line, width, commands, out)
		}
	}
}

func TestMissingStudies_APluginsCommandHasItsAddress(t *testing.T) {
	t.Parallel()
	first := startFailedInstance(t, oldPluginBacklog(), "STOW")
	second := startFailedInstance(t, oldPluginBacklog(), "STOW")
	for _, command := range append([]string{"unsent"}, commandsWithAdvice...) {
		wantAdvice(t, command+" "+first, verifyTenDays+" "+first)
		wantAdvice(t, command+" "+first+" "+second, verifyTenDays+" "+first, verifyTenDays+" "+second)
	}
}

func TestMissingStudies_ASidecarsCommandNeverHasItsAddress(t *testing.T) {
	t.Parallel()
	sidecar := startFailedInstance(t, nil, "STOW")
	plugin := startFailedInstance(t, oldPluginBacklog(), "STOW")
	for _, command := range append([]string{"unsent", "resend", "resend pacs"}, commandsWithAdvice...) {
		wantAdvice(t, command+" "+sidecar, verifyTenDays)
		for _, width := range pipeAndTerminals {
			out := unwrapped(runAtWidth(t, width, strings.Fields(command+" "+sidecar+" "+plugin)...).out)
			if strings.Contains(out, verifyTenDays+" "+sidecar) || !strings.Contains(out, verifyTenDays+" on Orthanc's machine") {
				t.Errorf("%s at %d columns:\n%s", command, width, out)
			}
		}
	}
	if out := runAtWidth(t, 80, "test", "pacs", sidecar).out; strings.Contains(out, "resend") {
		t.Errorf("test advises a command that a sidecar lacks:\n%s", out)
	}
	if got := runCommand(t, "", "unsent", "drop", "--study", exampleStudy, sidecar); got.code != exitFailed || strings.Contains(got.out+got.errOut, "verify") {
		t.Errorf("whoever withholds a study must not be told to send it: %+v", got)
	}
}

func TestMissingStudies_AreNotMentionedWithAListOrAfterQueries(t *testing.T) {
	t.Parallel()
	withList := &scriptedBacklog{capabilities: resend.Capabilities{Known: true, TracksFailedJobs: true}}
	for name, instance := range map[string]string{
		"a list":                   startFailedInstance(t, withList, "STOW"),
		"Orthanc is starting":      startFailedInstance(t, new(scriptedBacklog), "STOW"),
		"queries of a sidecar":     startFailedInstance(t, nil, "QIDO"),
		"queries of an old plugin": startFailedInstance(t, oldPluginBacklog(), "QIDO"),
	} {
		for _, command := range commandsWithAdvice {
			for _, width := range pipeAndTerminals {
				out := unwrapped(runAtWidth(t, width, strings.Fields(command+" "+instance)...).out)
				showsFailure := strings.Contains(out, "ask its operator") || strings.Contains(out, "it is down")
				if !showsFailure || strings.Contains(out, "verify") || strings.Contains(out, "Resubmit") {
					t.Errorf("%s: %s at %d columns:\n%s", name, command, width, out)
				}
			}
		}
	}
}

func TestMissingStudies_AnEmptyListDoesNotSuggestOneDay(t *testing.T) {
	t.Parallel()
	instance := startFailedInstance(t, oldPluginBacklog(), "QIDO")
	for _, width := range pipeAndTerminals {
		out := unwrapped(runAtWidth(t, width, "unsent", instance).out)
		if count := strings.Count(out, "orthanc-oauth verify"); count == 0 || count != strings.Count(out, "--since 7d "+instance) {
			t.Errorf("at %d columns, each verify needs a week and the address:\n%s", width, out)
		}
	}
}
