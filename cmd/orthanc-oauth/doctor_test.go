package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/transfers"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/tokens/provider"
)

// readBundle returns the files of a support bundle by name, without the top-level folder.
func readBundle(t *testing.T, name string) map[string]string {
	t.Helper()
	raw, err := os.ReadFile(name)
	must(t, err)
	plain, err := gzip.NewReader(bytes.NewReader(raw))
	must(t, err)
	files := make(map[string]string)
	for archive := tar.NewReader(plain); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		must(t, err)
		content, err := io.ReadAll(archive)
		must(t, err)
		files[strings.TrimPrefix(header.Name, "orthanc-oauth/")] = string(content)
	}
}

func TestDoctor_ReportsOnASidecarAndWritesARedactedBundle(t *testing.T) {
	t.Setenv("LC_ALL", "en_US.UTF-8")
	p := startProcess(t, map[string]any{
		"CacheBackend": "redis", "RedisUrl": "redis://canary-name:canary-redis@127.0.0.1:1/0", "AllowInsecure": true,
	})
	must(t, p.get(t.Context()))
	token, bundle := filepath.Join(p.dir, "admin.token"), filepath.Join(t.TempDir(), "bundle.tar.gz")
	got := runCommand(t, "", "doctor", "--token-file", token, "--bundle", bundle, "http://"+p.admin)
	for _, want := range []string{"✓  token ", "✓  archive ", "✗  redis  cannot be used: unreachable", "do: is Redis running", "1 thing to fix."} {
		if got.code != exitFailed || !strings.Contains(got.out, want) {
			t.Errorf("code %d, want %q in\n%s%s", got.code, want, got.out, got.errOut)
		}
	}
	files := readBundle(t, bundle)
	for name, want := range map[string]string{
		"versions.json": `"go"`, "instance-1/doctor.txt": "WRONG  redis", "instance-1/doctor.json": `"groups"`,
		"instance-1/status.json": `"degraded"`, "instance-1/configuration.json": `"ClientSecretFile"`, "instance-1/metrics.txt": "orthanc_oauth_token_acquisitions_total",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %s: %s", name, want, files[name])
		}
	}
	if text := fmt.Sprint(files, got); strings.Contains(text, "canary") {
		t.Errorf("a canary in\n%s", text)
	}
	if again := runCommand(t, "", "doctor", "--token-file", token, "--bundle", bundle, "http://"+p.admin); !strings.Contains(again.errOut, "it already exists; name another file") {
		t.Errorf("%+v", again)
	}
}

// A remote server's error text could contain anything, and so could the response of another
// version's route.
func TestBundle_RedactsSecretsAndNames(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`proxyconnect http://canary:***@proxy:3128 failed`:       `proxyconnect http://[redacted]@proxy:3128 failed`,
		`{"Redis":{"Username":"canary"},"username":["canary"]}`:  "{\n  \"Redis\": {\n    \"Username\": \"[redacted]\"\n  },\n  \"username\": [\n    \"[redacted]\"\n  ]\n}\n",
		`{"request_id":"MUSTERMANN-ERIKA-1964"}`:                 "{\n  \"request_id\": \"[redacted]\"\n}\n",
		`token eyJhbGciOiJub25lIn0.eyJhIjoiY2FuYXJ5In0.c2ln end`: `token [redacted] end`,
		`Authorization: Bearer canary-canary.canary`:             `Authorization: Bearer [redacted]`,
		`https://archive.example.com/a@b`:                        `https://archive.example.com/a@b`,
		"token endpoint: status 400: canary\nnext":               "token endpoint: status 400\nnext",
	} {
		if got := string(redactBundleFile([]byte(text))); got != want {
			t.Errorf("%s\nbecame %s", text, got)
		}
	}
}

// writePlannedConfig writes an orthanc.json for a site that has not installed anything yet, and
// returns its path.
func writePlannedConfig(n *initEnv, more string) string {
	return n.writeFile("orthanc.json", fmt.Sprintf(`{"HttpProxy": "http://canary-name:canary-word@127.0.0.1:1", "DicomWeb": {"OAuth": {%s "Servers": {"pacs":
		{"Url": %q, "TokenEndpoint": %q, "ClientId": "orthanc", "HttpHeaders": {"X-Key": "canary-key"}, "ClientSecretFile": %q}}}}}`,
		more, n.archive, n.token, n.writeFile("secret", initSecret)))
}

func TestDoctor_ChecksAConfigurationBeforeInstallation(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	conf, bundle := writePlannedConfig(n, ""), filepath.Join(t.TempDir(), "bundle.tar.gz")
	got := runCommand(t, "", "doctor", "--pre", conf, "--json", "--bundle", bundle)
	var results []doctorResult
	if err := json.Unmarshal([]byte(got.out), &results); err != nil || got.code != exitOK || len(results) != 1 || !results[0].OK {
		t.Errorf("code %d, %v\n%s%s", got.code, err, got.out, got.errOut)
	}
	text := fmt.Sprint(got, readBundle(t, bundle))
	for _, secret := range append(n.idp.Tokens(), initSecret, "canary") {
		if strings.Contains(text, secret) {
			t.Errorf("%s in\n%s", secret, text)
		}
	}
	for more, want := range map[string]string{
		`"CacheBackends": "gossip",`: `unknown key "CacheBackends", did you mean "CacheBackend"?`,
		`"Enabled": false,`:          "the plugin would stay idle: DicomWeb.OAuth.Enabled is false",
	} {
		if got := runCommand(t, "", "doctor", "--pre", writePlannedConfig(n, more)); got.code != exitFailed || !strings.Contains(got.out, want) {
			t.Errorf("code %d, want %s in\n%s%s", got.code, want, got.out, got.errOut)
		}
	}
}

func TestDoctor_ReportsAnUnreachableInstance(t *testing.T) {
	t.Setenv("LC_ALL", "C")
	got := runCommand(t, "", "doctor", "http://127.0.0.1:1")
	if got.code != exitFailed || !strings.Contains(got.out, "WRONG") || strings.Contains(got.out, "✗") || !strings.Contains(got.out, "connection refused") {
		t.Errorf("%+v", got)
	}
	if got := runCommand(t, "", "doctor", "--pre", "x", "http://127.0.0.1:1"); got.code != exitFailed || !strings.Contains(got.errOut, "leave the URL out") {
		t.Errorf("%+v", got)
	}
}

func TestDoctor_LeavesNoPartialBundleOnAFullDisk(t *testing.T) {
	t.Parallel()
	testenv.RequireNamespace(t, "mount")
	n, disk := newInitEnv(t), t.TempDir()
	doctor := programCommand(t, "doctor", "--pre", writePlannedConfig(n, ""), "--bundle", filepath.Join(disk, "bundle.tar.gz"))
	const script = `disk=$1; shift; mount -t tmpfs -o size=4k full "$disk" && head -c 4096 /dev/zero >"$disk/other" && { "$@" >/dev/null; echo "code $?"; ls -A "$disk"; }`
	cmd := exec.CommandContext(t.Context(), "unshare", append([]string{"--mount", "sh", "-c", script, "sh", disk}, doctor.Args...)...) //nolint:gosec // runs this test binary
	cmd.Env, cmd.Dir, cmd.ExtraFiles = doctor.Env, doctor.Dir, doctor.ExtraFiles
	out, err := cmd.CombinedOutput()
	want := "error: write " + disk + "/bundle.tar.gz: no space left on device; nothing of it was kept\ncode 1\nother\n"
	if err != nil || string(out) != want {
		t.Errorf("%v\n%s\nwant\n%s", err, out, want)
	}
}

func TestStripProviderText_KeepsOnlyKnownCodes(t *testing.T) {
	t.Parallel()
	const name = "jane.doe@hospital.example"
	for _, e := range []*provider.Error{
		{Code: provider.CodeCredentials, Status: 400, OAuthError: "invalid_client", Words: provider.Words{Code: "invalid_client", Description: "AADSTS50034: " + name + " does not exist"}},
		{Code: provider.CodeCredentials, Status: 401, Words: provider.Words{Code: name, Description: "no (AUTH-001) for " + name, TraceID: name}},
		{Code: provider.CodeResponse, Status: 200, Words: provider.Words{Description: name + "\n" + name}, Err: errors.New("odd " + name)},
		{Code: provider.CodeScope, Status: 403, Err: &provider.Error{Code: provider.CodeScope, Status: 403, Words: provider.Words{Challenge: name}}},
	} {
		text := fmt.Sprintf("server x: %v; do something", e)
		got := stripProviderText(text)
		if strings.Contains(got, "doe") || !strings.HasPrefix(got, fmt.Sprintf("server x: token endpoint: status %d", e.Status)) || !strings.HasSuffix(got, fmt.Sprintf(" (%s); do something", e.Code)) {
			t.Errorf("%s\nbecomes\n%s", text, got)
		}
		if cut := stripProviderText(text[:60]); strings.Contains(cut, "doe") || strings.Contains(cut, "jane") {
			t.Errorf("%s becomes %s", text[:60], cut)
		}
	}
	const want = "token endpoint: status 400: invalid_client, AADSTS50034 (AUTH-001)"
	if got := stripProviderText("token endpoint: status 400: invalid_client: AADSTS50034: no " + name + " (AUTH-001)"); got != want || stripProviderText(got) != want {
		t.Errorf("%s, and then %s", got, stripProviderText(got))
	}
	if got := stripProviderText("token endpoint: status 200: (trace " + name + "): body is not a JSON object (TOK-005)"); got != "token endpoint: status 200: body is not a JSON object (TOK-005)" {
		t.Error(got)
	}
	for _, same := range []string{"token endpoint: dial tcp 192.0.2.1:443: connection refused (NET-002)", "token endpoint: status 503 (AUTH-003)", "any other text (of ours)"} {
		if got := stripProviderText(same); got != same {
			t.Errorf("%s becomes %s", same, got)
		}
	}
}

func TestBundle_OmitsTheArchivesErrorText(t *testing.T) {
	t.Parallel()
	listed := indentedJSON(admin.Failures{Failures: []transfers.Failure{{Cause: "the archive's storage is full", ArchiveText: "no room for Erika Mustermann"}}})
	if got := string(redactBundleFile(listed)); strings.Contains(got, "Mustermann") || !strings.Contains(got, "storage is full") {
		t.Error(got)
	}
}
