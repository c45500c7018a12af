package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/wizard"
)

func TestInit_DoesNotPromiseAnotherAttempt(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	refused := e.runInit("a-wrong-secret-of-some-length", e.genericArgs()...)
	e.token = "http://" + freeAddress(t, "127.0.0.1") + "/token"
	unreachable := e.runInit(initSecret, e.genericArgs("--update")...)
	for _, got := range []commandResult{refused, unreachable} {
		if got.code != exitFailed || strings.Contains(got.errOut, "next attempt") || strings.Contains(got.errOut, "retrying") {
			t.Errorf("%+v", got)
		}
	}
}

func TestInit_WarnsAboutAnExpiryDateInThePast(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	if got := e.runInit(initSecret, e.genericArgs("--client-secret-expires", "2020-03-31")...); !strings.Contains(got.out, "expired on 2020-03-31") {
		t.Errorf("%+v", got)
	}
}

func TestInit_RetryCommandLeavesOutAValueThatItWarnedAbout(t *testing.T) {
	t.Parallel()
	for placeholder, flags := range map[string]func(e *initEnv) []string{
		"--url URL":                       func(e *initEnv) []string { return []string{"--url", e.archive + "studies"} },
		"--token-endpoint TOKEN-ENDPOINT": func(e *initEnv) []string { return []string{"--token-endpoint", e.token + "/auth"} },
		"--peers PEERS":                   func(*initEnv) []string { return []string{"--peers", "a.example.com,b.example.com:8042"} },
	} {
		e := newInitEnv(t)
		got := e.runInit("a-wrong-secret-of-some-length", e.genericArgs(flags(e)...)...)
		retry := printedCommand(t, got.out, "orthanc-oauth init")
		if !strings.Contains(retry, placeholder) || !strings.Contains(got.out, "your own values for: "+strings.Fields(placeholder)[1]+"\n") {
			t.Errorf("want %s in\n%s", placeholder, got.out)
		}
	}
}

func TestInit_AdvisesItsOwnFlagForAPrivateCA(t *testing.T) {
	t.Parallel()
	for _, party := range []string{"provider", "archive"} {
		e := newInitEnv(t)
		untrusted := httptest.NewTLSServer(e.idp)
		t.Cleanup(untrusted.Close)
		if party == "provider" {
			e.token = untrusted.URL + "/token"
		} else {
			e.archive = untrusted.URL + "/dicom-web/"
		}
		if got := e.runInit(initSecret, e.genericArgs()...); strings.Count(got.errOut+got.out, "--ca-file") != 1 || strings.Contains(got.errOut, "VerifySSL") {
			t.Errorf("%s: %+v", party, got)
		}
	}
}

func TestInit_EndsWithTheDoctor(t *testing.T) {
	t.Parallel()
	for _, flags := range [][]string{{"--peers", "a.example.com"}, {"--sidecar"}} {
		e := newInitEnv(t)
		var report wizard.Report
		must(t, json.Unmarshal([]byte(e.runInit(initSecret, e.genericArgs(append(flags, "--json")...)...).out), &report))
		if machine.IsWindows && report.Sidecar == nil { // The plugin does not run there.
			continue
		}
		if last := report.Next[len(report.Next)-1]; !strings.Contains(last.Command, " doctor") {
			t.Errorf("%v: the last step is %+v", flags, last)
		}
	}
}

func TestInitForward_RecommendsWorkersUnlessOrthancHasEnough(t *testing.T) {
	t.Parallel()
	if machine.IsWindows {
		t.Skip("the only next step for the plugin is to copy the files to Linux")
	}
	n := newInitEnv(t)
	for _, step := range []struct {
		orthanc    string
		args       []string
		recommends bool
	}{
		{`{}`, n.genericArgs("--forward"), true},
		{`{"ConcurrentJobs": 3}`, []string{"--update", "--forward"}, true},
		{`{"ConcurrentJobs": 4}`, []string{"--update", "--forward"}, false},
		{`{}`, []string{"--update", "--forward=false"}, false},
	} {
		n.writeFile("orthanc.json", step.orthanc)
		got := n.runInit(initSecret, step.args...)
		if got.code != exitOK || strings.Contains(got.out, "ConcurrentJobs to at least 4") != step.recommends {
			t.Errorf("%s, %v: %s%s", step.orthanc, step.args, got.out, got.errOut)
		}
	}
}

func TestInit_SaysWhereUploadsAreRetriedAndWhichScriptToRemove(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	for _, step := range []struct {
		args []string
		want bool
	}{
		{e.genericArgs(), false},
		{e.genericArgs("--update", "--resend"), !machine.IsWindows}, // There, the only step is to copy the files.
		{[]string{"--update", "--forward"}, true},
		{[]string{"--update", "--forward=false"}, false},
	} {
		got := e.runInit(initSecret, step.args...)
		if got.code != exitOK || strings.Contains(got.out, "resubmits failed jobs") != step.want {
			t.Errorf("%v: %+v", step.args, got)
		}
		for _, text := range []string{"retried only with Orthanc's DICOMweb plugin 1.18", "Older versions, as in Debian 12 or Ubuntu 24.04, retry nothing", "resend archive"} {
			if strings.Contains(got.out, text) != (step.want && slices.Contains(step.args, "--resend")) { // Forward works with each version.
				t.Errorf("%v: %q: %+v", step.args, text, got)
			}
		}
	}
}

// The command for the next attempt would undo a change of AssertionAudience in the file.
func TestInit_NamesTheFlagsForKeycloaksPublicName(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	keycloak := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadRequest)
		io.WriteString(w, `{"error":"invalid_client","error_description":"Invalid token audience"}`) // as Keycloak 26.7.3 responds
	}))
	defer keycloak.Close()
	_, key := signingKey(t)
	keyFile := filepath.Join(t.TempDir(), "archive.key")
	must(t, os.WriteFile(keyFile, []byte(key), 0o600))
	got := runCommand(t, "", "init", "keycloak", "--output", n.outputPath(), "--url", n.archive, "--client-id", "orthanc",
		"--realm-url", keycloak.URL+"/realms/hospital", "--private-key-file", keyFile)
	if got.code != exitFailed || !strings.Contains(got.errOut, "pass that issuer as --realm-url") {
		t.Errorf("%d\n%s%s", got.code, got.out, got.errOut)
	}
}
