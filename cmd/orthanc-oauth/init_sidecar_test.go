package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/wizard"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/logtest"
)

func freeAddress(t *testing.T, host string) string {
	t.Helper()
	port, err := freeport.Take()
	must(t, err)
	return net.JoinHostPort(host, strconv.Itoa(port))
}

// initSidecar runs init --sidecar, which must succeed, and returns its output.
func (e *initEnv) initSidecar(more ...string) string {
	e.t.Helper()
	got := e.runInit(initSecret, e.genericArgs(append([]string{"--sidecar"}, more...)...)...)
	if got.code != exitOK || got.errOut != "" || strings.Contains(got.out, "warning") {
		e.t.Fatalf("code %d\n%s\n%s", got.code, got.out, got.errOut)
	}
	if token := e.readFile(wizard.AdminTokenFileName); strings.Contains(got.out, strings.TrimSpace(token)) {
		e.t.Errorf("init shows the admin token:\n%s", got.out)
	}
	return got.out
}

// initSidecarOnFreePorts sets up a sidecar that can run next to other tests.
func (e *initEnv) initSidecarOnFreePorts(more ...string) string {
	e.t.Helper()
	return e.initSidecar(append([]string{"--listen", freeAddress(e.t, "127.0.0.1"), "--admin-listen", freeAddress(e.t, "127.0.0.1")}, more...)...)
}

// startSidecar runs the sidecar that init has set up, from another working directory.
func (e *initEnv) startSidecar() {
	e.t.Helper()
	p := &sidecarProcess{t: e.t, logs: &logtest.Buffer{}, cmd: programCommand(e.t, "serve", e.outputPath())}
	p.cmd.Stderr = p.logs
	p.start()
	// The sidecar is degraded until it has read its list, and this command waits for that.
	wantTexts(e.t, runCommand(e.t, "", "unsent", "--sidecar="+e.outputPath()), exitOK)
}

// printedJSON returns the JSON document at the end of the output of init.
func printedJSON(t *testing.T, out string) []byte {
	t.Helper()
	start := strings.LastIndex(out, "\n{\n")
	if start < 0 {
		t.Fatalf("no entry in\n%s", out)
	}
	return []byte(out[start:])
}

func printedEntry(t *testing.T, out, server string) wizard.OrthancEntry {
	t.Helper()
	var printed struct {
		DicomWeb struct {
			Servers map[string]wizard.OrthancEntry
		}
	}
	must(t, json.Unmarshal(printedJSON(t, out), &printed))
	return printed.DicomWeb.Servers[server]
}

// queryThroughEntry searches for studies as Orthanc would with an entry.
func queryThroughEntry(t *testing.T, entry wizard.OrthancEntry) error {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, entry.URL+"studies", nil)
	must(t, err)
	req.SetBasicAuth(entry.Username, entry.Password)
	res, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode >= 300 {
		return errors.New(res.Status)
	}
	return nil
}

func TestInitSidecar_OnlyThePrintedLoginReachesTheArchive(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	out := e.initSidecarOnFreePorts()
	entry := printedEntry(t, out, "archive")
	if strings.Count(out, entry.Password) != 1 || strings.Contains(e.readFile("oauth.json")+e.readFile(wizard.UsersFileName), entry.Password) || entry.Timeout != 3600 {
		t.Errorf("want the password only in the entry, and a timeout of an hour:\n%s", out)
	}
	if got := runCommand(t, "", "check", "--sidecar", e.outputPath()); !strings.Contains(got.errOut, "ok, 1 server, 0 warnings") {
		t.Errorf("check: %s", got.errOut)
	}
	flag := "--sidecar=" + e.outputPath()
	if got := runCommand(t, "", "status", flag); got.code != exitFailed || !strings.Contains(got.out, "the sidecar is not running") {
		t.Errorf("before the start: %+v", got)
	}

	e.startSidecar()
	must(t, queryThroughEntry(t, entry))
	entry.Password = strings.TrimSpace(e.readFile(wizard.AdminTokenFileName))
	if err := queryThroughEntry(t, entry); err == nil || !strings.Contains(err.Error(), "401") {
		t.Errorf("with another password: %v", err)
	}
	if !strings.Contains(out, " doctor --sidecar="+terminal.ShellArg(e.outputPath(), "")+"\n") || strings.Contains(out, "chown") || strings.Contains(out, "runuser") {
		t.Errorf("next steps:\n%s", out)
	}
	for command, want := range map[string]string{"status": "healthy", "doctor": "archive", "ui": "/dicomweb-oauth/ui/", "live": ""} {
		if got := runCommand(t, "", command, flag); got.code != exitOK || !strings.Contains(got.out, want) {
			t.Errorf("%s: %+v", command, got)
		}
	}
}

func TestInitSidecar_ASecondArchiveKeepsTheLoginsAndNeedsNoRestart(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	first := printedEntry(t, e.initSidecarOnFreePorts(), "archive")
	logins := e.readFile(wizard.UsersFileName) + e.readFile(wizard.AdminTokenFileName)
	e.startSidecar()

	// Init recognizes a sidecar's file without the flag.
	got := runCommand(t, initSecret, append([]string{"init", "--output", e.outputPath()}, e.genericArgs("--name", "second archive")...)...)
	second := printedEntry(t, got.out, "second archive")
	if second.Password != first.Password || !strings.Contains(got.out, "needs no restart") || strings.Contains(got.out, " serve ") {
		t.Errorf("%+v", got)
	}
	if got := runCommand(t, "", "reload", "--sidecar="+e.outputPath()); got.code != exitOK {
		t.Errorf("%+v", got)
	}
	must(t, errors.Join(queryThroughEntry(t, first), queryThroughEntry(t, second)))

	for _, flag := range []string{"--update", "--force"} {
		out := e.runInit(initSecret, e.genericArgs("--sidecar", flag)...).out
		if printedEntry(t, out, "archive").Password != first.Password || e.readFile(wizard.UsersFileName)+e.readFile(wizard.AdminTokenFileName) != logins {
			t.Errorf("%s has changed the logins:\n%s", flag, out)
		}
	}
}

func TestInitSidecar_KeepsAHandWrittenFileWithRedisAndItsOwnUsers(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	e.writeFile("logins", user+":"+cheapHash)
	e.writeFile("operator.token", adminToken)
	e.writeFile("redis.password", "canary-redis-word")
	e.writeFile(wizard.PasswordFileName, "canary-stale-word")
	const settings = `{ // ours
  "Listen": "127.0.0.1:9043", "UsersFile": "logins", "AdminTokenFile": "operator.token",
  "CacheBackend": "redis", "Redis": {"PasswordFile": "redis.password"}`
	e.writeFile("oauth.json", settings+"\n}\n")
	got := e.runInit(initSecret, e.genericArgs("--sidecar")...)
	entry := printedEntry(t, got.out, "archive")
	if entry.URL != "http://127.0.0.1:9043/archive/" || entry.Password != "PASSWORD" || !strings.Contains(got.out, "does not know the passwords") || strings.Contains(got.out, "canary") {
		t.Errorf("%+v", got)
	}
	if !strings.HasPrefix(e.readFile("oauth.json"), settings) || machine.FileExists(filepath.Join(e.dir, wizard.UsersFileName)) || machine.FileExists(filepath.Join(e.dir, wizard.AdminTokenFileName)) {
		t.Errorf("init has replaced settings or created unused logins:\n%s", e.readFile("oauth.json"))
	}
}

func TestInitSidecar_PrintsThePasswordOnlyAsTextAfterASuccess(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	dry := e.runInit("", e.genericArgs("--sidecar", "--dry-run", "--listen", "sidecar.example.com", "--peers", "a.example.com")...)
	if files, _ := os.ReadDir(e.dir); dry.code != exitOK || len(files) > 0 || !strings.Contains(dry.out, "UsersFile") || !strings.Contains(dry.out, "ListenTLS") {
		t.Errorf("a dry run leaves %v: %+v", files, dry)
	}
	failed := e.runInit("a-wrong-secret-of-some-length", e.genericArgs("--sidecar")...)
	asJSON := e.runInit(initSecret, e.genericArgs("--sidecar", "--update", "--json")...)
	if password := strings.TrimSpace(e.readFile(wizard.PasswordFileName)); strings.Contains(fmt.Sprint(failed, asJSON), password) {
		t.Errorf("the password is in %+v\n%+v", failed, asJSON)
	}
	if failed.code != exitFailed || !strings.Contains(failed.out, " --sidecar --output ") {
		t.Errorf("the retry would set up the plugin: %+v", failed)
	}
	var report wizard.Report
	must(t, json.Unmarshal([]byte(asJSON.out), &report))
	if s := report.Sidecar; s.Entry.URL != "http://127.0.0.1:8043/archive/" || s.PasswordFile != filepath.Join(e.dir, wizard.PasswordFileName) {
		t.Errorf("%+v", s)
	}
}

func TestInitSidecar_ForAnotherMachineHasACertificate(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	out := e.initSidecar("--listen", "Sidecar.example.com", "--peers", "a.example.com,b.example.com")
	for _, want := range []string{`"https://sidecar.example.com:8043/archive/"`, "HttpsCACertificates", "TCP port 8043", "UDP port 7946", "gossip.key"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %s in\n%s", want, out)
		}
	}
	certificate := e.readFile(wizard.CertificateFileName)
	out = e.initSidecar("--name", "second", "--listen", "sidecar.example.com")
	if printedEntry(t, out, "second").URL != "https://sidecar.example.com:8043/second/" || e.readFile(wizard.CertificateFileName) != certificate || !strings.Contains(out, "restart") || strings.Contains(out, "stop it first") {
		t.Errorf("the second archive:\n%s", out)
	}

	moved := e.runInit(initSecret, e.genericArgs("--sidecar", "--name", "third", "--listen", "other.example.com")...)
	if moved.code != exitFailed || !strings.Contains(moved.errOut, "add --update") || e.readFile(wizard.CertificateFileName) != certificate {
		t.Errorf("another address without --update: %+v", moved)
	}
	if got := e.runInit(initSecret, e.genericArgs("--sidecar", "--name", "third", "--listen", "sidecar.example.com:9043")...); !strings.Contains(got.errOut, "leave out --listen; to change them, add --update") {
		t.Errorf("another port without --update: %+v", got)
	}
	out = e.initSidecar("--update", "--listen", "other.example.com:9043")
	renewed, err := configfile.ReadLeafCertificate(filepath.Join(e.dir, wizard.CertificateFileName))
	must(t, err)
	if renewed.VerifyHostname("other.example.com") != nil || renewed.IsCA || printedEntry(t, out, "archive").URL != "https://other.example.com:9043/archive/" || !strings.Contains(out, "stop it first") {
		t.Errorf("another address with --update: %v\n%s", renewed.DNSNames, out)
	}
}

func TestInitSidecar_UsesAGivenCertificate(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	certificate, key, err := setup.NewListenerCertificate("localhost")
	must(t, err)
	flags := []string{"--tls-cert-file", e.writeFile("own.crt", certificate), "--tls-key-file", e.writeFile("own.pem", key.Reveal())}
	wrongName := e.runInit(initSecret, e.genericArgs(append(flags, "--sidecar", "--listen", "sidecar.example.com")...)...)
	if wrongName.code != exitFailed || !strings.Contains(wrongName.errOut, "not sidecar.example.com") || machine.FileExists(e.outputPath()) {
		t.Errorf("%+v", wrongName)
	}
	if out := e.initSidecarOnFreePorts(flags...); !strings.HasPrefix(printedEntry(t, out, "archive").URL, "https://127.0.0.1:") || machine.FileExists(filepath.Join(e.dir, wizard.CertificateFileName)) {
		t.Error(out)
	}
	e.startSidecar()
	if got := runCommand(t, "", "status", "--sidecar="+e.outputPath()); got.code != exitOK || !strings.Contains(got.out, "https://") {
		t.Errorf("%+v", got)
	}
}

func TestInitSidecar_RejectsBadFlagsAndWritesNothing(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--sidecar=false --listen 127.0.0.1:9043":             "--listen applies only to a sidecar",
		"--sidecar --listen https://sidecar.example.com:8043": "give a host name or IP address and a port",
		"--sidecar --listen 127.0.0.1:0":                      "give a host name or IP address and a port",
		"--sidecar --listen 127.0.0.1:8044":                   "choose a different port",
		"--sidecar --admin-listen 0.0.0.0:8044":               "TLS is required",
		"--sidecar --tls-cert-file own.crt":                   "--tls-cert-file requires --tls-key-file",
	} {
		e := newInitEnv(t)
		got := e.runInit(initSecret, e.genericArgs(strings.Fields(flags)...)...)
		if files, _ := os.ReadDir(e.dir); got.code == exitOK || !strings.Contains(got.errOut, want) || len(files) > 0 {
			t.Errorf("%s leaves %v: %+v", flags, files, got)
		}
	}
}

func TestSidecarFlag_SaysWhyTheSidecarCannotBeFound(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	for want, args := range map[string][]string{
		`run "orthanc-oauth init --sidecar"`: {"--sidecar=" + e.outputPath()},
		"write --sidecar=FILE":               {"--sidecar", e.outputPath()},
		"URL and --token-file instead":       {"--sidecar=" + e.writeFile("plugin.json", goodFile)},
	} {
		if got := runCommand(t, "", append([]string{"status"}, args...)...); got.code != exitFailed || !strings.Contains(got.errOut, want) {
			t.Errorf("%v: %+v", args, got)
		}
	}
}
