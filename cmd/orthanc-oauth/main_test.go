package main

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/ops/admin"
)

// commandResult is the exit code and output of one command line.
type commandResult struct {
	code        int
	out, errOut string
}

func runCommand(t *testing.T, stdin string, args ...string) commandResult {
	t.Helper()
	var out, errOut bytes.Buffer
	code := run(args, strings.NewReader(stdin), &out, &errOut)
	return commandResult{code, out.String(), errOut.String()}
}

func wantResult(t *testing.T, got, want commandResult) {
	t.Helper()
	if got != want {
		t.Errorf("got code %d\nout:\n%s\nerr:\n%s\nwant code %d\nout:\n%s\nerr:\n%s",
			got.code, got.out, got.errOut, want.code, want.out, want.errOut)
	}
}

const goodFile = `{"DicomWebOAuth": {"Servers": {"pacs": {
	"Url": "https://dicom.example.com/", "TokenEndpoint": "https://idp.example.com/token",
	"ClientId": "orthanc", "ClientSecret": "canary-0123456789-canary"}}}}`

func TestCheck_PrintsWhatIsInEffect(t *testing.T) {
	t.Parallel()
	got := runCommand(t, goodFile, "check", "-")
	const want = "-: ok, 1 server, 0 warnings\n"
	if got.code != exitOK || got.errOut != want {
		t.Errorf("code %d, standard error\n%s\nwant\n%s", got.code, got.errOut, want)
	}
	again := runCommand(t, got.out, "check", "-")
	if again.code != exitOK || again.out != got.out || again.errOut != want {
		t.Errorf("the output is not a valid configuration: code %d\n%s\n%s", again.code, again.errOut, again.out)
	}
}

func TestCheck_SaysEverythingThatIsWrong(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "orthanc.json")
	text := strings.Replace(goodFile, `"ClientId"`, `"ClientIdd"`, 1)
	writePrivateFile(t, path, strings.Replace(text, "DicomWebOAuth\": {", "DicomWebOAuth\": {\"Proxy\": 5, ", 1))
	wantResult(t, runCommand(t, "", "check", path), commandResult{exitFailed, "", `error: DicomWebOAuth.Proxy: found 5; allowed: an object
error: DicomWebOAuth.Servers "pacs": unknown key "ClientIdd", did you mean "ClientId"?
` + path + ": 2 errors\n"})
}

func TestCheck_JSONHasThePartsOfEachMessage(t *testing.T) {
	t.Parallel()
	got := runCommand(t, `{"Servers": {"pacs": {"Url": true, "TokenEndpoint": "https://idp.example.com/token", "ClientId": "c", "ClientSecret": "0123456789012345678901234"}}}`, "check", "--json", "-")
	wantResult(t, got, commandResult{exitFailed, `{
  "file": "-",
  "ok": false,
  "errors": [
    {
      "code": "CFG-002",
      "path": "Servers",
      "server": "pacs",
      "key": "Url",
      "message": "found true; allowed: an absolute http or https URL without user, query or fragment",
      "text": "Servers \"pacs\": Url: found true; allowed: an absolute http or https URL without user, query or fragment"
    }
  ],
  "warnings": []
}
`, ""})

	var report checkReport
	if err := json.Unmarshal([]byte(runCommand(t, goodFile, "check", "--json", "-").out), &report); err != nil || !report.OK || report.Configuration == nil {
		t.Errorf("%+v, %v", report, err)
	}
}

func TestCheck_NamesTheLimitsOfHealthImaging(t *testing.T) {
	t.Parallel()
	const conf = `{"DicomWebOAuth": {"Servers": {"aws": {
		"Url": "https://dicom-medical-imaging.eu-west-1.amazonaws.com/datastore/0123456789abcdef0123456789abcdef/",
		"TokenEndpoint": "https://idp.example/token", "ClientId": "id", "ClientSecret": "a-secret-of-more-than-20-characters"}}}}`
	got := runCommand(t, conf, "check", "-")
	if got.code != 0 || !strings.Contains(got.errOut, `note: DicomWebOAuth.Servers "aws": AWS HealthImaging accepts at most 1 GB`) || !strings.Contains(got.errOut, "ok, 1 server, 0 warnings") {
		t.Errorf("%+v", got)
	}
	var report checkReport
	if err := json.Unmarshal([]byte(runCommand(t, conf, "check", "--json", "-").out), &report); err != nil || len(report.Notes) != 2 || len(report.Warnings) != 0 {
		t.Errorf("%+v, %v", report, err)
	}
}

func TestCheck_SaysThatThePluginStaysIdle(t *testing.T) {
	t.Parallel()
	for text, reason := range map[string]string{
		`{"Plugins": ["p.so"], "DicomWeb": {"Enable": true}}`: `no section "DicomWeb.OAuth" or "DicomWebOAuth"; run "orthanc-oauth init" to create one`,
		`{"DicomWebOAuth": {"Enable": false}}`:                `DicomWebOAuth.Enabled is false`,
	} {
		got := runCommand(t, text, "check", "-")
		if got.code != exitOK || got.errOut != "-: ok, the plugin stays idle: "+reason+"\n" {
			t.Errorf("%s: code %d\n%s", text, got.code, got.errOut)
		}
		if !json.Valid([]byte(got.out)) {
			t.Errorf("%s: not a configuration: %s", text, got.out)
		}
		var report checkReport
		if err := json.Unmarshal([]byte(runCommand(t, text, "check", "--json", "-").out), &report); err != nil || !report.OK || report.Idle != reason {
			t.Errorf("%s: %+v, %v", text, report, err)
		}
		if got := runCommand(t, text, "check", "--sidecar", "-"); got.code != exitFailed {
			t.Errorf("%s: a sidecar accepts an idle configuration: code %d\n%s", text, got.code, got.errOut)
		}
	}
}

func TestCheck_AnIdlePluginsErrorsAreWarnings(t *testing.T) {
	t.Parallel()
	got := runCommand(t, `{"DicomWebOAuth": {"Enabled": false, "Proxy": 5}}`, "check", "-")
	wantResult(t, commandResult{got.code, "", got.errOut}, commandResult{
		exitOK, "",
		`warning: DicomWebOAuth.Proxy: found 5; allowed: an object (Enabled is false, so this is only a warning)
-: ok, the plugin stays idle: DicomWebOAuth.Enabled is false
`,
	})
}

func TestStatus_ShowsAnIdleInstance(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(admin.NewIdle("1.2.3", "DicomWeb.OAuth.Enabled is false"))
	t.Cleanup(s.Close)
	wantResult(t, runCommand(t, "", "status", s.URL), commandResult{exitFailed, fmt.Sprintf(`INSTANCE%[1]s  STATUS  BACKEND  MEMBERS  SERVER  TOKEN  SOURCE  ARCHIVE  THIS MONTH
%[2]s  idle             0                                        
%[2]s: DicomWeb.OAuth.Enabled is false
`, strings.Repeat(" ", len(s.URL)-len("INSTANCE")), s.URL), ""})
}

func TestCheck_SidecarDemandsCredentials(t *testing.T) {
	t.Parallel()
	got := runCommand(t, goodFile, "check", "--sidecar", "-")
	if got.code != exitFailed || !strings.Contains(got.errOut, "UsersFile: is missing") || !strings.Contains(got.errOut, "AdminTokenFile: is missing") {
		t.Errorf("code %d\n%s", got.code, got.errOut)
	}
}

// "check --sidecar" rejects the same credential files as "serve".
func TestCheck_SidecarReadsItsCredentials(t *testing.T) {
	for file, want := range map[string]string{
		"admin.token": "error: admin token: expected one line of 16", "users": "error: users file, line 1: ",
	} {
		p := newProcess(t, nil)
		t.Chdir(p.dir)
		if got := runCommand(t, "", "check", "--sidecar", "sidecar.json"); got.code != exitOK {
			t.Fatalf("%+v", got)
		}
		p.writeFile(file, "x:y")
		if got := runCommand(t, "", "check", "--sidecar", "sidecar.json"); got.code != exitFailed || !strings.HasPrefix(got.errOut, want) {
			t.Errorf("%s: %+v", file, got)
		}
	}
}

func TestCheck_NamesVariablesThatAreNotSet(t *testing.T) {
	t.Setenv("ORTHANC_OAUTH_TEST_ID", "id")
	text := strings.Replace(goodFile, "canary-0123456789-canary", "${ORTHANC_OAUTH_TEST_UNSET}", 1)
	got := runCommand(t, strings.Replace(text, `"orthanc"`, `"${ORTHANC_OAUTH_TEST_ID}"`, 1), "check", "-")
	for _, want := range []string{
		`warning: DicomWebOAuth.Servers "pacs": ClientSecret: environment variable "ORTHANC_OAUTH_TEST_UNSET" is not set; set it, or write ${ORTHANC_OAUTH_TEST_UNSET:-default}`,
		`error: DicomWebOAuth.Servers "pacs": ClientSecret: is empty`,
	} {
		if got.code != exitFailed || !strings.Contains(got.errOut, want) {
			t.Errorf("code %d\n%s\nwant\n%s", got.code, got.errOut, want)
		}
	}
}

func TestCheck_FileThatIsNotThere(t *testing.T) {
	t.Parallel()
	wantResult(t, runCommand(t, "", "check", "./nowhere.json"),
		commandResult{exitFailed, "", "error: cannot read the configuration: \"./nowhere.json\": no such file or directory\n"})
}

func TestKeygen_MakesKeysThatCheckAccepts(t *testing.T) {
	t.Parallel()
	first, second := runCommand(t, "", "keygen"), runCommand(t, "", "keygen")
	if first.code != exitOK || first.out == second.out {
		t.Fatalf("%+v, then %+v", first, second)
	}
	key := strings.TrimSpace(first.out)
	if raw, err := base64.StdEncoding.DecodeString(key); err != nil || len(raw) != 32 {
		t.Errorf("%q: %v", key, err)
	}
	gossip := `"CacheBackend": "gossip", "Gossip": {"Peers": ["a"], "SecretKey": "` + key + `"}, "Servers"`
	if got := runCommand(t, strings.Replace(goodFile, `"Servers"`, gossip, 1), "check", "-"); got.code != exitOK || strings.Contains(got.out, key) {
		t.Errorf("code %d\n%s\n%s", got.code, got.out, got.errOut)
	}
}

func TestKeygen_NeverOverwritesAFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "gossip.key")
	if got := runCommand(t, "", "keygen", "--output", path); got.code != exitOK || got.out != "" || strings.Contains(got.errOut, "chown orthanc: "+path) == machine.IsWindows {
		t.Errorf("%+v", got)
	}
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	wantAccess(t, path, 0o600)
	wantResult(t, runCommand(t, "", "keygen", "-o", path), commandResult{exitFailed, "", "error: " + path + " already exists and was not changed; choose another name\n"})
	if after, err := os.ReadFile(path); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the key changed: %v", err)
	}
}

func TestKeygen_JSON(t *testing.T) {
	t.Parallel()
	var got struct{ Key string }
	if err := json.Unmarshal([]byte(runCommand(t, "", "keygen", "--json").out), &got); err != nil || len(got.Key) != 44 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestVersion(t *testing.T) {
	t.Parallel()
	got := runCommand(t, "", "version")
	if got.code != exitOK || !strings.HasPrefix(got.out, "orthanc-oauth dev") {
		t.Errorf("%+v", got)
	}
	for _, flag := range []string{"--version", "-v"} {
		wantResult(t, runCommand(t, "", flag), got)
	}
	var info buildInfo
	if err := json.Unmarshal([]byte(runCommand(t, "", "version", "--json").out), &info); err != nil || info.Version == "" || info.Go == "" {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestSchema_IsJSON(t *testing.T) {
	t.Parallel()
	var schema map[string]any
	if err := json.Unmarshal([]byte(runCommand(t, "", "schema").out), &schema); err != nil || schema["$schema"] != "https://json-schema.org/draft/2020-12/schema" {
		t.Errorf("%v, %v", schema["$schema"], err)
	}
}

func TestRun_UsageErrorsNameTheHelp(t *testing.T) {
	t.Parallel()
	tests := []struct {
		args []string
		want string
	}{
		{[]string{"chekc"}, "error: unknown command \"chekc\" for \"orthanc-oauth\"\n\nDid you mean this?\n\tcheck\n\nSee: orthanc-oauth --help\n"},
		{[]string{"help", "chekc"}, "error: unknown command \"chekc\" for \"orthanc-oauth\"\n\nDid you mean this?\n\tcheck\n\nSee: orthanc-oauth help --help\n"},
		{[]string{"init", "azur"}, "error: unknown identity provider \"azur\"; choose one of: azure, google, aws, keycloak, auth0, okta, smart, generic\nSee: orthanc-oauth init --help\n"},
		{[]string{"keyring", "ad", "ring", "key"}, "error: unknown keyring command \"ad\"; choose one of: show, add, use, remove\nSee: orthanc-oauth keyring --help\n"},
		{[]string{"keygen", "Pasted8Q~abcDEF12345"}, "error: unexpected argument (not shown, because it could be a secret)\nSee: orthanc-oauth keygen --help\n"},
		{[]string{"keyring", "add", "a", "b", "c"}, "error: unexpected argument \"c\"\nSee: orthanc-oauth keyring add --help\n"},
		{[]string{"keyring", "add", "ring"}, "error: the argument NEWKEYFILE is missing\nSee: orthanc-oauth keyring add --help\n"},
		{[]string{"status", "--user", "a"}, "error: --user requires --password-file\nSee: orthanc-oauth status --help\n"},
		{[]string{"keygen", "--jsn"}, "error: unknown flag: --jsn\nSee: orthanc-oauth keygen --help\n"},
	}
	for _, tt := range tests {
		wantResult(t, runCommand(t, "", tt.args...), commandResult{exitUsage, "", tt.want})
	}
	if !machine.IsWindows { // FILE has a default there
		wantResult(t, runCommand(t, "", "check"), commandResult{exitUsage, "", "error: the argument FILE is missing\nSee: orthanc-oauth check --help\n"})
	}
}

func TestRun_WithoutArgumentsHelps(t *testing.T) {
	t.Parallel()
	got := runCommand(t, "")
	if got.code != exitOK || !strings.Contains(got.out, "Examples:") || !strings.Contains(got.out, "check") {
		t.Errorf("%+v", got)
	}
}

func TestCompletion_WorksForEveryShell(t *testing.T) {
	t.Parallel()
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		if got := runCommand(t, "", "completion", shell); got.code != exitOK || !strings.Contains(got.out, "orthanc-oauth") {
			t.Errorf("%s: code %d, %s", shell, got.code, got.errOut)
		}
	}
	if got := runCommand(t, "", "__complete", "check", ""); !strings.HasPrefix(got.out, "json\n:8") {
		t.Errorf("check completes %q", got.out)
	}
}

// subcommands returns the commands of all groups.
func subcommands() (all []*cobra.Command) {
	for _, group := range commandGroups() {
		all = append(all, group.commands...)
	}
	return all
}

// TestHelp_ListsCommandsInTheOrderOfTheirUse checks that the help follows the order of subcommands.
func TestHelp_ListsCommandsInTheOrderOfTheirUse(t *testing.T) {
	t.Parallel()
	help := runCommand(t, "").out
	for _, cmd := range subcommands() {
		_, after, found := strings.Cut(help, "\n  "+cmd.Name()+" ")
		if !found {
			t.Errorf("%s is missing from the help or out of order", cmd.Name())
			continue
		}
		help = after
	}
}

// TestHelp_EveryCommandHasASummaryAndAnExample checks that every command has a summary and an example.
func TestHelp_EveryCommandHasASummaryAndAnExample(t *testing.T) {
	t.Parallel()
	root, _ := newRootCommand()
	for _, cmd := range append([]*cobra.Command{root}, root.Commands()...) {
		if cmd.Short == "" || cmd.Example == "" && !cmd.Hidden {
			t.Errorf("%s: short %q, example %q", cmd.Name(), cmd.Short, cmd.Example)
		}
	}
}

func TestCheck_WarnsAboutOurSettingAtTheTopLevel(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]string{
		`"Resend": true`:                    "warning: Resend: is ignored at the top level of the file; move it into DicomWebOAuth",
		`"cachebackend": "gossip"`:          "warning: cachebackend: is ignored",
		`"Gossip": {"Peers": ["a"]}`:        "warning: Gossip: is ignored",
		`"Redis": {"OfAnotherPlugin": 1}`:   "0 warnings",
		`"LogLevel": "info", "HttpPort": 1`: "0 warnings",
	} {
		got := runCommand(t, "{"+setting+","+goodFile[1:], "check", "-")
		if got.code != exitOK || !strings.Contains(got.errOut, want) {
			t.Errorf("%s: code %d\n%s", setting, got.code, got.errOut)
		}
	}
}

func TestRun_ErrorsHideAPasswordInAMisplacedURL(t *testing.T) {
	t.Parallel()
	const url = "rediss://default:canary@127.0.0.1:1"
	for _, args := range [][]string{{url}, {"check", url}, {"init", "generic", "--name", url}} {
		if got := runCommand(t, "", args...); got.code == exitOK || strings.Contains(got.out+got.errOut, "canary") {
			t.Errorf("%q: %+v", args, got)
		}
	}
}
