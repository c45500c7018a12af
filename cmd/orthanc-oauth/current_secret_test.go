package main

import (
	"context"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
)

// No command below waits for the instance to notice a file, just as a script would not.
func TestTestAndDoctor_UseWhatTheSecretFileContainsNow(t *testing.T) {
	t.Parallel()
	const old, next = "canary-client-word-of-length", "canary-second-word-of-length"
	for _, command := range [][]string{{"test", "pacs"}, {"doctor"}} {
		t.Run(command[0], func(t *testing.T) {
			t.Parallel()
			p := startProcess(t, nil)
			p.idp.SetSecrets("radiology", old, next)
			for _, step := range []struct {
				secret string
				code   int
				text   string
			}{
				{old, exitOK, ""},
				{"canary-mistyped-word-of-length", exitFailed, "client secret"},
				{next, exitOK, ""},
				{"", exitFailed, "is empty"},
			} {
				p.writeFile("client.secret", step.secret)
				got := runCommand(t, "", append(command, "--token-file", filepath.Join(p.dir, "admin.token"), "http://"+p.admin)...)
				if got.code != step.code || !strings.Contains(got.out, step.text) || strings.Contains(got.out, "canary") {
					t.Errorf("with the secret %q: %+v", step.secret, got)
				}
			}
		})
	}
}

func TestTest_FailsIfTheConfigurationIsNotInUse(t *testing.T) {
	t.Parallel()
	p := startProcess(t, nil)
	text, err := os.ReadFile(filepath.Join(p.dir, "sidecar.json"))
	must(t, err)
	p.writeFile("sidecar.json", strings.Replace(string(text), `"ClientId"`, `"ClientIdd"`, 1))
	got := runCommand(t, "", "test", "pacs", "--token-file", filepath.Join(p.dir, "admin.token"), "http://"+p.admin)
	if got.code != exitFailed || !strings.Contains(got.out, "nothing was tested") {
		t.Errorf("%+v", got)
	}
	// The test has read the file, which must not hide the change from the sidecar.
	eventually(t, p.hasLogged("cannot apply the changed configuration"))
}

func TestTest_SaysThatSystemdGivesTheServiceACopyOfTheSecret(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	p.cmd.Env = append(p.cmd.Env, "CREDENTIALS_DIRECTORY="+p.dir)
	p.start()
	got := runCommand(t, "", "test", "pacs", "--token-file", filepath.Join(p.dir, "admin.token"), "http://"+p.admin)
	if got.code != exitOK || !strings.Contains(got.out, "restart the service") {
		t.Errorf("%+v", got)
	}
}

// The folder of the process stands for systemd's copies, and another folder for the originals.
func TestTestAndDoctor_FailIfAFileHasChangedSinceSystemdCopiedIt(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	p.writeFile("archive.secret", "\n") // The unit sets this for an optional file that does not exist.
	p.cmd.Env = append(p.cmd.Env, "CREDENTIALS_DIRECTORY="+p.dir, "STATE_DIRECTORY="+t.TempDir())
	p.start()
	text, err := os.ReadFile(filepath.Join(p.dir, "sidecar.json"))
	must(t, err)
	p.writeFile("sidecar.json", strings.Replace(string(text), `"AdminListen":"127.0.0.1:0"`, `"AdminListen":"`+p.admin+`"`, 1))
	originals := t.TempDir()
	must(t, os.CopyFS(originals, os.DirFS(p.dir)))
	must(t, os.Remove(filepath.Join(originals, "archive.secret")))
	flag := "--sidecar=" + filepath.Join(originals, "sidecar.json")
	if got := runCommand(t, "", "test", "pacs", flag); got.code != exitOK || strings.Contains(got.out, "restart") {
		t.Errorf("without a change: %+v", got)
	}
	if got := runCommand(t, "", "doctor", flag); strings.Contains(got.out, "systemctl") {
		t.Errorf("without a change: %+v", got)
	}

	secret := filepath.Join(originals, "client.secret")
	writePrivateFile(t, secret, "canary-second-word-of-length")
	for _, command := range [][]string{{"test", "pacs", flag}, {"doctor", flag}} {
		wantTexts(t, runCommand(t, "", command...), exitFailed, secret+" has changed", "systemctl restart orthanc-oauth")
	}
}

func TestTest_SaysAtATerminalThatOnlyAnUploadClearsTheError(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(admin.New(admin.Config{
		Test: func(_ context.Context, name string) (diagnosis.TestResult, error) {
			return diagnosis.TestResult{Server: name, Status: "success"}, nil
		},
		Probe: func(context.Context, string) proxy.ProbeResult { return proxy.ProbeResult{Accepted: true} },
		Servers: func(context.Context) []diagnosis.ServerStatus {
			return []diagnosis.ServerStatus{{Name: "pacs", Problem: &diagnosis.ServerProblem{Cause: outageCause, Advice: "retry later"}}}
		},
	}))
	defer s.Close()
	got := runAtWidth(t, 200, "test", "pacs", s.URL)
	if got.code != exitFailed || !strings.Contains(got.out, "The token works") || !strings.Contains(got.out, " resend pacs "+s.URL) || strings.Contains(got.out, "retry later") {
		t.Errorf("at a terminal: %+v", got)
	}
	if got := runAtWidth(t, 0, "test", "pacs", s.URL); got.code != exitFailed || !strings.Contains(got.out, "  failed  ") {
		t.Errorf("in a pipe: %+v", got)
	}
}

func TestTest_SaysAtATerminalThatAFailedQueryProvesNothing(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(admin.New(admin.Config{
		Test: func(_ context.Context, name string) (diagnosis.TestResult, error) {
			return diagnosis.TestResult{Server: name, Status: "success"}, nil
		},
		Probe: func(context.Context, string) proxy.ProbeResult {
			return proxy.ProbeResult{Accepted: true, HTTPStatus: 405, Message: "returned 405"}
		},
		Servers: func(context.Context) []diagnosis.ServerStatus { return nil },
	}))
	defer s.Close()
	wantTexts(t, runAtWidth(t, 200, "test", "pacs", s.URL), exitOK, "not proven", "token received; the archive returned 405", "only an upload can show")
	wantTexts(t, runAtWidth(t, 0, "test", "pacs", s.URL), exitOK, " done ", "token OK; the archive returned 405")
}

func TestTest_SaysAtATerminalThatTheTokenWasCached(t *testing.T) {
	t.Parallel()
	p := startProcess(t, nil)
	test := []string{"test", "pacs", "--token-file", filepath.Join(p.dir, "admin.token"), "http://" + p.admin}
	wantTexts(t, runAtWidth(t, 200, test...), exitOK, "token and query OK")
	p.idp.SetSecrets("radiology", "canary-second-word-of-length")
	wantTexts(t, runAtWidth(t, 200, test...), exitOK, "came from the cache")
	if got := runAtWidth(t, 0, test...); strings.Contains(got.out, "cache") {
		t.Errorf("in a pipe: %+v", got)
	}
	wantTexts(t, runCommand(t, "", "doctor", "--pre", filepath.Join(p.dir, "sidecar.json")), exitFailed, "client secret")
}
