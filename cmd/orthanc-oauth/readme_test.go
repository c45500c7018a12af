package main

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/testkit/testenv"
)

func firstCodeBlock(t *testing.T, text, language string) string {
	t.Helper()
	found := regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(text)
	if found == nil {
		t.Fatalf("no block of %s", language)
	}
	return found[1]
}

// TestReadme_SidecarCommandsWork runs the sidecar commands of docs/install/sidecar.md, up to the
// start of the service. With the usual umask, the files that they create must be readable only by
// their owner, and check must report no warnings.
func TestReadme_SidecarCommandsWork(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "openssl")
	raw, err := os.ReadFile("../../docs/install/sidecar.md")
	must(t, err)
	_, section, _ := strings.Cut(string(raw), "\n## Set up a sidecar by hand\n")
	commands, _, found := strings.Cut(firstCodeBlock(t, section, "sh"), "systemctl enable ")
	if !found {
		t.Fatal("the page starts no sidecar")
	}
	examples, err := filepath.Abs("../../deploy/systemd")
	must(t, err)
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "client.secret"), []byte("a-secret-of-more-than-20-characters\n"), 0o600))
	commands = strings.NewReplacer("/etc/orthanc-oauth", dir, "/usr/share/doc/orthanc-oauth/examples", terminal.ShellArgs(examples)).Replace(commands)

	out, err := runShell(t, dir, "", commands)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if !strings.Contains(out, "sidecar.json: ok, 1 server, 0 warnings") {
		t.Errorf("check says\n%s", out)
	}
	for _, name := range []string{"admin.token", "orthanc.password", "users"} {
		info, err := os.Stat(filepath.Join(dir, name))
		must(t, err)
		if info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
	}
}

// pageBlock returns the first shell block that contains text. The page's path is relative to the
// root of the repository.
func pageBlock(t *testing.T, page, text string) string {
	t.Helper()
	content, err := os.ReadFile("../../" + page)
	must(t, err)
	for _, block := range shellBlock.FindAllStringSubmatch(string(content), -1) {
		if strings.Contains(block[1], text) {
			return strings.TrimSpace(block[1])
		}
	}
	t.Fatalf("%s has no block with %q", page, text)
	return ""
}

const debianPage = "docs/install/debian.md"

// After init, the guides for Debian and for a fleet must continue with the commands that init prints.
func TestReadme_HasTheCommandsThatInitPrints(t *testing.T) {
	t.Parallel()
	requirePOSIXShell(t)
	const fleetPage = "docs/install/fleet.md"
	n := newInitEnv(t)
	n.writeFile("orthanc.json", "{}")
	output := n.dir + "/dicomweb-oauth.json"
	args := append(strings.Fields(pageBlock(t, debianPage, "orthanc-oauth init"))[2:], n.genericArgs("--output", output)[1:]...)
	got := n.runInit(initSecret, args...)
	if restart := pageBlock(t, debianPage, "service orthanc restart"); !strings.Contains(got.out, restart+"\n") {
		t.Errorf("%s has %s\ninit prints\n%s%s", debianPage, restart, got.out, got.errOut)
	}

	args = append(strings.Fields(pageBlock(t, fleetPage, "orthanc-oauth init"))[2:], "--output", output)
	got = n.runInit("", args...)
	want := []string{pageBlock(t, fleetPage, "service orthanc restart") + "\n", "CacheBackend is gossip\n", "Let its job queue empty first"}
	for copyCommand := range strings.Lines(strings.ReplaceAll(pageBlock(t, fleetPage, "tar -"), "/etc/orthanc", n.dir)) {
		expanded, err := runShell(t, n.dir, "", "echo "+strings.Replace(copyCommand, "|", "'|'", 1))
		must(t, err)
		want = append(want, expanded)
	}
	for _, command := range want {
		if !strings.Contains(got.out, command) {
			t.Errorf("%s has %sinit prints\n%s%s", fleetPage, command, got.out, got.errOut)
		}
	}
}

func TestReadme_RestartsOrthancOnlyIfTheCheckPasses(t *testing.T) {
	t.Parallel()
	for config, wantRestart := range map[string]bool{goodFile: true, `{"DicomWebOAuth": 1}`: false} {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "orthanc.json"), []byte(config), 0o600))
		const asAtATerminal = `set +e; service() { echo restarted; }; `
		out, _ := runShell(t, dir, "", asAtATerminal+strings.ReplaceAll(pageBlock(t, debianPage, "service orthanc restart"), "/etc/orthanc", dir))
		if strings.Contains(out, "restarted") != wantRestart {
			t.Errorf("%s:\n%s", config, out)
		}
	}
}

// Orthanc responds with 500 to a request that sends no resources. The guide's example must
// therefore send no request if Orthanc has no study.
func TestReadme_SendExampleNeedsAStudy(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "curl")
	const id = "8a8cf898-ca27c490-d0c7058c-929d0581-2bbf104d"
	for studies, want := range map[string]string{"[]\n": "No study found", "[\n   \"" + id + "\"\n]\n": `{"Resources": ["` + id + `"]}`} {
		orthanc := startFakeServer(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				r.Body = io.NopCloser(strings.NewReader(studies))
			}
			_, _ = io.Copy(w, r.Body)
		})
		out, err := runShell(t, t.TempDir(), "", strings.ReplaceAll(pageBlock(t, "docs/install/plugin.md", "/stow"), apiclient.DefaultInstance, orthanc))
		if err != nil || !strings.HasPrefix(out, want) {
			t.Errorf("studies %q: %v\n%s", studies, err, out)
		}
	}
}

// TestReadme_InitLinesWork runs every documented init command line as a dry run. Each provider must
// have one in providers.md and one in its help.
func TestReadme_InitLinesWork(t *testing.T) {
	t.Parallel()
	seen := make(map[string]bool)
	_, key := signingKey(t)
	account, err := json.Marshal(map[string]string{"type": "service_account", "client_email": "a@b.example", "private_key": key})
	must(t, err)
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "google.key"), account, 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "entra.pem"), []byte(key), 0o600))
	try := func(where, line string) {
		args := strings.Fields(strings.NewReplacer("/etc/orthanc/", dir+"/", `C:\ProgramData\orthanc-oauth\`, dir+"/").Replace(line))
		seen[args[2]] = true
		if got := runCommand(t, "", append(args[1:], "--dry-run")...); got.code != exitOK {
			t.Errorf("%s: %s\n%s", where, line, got.errOut)
		}
	}
	page, err := os.ReadFile("../../docs/reference/providers.md")
	must(t, err)
	for _, line := range regexp.MustCompile(`(?m)^orthanc-oauth init .*$`).FindAllString(string(page), -1) {
		try("providers.md", line)
	}
	for _, p := range setup.Providers() {
		if !seen[p.Name] {
			t.Errorf("providers.md has no line for %s", p.Name)
		}
		try("help of "+p.Name, p.ExampleCommand())
	}
	_, help, _ := strings.Cut(newInitCommand().Example, "comes from a file\n")
	help, _, _ = strings.Cut(help, " < secret")
	try("help", strings.ReplaceAll(help, "\\\n", ""))
}
