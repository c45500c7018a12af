package main

import (
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/testkit/testenv"
)

// genericArgs returns the arguments of an init run that succeeds with initSecret.
func (e *initEnv) genericArgs(more ...string) []string {
	return append([]string{"generic", "--token-endpoint", e.token, "--client-id", "orthanc", "--url", e.archive}, more...)
}

func (e *initEnv) readFile(name string) string {
	e.t.Helper()
	content, err := os.ReadFile(filepath.Join(e.dir, name))
	must(e.t, err)
	return string(content)
}

// snapshot returns the mode and content of every file in the folder.
func (e *initEnv) snapshot() map[string]string {
	e.t.Helper()
	entries, err := os.ReadDir(e.dir)
	must(e.t, err)
	files := map[string]string{}
	for _, entry := range entries {
		info, err := entry.Info()
		must(e.t, err)
		files[entry.Name()] = info.Mode().String() + " " + e.readFile(entry.Name())
	}
	return files
}

// printedCommand returns the command in init's output that starts with prefix.
func printedCommand(t *testing.T, output, prefix string) string {
	t.Helper()
	line := regexp.MustCompile(`(?m)^    ` + regexp.QuoteMeta(prefix) + `.*`).FindString(output)
	if line == "" {
		t.Fatalf("no command %q in\n%s", prefix, output)
	}
	return strings.TrimSpace(line)
}

const handWrittenFile = `// The archives of the radiology department.
{
	"Name": "radiology", /* shown in Orthanc Explorer */
	"DicomWebOAuth": {
		"Servers": {
			"zeta": {
				"Url": "https://zeta.example.com/", "TokenEndpoint": "https://idp.example.com/token",
				"ClientId": "zeta", "ClientSecretFile": "zeta.secret"
			} // ticket 4711
		},
		"LogLevel": "warn"
	}
}
`

func TestInit_AddsAServerAndKeepsTheFile(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	n.writeFile("zeta.secret", "the-secret-of-another-archive")
	target := n.writeFile("oauth.json", handWrittenFile)
	if !machine.IsWindows { // a link needs a privilege there, and the mode would make the file read-only
		must(t, os.Remove(target))
		target = n.writeFile("target.conf", handWrittenFile)
		must(t, os.Chmod(target, 0o464))
		must(t, os.Symlink(target, n.outputPath()))
	}

	// The first attempt fails, and the printed command must not replace the file either.
	got := n.runInit("canary-a-secret-that-is-wrong", n.genericArgs("--name", "second")...)
	n.writeFile("second.secret", initSecret)
	if out, err := runPrintedCommand(t, n.dir, printedCommand(t, got.out, "orthanc-oauth init")); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	before, after, _ := strings.Cut(handWrittenFile, " // ticket 4711")
	text := n.readFile(filepath.Base(target))
	if !strings.HasPrefix(text, before+", // ticket 4711\n\t\t\t\"second\": {") || !strings.HasSuffix(text, after) {
		t.Errorf("the file is now\n%s", text)
	}
	wantAccess(t, n.outputPath(), 0o464)
	if check := runCommand(t, "", "check", n.outputPath()); !strings.Contains(check.errOut, "ok, 2 servers") {
		t.Errorf("check says %s", check.errOut)
	}
}

// Whatever makes init refuse, every file keeps its content and mode.
func TestInit_ChangesNothingIfItFails(t *testing.T) {
	t.Parallel()
	redis := strings.Replace(handWrittenFile, `"LogLevel": "warn"`, `"CacheBackend": "redis"`, 1)
	for name, tt := range map[string]struct {
		file string
		args []string
		want string
	}{
		"invalid value with --force":  {handWrittenFile, []string{"--force", "--scope", "a  b"}, "--scope"},
		"invalid value with --update": {handWrittenFile, []string{"--update", "--scope", "a  b"}, "--scope"},
		"name is taken":               {handWrittenFile, []string{"--name", "zeta"}, "choose a new name with --name"},
		"peers instead of Redis":      {redis, []string{"--update", "--peers", "a,b"}, "leave out --peers to keep it. To switch to gossip, remove CacheBackend"},
		"truncated file":              {handWrittenFile[:200], []string{"--update"}, "not a valid JSON object"},
		"placeholder":                 {handWrittenFile, []string{"--force", "--peers", "PEERS"}, "replace the placeholder PEERS"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newInitEnv(t)
			n.writeFile("oauth.json", tt.file)
			n.writeFile("zeta.secret", "the-secret-of-another-archive")
			if secret := n.writeFile("archive.secret", "the-secret-that-works"); !machine.IsWindows { // Windows replaces no read-only file
				must(t, os.Chmod(secret, 0o444))
			}
			before := n.snapshot()
			got := n.runInit(initSecret, n.genericArgs(tt.args...)...)
			if after := n.snapshot(); got.code != exitFailed || !strings.Contains(got.errOut, tt.want) || !maps.Equal(before, after) {
				t.Errorf("code %d\n%s\nfiles: %q", got.code, got.errOut, after)
			}
		})
	}
}

func TestInit_KeepsAReplacedSecretUntilTheNewOneWorks(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	n.wantSuccess(n.runInit(initSecret, n.genericArgs()...))
	got := n.runInit("canary-a-secret-that-is-wrong", n.genericArgs("--force")...)
	n.runInit("canary-another-wrong-secret", n.genericArgs("--force")...)
	const backup = "previous-1.archive.secret.bak"
	if !strings.Contains(got.out, backup) || n.readFile(backup) != initSecret+"\n" {
		t.Errorf("the working secret is lost:\n%s", got.out)
	}
	files := len(n.snapshot())
	if n.wantSuccess(n.runInit(initSecret, n.genericArgs("--force")...)); len(n.snapshot()) != files {
		t.Errorf("a successful run left a backup: %q", n.snapshot())
	}
}

func TestInit_ForceKeepsACopyOfOtherServers(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	n.writeFile("oauth.json", handWrittenFile)
	got := n.runInit(initSecret, n.genericArgs("--force")...)
	const backup = "previous-1.oauth.json.bak"
	if n.wantSuccess(got); !strings.Contains(got.out, backup) || n.readFile(backup) != handWrittenFile || strings.Contains(n.readFile("oauth.json"), "zeta") {
		t.Errorf("%s\nfiles: %q", got.out, n.snapshot())
	}
}

// The command that init prints after a failure writes the same configuration again, whatever
// characters the answers contain.
func TestInit_RetryCommandKeepsEveryAnswer(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	n.dir = filepath.Join(n.dir, "St. Mary's (new)")
	must(t, os.Mkdir(n.dir, 0o700))
	n.archive = n.startServer(http.NotFoundHandler()) + "/~pacs/a%20b/"
	audience := "a|b&$HOME"
	if machine.IsWindows {
		audience = "a|b&^c" // no quoting of $ works in both shells
	}
	got := n.runInit(initSecret, n.genericArgs("--peers", "orthanc-1.example.com, [::1]:7947", "--scope", "system/*.read dicom",
		"--audience", audience, "--name", "main_archive", "--client-secret-expires", "31.03.2028")...)
	before := n.snapshot()
	out, _ := runPrintedCommand(t, t.TempDir(), printedCommand(t, got.out, "orthanc-oauth init")) // the archive still fails
	if after := n.snapshot(); !strings.Contains(out, "Token: received") || !maps.Equal(before, after) {
		t.Errorf("%s\nbefore: %q\nafter: %q", out, before, after)
	}
}

func TestInit_RefusesASecondSectionInOrthancsFolder(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	other := n.writeFile("orthanc.json", `{"DicomWeb": {"OAuth": {"Servers": {}}}}`)
	got := n.runInit(initSecret, n.genericArgs("--force")...)
	if got.code != exitFailed || !strings.Contains(got.errOut, "--output "+other) || machine.FileExists(n.outputPath()) {
		t.Errorf("code %d\n%s", got.code, got.errOut)
	}
	if got = n.runInit(initSecret, n.genericArgs("--output", other)...); got.code != exitOK {
		t.Errorf("the advice fails: %s", got.errOut)
	}
}

func TestInit_WritesAnExpiryDateOnlyIfGiven(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	if got := n.runInit(initSecret, n.genericArgs()...); strings.Contains(n.readFile("oauth.json")+got.out, "ClientSecretExpires") {
		t.Errorf("without a date:\n%s", got.out)
	}
	got := n.runInit("", n.genericArgs("--update", "--client-secret-expires", "31.03.2028")...)
	if !strings.Contains(n.readFile("oauth.json"), `"ClientSecretExpires": "2028-03-31"`) || got.code != exitOK {
		t.Errorf("%s%s", got.out, got.errOut)
	}
}

func TestCommands_NeverPrintASecretGivenAsAName(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	const pasted = "canary8Q~pasted.secret"
	lines := [][]string{{"status", "--token-file", pasted, "http://127.0.0.1:1"}, {"status", "--user", "u", "--password-file", pasted, "http://127.0.0.1:1"}, {"keyring", "show", pasted}}
	for _, flag := range []string{"--client-secret-file", "--client-secret-env", "--private-key-file", "--private-key-password-file", "--assertion-file"} {
		lines = append(lines, append([]string{"init", "-o", n.outputPath()}, n.genericArgs(flag, pasted)...))
	}
	for _, args := range lines {
		if got := runCommand(t, "", args...); got.code != exitFailed || strings.Contains(got.out+got.errOut, "canary") || !strings.Contains(got.errOut, "could be a secret") {
			t.Errorf("%v: code %d\n%s%s", args, got.code, got.out, got.errOut)
		}
	}
}

func TestInit_NamesThePlaceholdersOfACommand(t *testing.T) {
	t.Parallel()
	got := runCommand(t, "", "init", "azure", "--dry-run", "--with", "managed-identity", "--url", "https://hospital-pacs.dicom.azurehealthcareapis.com/v2/")
	if !strings.Contains(got.errOut, "your own values for: GROUP, VM\n") || !strings.Contains(got.errOut, "your own values for: ASSIGNEE\n") {
		t.Error(got.errOut)
	}
}

func TestInit_WarnsAboutPastedInput(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	for flag, value := range map[string]string{
		"--client-id": "orthanc\u200b", "--url": n.archive + "studies", "--token-endpoint": n.token + "/auth", "--peers": "orthanc-2.example.com:8042",
	} {
		for _, mode := range []string{"--force", "--dry-run"} {
			if got := n.runInit(initSecret, n.genericArgs(flag, value, mode)...); !strings.Contains(got.out+got.errOut, "warning: DicomWebOAuth.") {
				t.Errorf("%s %q %s:\n%s%s", flag, value, mode, got.out, got.errOut)
			}
		}
	}
}

func TestInit_AdvisesAReloadForASecondArchive(t *testing.T) {
	t.Parallel()
	testenv.SkipOnWindows(t, "the plugin runs only on Linux")
	n := newInitEnv(t)
	n.writeFile("orthanc.json", "{}")
	n.runInit(initSecret, n.genericArgs("--peers", "b.example.com")...)
	if retry := n.runInit(initSecret, n.genericArgs("--update")...); !strings.Contains(retry.out, "service orthanc restart") {
		t.Errorf("a retry of the first archive:\n%s", retry.out)
	}
	out := n.runInit(initSecret, n.genericArgs("--name", "second")...).out
	for text, want := range map[string]bool{
		"&& orthanc-oauth reload\n": true, "orthanc-oauth doctor\n": true,
		"ssh b.example.com": true, "service orthanc restart": false, "nstall the packages": false, "pen port": false,
	} {
		if strings.Contains(out, text) != want {
			t.Errorf("want %q to be present: %v\n%s", text, want, out)
		}
	}
}
