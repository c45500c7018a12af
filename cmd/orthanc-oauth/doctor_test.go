package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/testenv"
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
	for _, want := range []string{"✓  token ", "✓  archive ", "✗  redis  Redis cannot be used, so this instance requests its own tokens: unreachable", "fix: cannot connect to Redis", "1 problem to fix."} {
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
	if again := runCommand(t, "", "doctor", "--token-file", token, "--bundle", bundle, "http://"+p.admin); !strings.Contains(again.errOut, "the file already exists; choose another name") {
		t.Errorf("%+v", again)
	}
}

func TestDoctor_WarnsIfInstancesDoNotShareThroughRedis(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	server := redistest.Start(t)
	secret := n.writeFile("secret", initSecret)
	start := func(addr string, db int, prefix string) *sidecarProcess {
		return startProcess(t, map[string]any{
			"CacheBackend": "redis",
			"Redis":        map[string]any{"Host": "127.0.0.1", "Port": netip.MustParseAddrPort(addr).Port(), "DB": db, "Prefix": prefix, "DialTimeoutMs": 10_000, "ReadTimeoutMs": 10_000},
			"Servers":      map[string]any{"pacs": map[string]any{"Url": n.archive, "TokenEndpoint": n.token, "ClientId": "orthanc", "ClientSecretFile": secret}},
		})
	}
	first := start(server.Addr, 0, "a:")
	for name, c := range map[string]struct {
		second *sidecarProcess
		want   string
	}{
		"the same settings": {start(server.Addr, 0, "a:"), "No problems found."},
		"another server":    {start(redistest.Start(t).Addr, 0, "a:"), "do not share their tokens"},
		"another database":  {start(server.Addr, 1, "a:"), "do not share their tokens"},
		"another prefix":    {start(server.Addr, 0, "b:"), "do not share their tokens"},
	} {
		got := runCommand(t, "", "doctor", "--token-file", filepath.Join(first.dir, "admin.token"), "http://"+first.admin, "http://"+c.second.admin)
		if got.code != exitOK || strings.Count(got.out, c.want) != 1 {
			t.Errorf("%s: code %d, want %q once in\n%s%s", name, got.code, c.want, got.out, got.errOut)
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
	var results []report.DoctorResult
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
		`"Enabled": false,`:          "the plugin would do nothing with this configuration: DicomWeb.OAuth.Enabled is false",
	} {
		if got := runCommand(t, "", "doctor", "--pre", writePlannedConfig(n, more)); got.code != exitFailed || !strings.Contains(got.out, want) {
			t.Errorf("code %d, want %s in\n%s%s", got.code, want, got.out, got.errOut)
		}
	}
}

func TestDoctor_ReportsAnUnreachableInstance(t *testing.T) {
	t.Setenv("LC_ALL", "C")
	got := runCommand(t, "", "doctor", "http://127.0.0.1:1")
	if got.code != exitFailed || !strings.Contains(got.out, "WRONG") || strings.Contains(got.out, "✗") || !strings.Contains(strings.ToLower(got.out), "refused") {
		t.Errorf("%+v", got)
	}
	if got := runCommand(t, "", "doctor", "--pre", "x", "http://127.0.0.1:1"); got.code != exitFailed || !strings.Contains(got.errOut, "remove the URL") {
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
	want := "error: cannot write " + disk + "/bundle.tar.gz: no space left on device\ncode 1\nother\n"
	if err != nil || string(out) != want {
		t.Errorf("%v\n%s\nwant\n%s", err, out, want)
	}
}
