package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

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

// TestReadme_SidecarCommandsWork runs the sidecar commands of docs/install.md, up to the start of
// the service. With the usual umask, the files that they create must be readable only by their
// owner, and check must report no warnings.
func TestReadme_SidecarCommandsWork(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "openssl")
	raw, err := os.ReadFile("../../docs/install.md")
	must(t, err)
	_, section, _ := strings.Cut(string(raw), "\n## Sidecar\n")
	commands, _, found := strings.Cut(firstCodeBlock(t, section, "sh"), "systemctl enable ")
	if !found {
		t.Fatal("the page starts no sidecar")
	}
	examples, err := filepath.Abs("../../deploy/systemd")
	must(t, err)
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "client.secret"), []byte("a-secret-of-more-than-20-characters\n"), 0o600))
	commands = strings.NewReplacer("/etc/orthanc-oauth", dir, "/usr/share/doc/orthanc-oauth/examples", examples).Replace(commands)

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

// The README's example configuration is exactly the output of its init command with the README's
// addresses.
func TestReadme_ShowsWhatInitWrites(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../README.md")
	must(t, err)
	line := regexp.MustCompile(`orthanc-oauth (init .*)`).FindStringSubmatch(string(page))
	got := runCommand(t, "", append(strings.Fields(line[1]), "--dry-run", "--client-id", "radiology",
		"--url", "https://dicom.example.com/dicom-web/", "--realm-url", "https://login.example.com/realms/hospital")...)
	var written, documented any
	must(t, json.Unmarshal([]byte(got.out), &written))
	must(t, json.Unmarshal([]byte(firstCodeBlock(t, string(page), "json")), &documented))
	if !reflect.DeepEqual(written, documented) {
		t.Errorf("init writes\n%s\nthe README shows\n%v", got.out, documented)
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
		args := strings.Fields(strings.ReplaceAll(line, "/etc/orthanc/", dir+"/"))
		seen[args[2]] = true
		if got := runCommand(t, "", append(args[1:], "--dry-run")...); got.code != exitOK {
			t.Errorf("%s: %s\n%s", where, line, got.errOut)
		}
	}
	page, err := os.ReadFile("../../docs/providers.md")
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
