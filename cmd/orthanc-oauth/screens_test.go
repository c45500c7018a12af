package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

// runAtWidth runs a command line whose standard output is a terminal, or a pipe if width is 0.
func runAtWidth(t *testing.T, width int, args ...string) commandResult {
	t.Helper()
	var out, errOut bytes.Buffer
	code := run(args, strings.NewReader(""), terminal.Screen{Writer: &out, Width: width}, &errOut)
	return commandResult{code, out.String(), errOut.String()}
}

const (
	outageCause  = "a gateway in front of the archive cannot reach it (STOW returned HTTP 502)"
	outageAdvice = "check that the archive itself is running; then send a study again; this message clears after the next successful upload"
)

// startInstanceInAnOutage starts the admin routes of an instance that has failed to send 30 studies.
func startInstanceInAnOutage(t *testing.T) string {
	t.Helper()
	backlog := new(scriptedBacklog)
	failures := admin.Failures{Failures: []transfers.Failure{{Time: time.Now().Add(time.Hour), Server: "pacs", Operation: "QIDO", Cause: "a query failed"}}}
	for i := range 30 {
		backlog.entries = append(backlog.entries, resend.Entry{
			Server: "pacs", Study: fmt.Sprintf("%08x%s", i, exampleStudy[8:]), State: resend.StateWaiting, Instances: []string{"a"}, Since: time.Now(), Cause: cause.Text(outageCause),
		})
		failures.Failures = append(failures.Failures, transfers.Failure{
			Time: time.Now(), Server: "pacs", Operation: "STOW", RequestID: "e1dd3ac05cc319f2", Job: "e41257cb-7376-4ddd-8b67-9fd8f42ca388",
			Cause: outageCause, Advice: outageAdvice, ArchiveText: strings.Repeat(`{"error":"down"}`, 12),
		})
	}
	problem := &diagnosis.ServerProblem{Cause: outageCause, Advice: outageAdvice}
	s := httptest.NewServer(admin.New(admin.Config{
		Backlog: backlog,
		Status: func(context.Context) diagnosis.Status {
			return diagnosis.Status{Status: diagnosis.Degraded, Instance: "orthanc-1", Reasons: []string{problem.String()}, Backlog: diagnosis.StatusOfBacklog(backlog, backlog.Summary())}
		},
		Servers: func(context.Context) []diagnosis.ServerStatus {
			const url = "https://workspace-radiology.dicom.azurehealthcareapis.com/v2/"
			return []diagnosis.ServerStatus{{Name: "pacs", URL: url, Problem: problem}, {Name: "second-opinion", URL: url, Problem: problem}}
		},
		Cluster: func(context.Context) diagnosis.ClusterStatus {
			return diagnosis.ClusterStatus{Enabled: true, LastJoinError: outageCause, Members: []diagnosis.MemberStatus{
				{Name: "orthanc-1.radiology.example.com", Address: "192.0.2.100:7946", Version: "1.2.0", Sending: diagnosis.SendingAtRisk, KeyFingerprints: []string{"5f0c3a1e", "90b1d2c4"}},
			}}
		},
		Failures: func(string) (admin.Failures, error) { return failures, nil },
		Doctor: func(context.Context) (doctor.Report, error) {
			return doctor.Report{Groups: []doctor.Group{{Name: "server pacs", Findings: []doctor.Finding{
				{Name: "provider connection", State: doctor.StateOK, Observed: "/etc/orthanc/secrets/a-folder-with-a-long-name/second-opinion.secret"},
				{Name: "archive", State: doctor.StateFailed, Observed: outageCause, Fix: outageAdvice},
			}}}}, nil
		},
	}))
	t.Cleanup(s.Close)
	return s.URL
}

var reportCommands = []string{"status", "servers", "unsent", "failures", "members", "doctor"}

func wantToFit(t *testing.T, text string, width int) {
	t.Helper()
	for line := range strings.Lines(text) {
		isURL := strings.HasPrefix(line, "https://") && !strings.Contains(line, " ")
		if !isURL && utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > width {
			t.Errorf("wider than %d columns: %s", width, line)
		}
	}
}

func TestScreens_FitTheTerminalAndNameACauseOnce(t *testing.T) {
	t.Parallel()
	first, second := startInstanceInAnOutage(t), startInstanceInAnOutage(t)
	for _, command := range reportCommands {
		for _, width := range []int{72, 80, 120} {
			for _, instances := range [][]string{{first}, {first, second}} {
				args := append([]string{command}, instances...)
				got := runAtWidth(t, width, args...)
				wantToFit(t, got.out, width)
				causes := strings.Count(unwrapped(got.out), outageCause[1:]) // It may begin a sentence.
				namesInstance := strings.Contains(regexp.MustCompile(`orthanc-oauth .*`).ReplaceAllString(got.out, ""), first)
				if causes != 1 || namesInstance != (len(instances) > 1) || got.code != runCommand(t, "", args...).code {
					t.Errorf("%v at %d columns: code %d, the cause %d times\n%s", args, width, got.code, causes, got.out)
				}
			}
		}
	}
}

func TestScreens_HaveOneTermForAnArchiveThatFails(t *testing.T) {
	t.Parallel()
	instance := startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"data": {"status": "degraded", "servers": [{"name": "pacs", "state": "no", "trouble": {"cause": "x"}, "archive": {"state": "refuses", "remote_status": 503}}]}}`)
	})
	for command, inPipe := range map[string]string{"status": "refuses: 503", "servers": "not sending"} {
		shown, piped := runAtWidth(t, 80, command, instance).out, runCommand(t, "", command, instance).out
		if !strings.Contains(shown, "cannot send") || strings.Contains(shown, inPipe) || !strings.Contains(piped, inPipe) {
			t.Errorf("%s shows\n%s\nand a pipe gets\n%s", command, shown, piped)
		}
	}
}

func TestScreens_WideShowsTheTableOfAPipe(t *testing.T) {
	t.Parallel()
	instance := startInstanceInAnOutage(t)
	for _, command := range reportCommands {
		wide, piped := runAtWidth(t, 80, command, "--wide", instance).out, runCommand(t, "", command, instance).out
		if fmt.Sprint(tableCells(wide)) != fmt.Sprint(tableCells(piped)) {
			t.Errorf("%s --wide prints\n%s\nbut a pipe gets\n%s", command, wide, piped)
		}
	}
}

func TestScreens_SayWhatTheyLeaveOut(t *testing.T) {
	t.Parallel()
	instance := startInstanceInAnOutage(t)
	if out := runAtWidth(t, 80, "unsent", instance).out; !strings.Contains(out, "\nWaiting, 30 studies for pacs\n") || !strings.Contains(out, "and 10 more; add --wide") {
		t.Error(out)
	}
	out := runAtWidth(t, 80, "failures", instance).out
	if !strings.HasPrefix(out, "30 failures: ") || !strings.Contains(out, "and 25 more; add --wide") || !strings.Contains(out, "Add --wide to see JOB.") {
		t.Error(out)
	}
}

func TestScreens_PrintNoControlCharacters(t *testing.T) {
	t.Parallel()
	instance := startInstanceWithText(t, diagnosis.Degraded, maliciousText).URL
	for _, command := range instanceCommands {
		wantNoControlCharacters(t, runAtWidth(t, 80, append(append([]string{}, command...), instance, instance)...).out)
	}
}

func TestHelp_Fits80ColumnsAtATerminalAndInAPipe(t *testing.T) {
	t.Parallel()
	unbreakableURL := regexp.MustCompile(`(?m)^ +--url \S+ .$`)
	words := func(text string) string {
		return unwrapped(strings.NewReplacer("\\\n", "", "`\n", "", "# ", "").Replace(text))
	}
	for commands := []*cobra.Command{rootCommand()}; len(commands) > 0; commands = append(commands[1:], commands[0].Commands()...) {
		args := append(strings.Fields(commands[0].CommandPath())[1:], "--help")
		fitted := runAtWidth(t, 80, args...).out
		if words(fitted) != words(runAtWidth(t, 1000, args...).out) {
			t.Errorf("%v: wrapping has changed the words\n%s", args, fitted)
		}
		for _, help := range []string{fitted, runCommand(t, "", args...).out} {
			wantToFit(t, unbreakableURL.ReplaceAllString(help, ""), 80)
		}
	}
}

func TestHelp_ShowsWhichFlagsNeedAValue(t *testing.T) {
	t.Parallel()
	help := runCommand(t, "", "status", "--help").out
	for _, want := range []string{"--json  ", "--sidecar[=FILE]  ", "--timeout duration  "} {
		if !strings.Contains(help, want) {
			t.Errorf("no %q in\n%s", want, help)
		}
	}
}

func TestScreens_ShowWhatDiffersBetweenRows(t *testing.T) {
	t.Parallel()
	rejection := func(text string) transfers.Failure {
		return transfers.Failure{Time: time.Now(), Server: "pacs", Operation: "STOW", Side: "archive", Cause: "the archive rejects the images", ArchiveText: text}
	}
	s := httptest.NewServer(admin.New(admin.Config{
		Servers: func(context.Context) []diagnosis.ServerStatus {
			return []diagnosis.ServerStatus{{Name: "pacs", LastFailedUpload: new(rejection(""))}}
		},
		Failures: func(string) (admin.Failures, error) {
			return admin.Failures{Failures: []transfers.Failure{rejection("first"), rejection("second"), rejection("third"), rejection("fourth")}}, nil
		},
		Cluster: func(context.Context) diagnosis.ClusterStatus {
			member := func(version string) diagnosis.MemberStatus {
				return diagnosis.MemberStatus{Name: "orthanc-1.radiology.hospital.example.com", Address: "192.0.2.100:7946", Version: version, KeyFingerprints: []string{"5f0c3a1e"}}
			}
			return diagnosis.ClusterStatus{Enabled: true, Joined: true, Members: []diagnosis.MemberStatus{member("1.1.0"), member("1.2.0")}}
		},
	}))
	t.Cleanup(s.Close)
	for command, want := range map[string]string{"servers": "The last upload to pacs failed. The archive rejects", "failures": "STOW  0.0 MB  fourth", "members": "1.1.0"} {
		got := runAtWidth(t, 72, command, s.URL).out
		if wantToFit(t, got, 72); !strings.Contains(got, want) {
			t.Errorf("%s lacks %q:\n%s", command, want, got)
		}
	}
}

func TestScreens_CountNoMembersWithRedis(t *testing.T) {
	t.Parallel()
	for backend, showsMembers := range map[string]bool{"redis": false, "gossip": true} {
		s := httptest.NewServer(admin.New(admin.Config{
			Status: func(context.Context) diagnosis.Status {
				return diagnosis.Status{Status: diagnosis.Healthy, Backend: diagnosis.BackendStatus{Name: backend, State: "ok"}, Members: 1, Notes: []string{"a note for the operator"}}
			},
			Servers: func(context.Context) []diagnosis.ServerStatus { return nil },
		}))
		t.Cleanup(s.Close)
		for width, want := range map[int]bool{80: showsMembers, 0: true} {
			got := runAtWidth(t, width, "status", s.URL)
			if got.code != exitOK || strings.Contains(got.out, "MEMBERS") != want || !strings.Contains(got.out, "note for the operator") {
				t.Errorf("%s at width %d: %+v", backend, width, got)
			}
		}
	}
}
