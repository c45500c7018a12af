package chart

import (
	"crypto/x509"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

// TestConfigurations_AreAccepted runs orthanc-oauth check on each rendered configuration, with
// folders that stand in for the volumes.
func TestConfigurations_AreAccepted(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		mounts := writeMountedSecrets(t, o)
		for name, object := range o {
			config, ok := object.(*core.Secret)
			if !ok || !strings.Contains(name, "-configuration") {
				continue
			}
			folder := t.TempDir()
			for file, text := range config.Data { // Kustomize fills Data instead of StringData
				config.StringData = map[string]string{file: string(text)}
			}
			for file, text := range config.StringData {
				writeFile(t, folder, file, strings.ReplaceAll(text, "/run/", mounts+"/"))
			}
			args := []string{"check", folder}
			if config.StringData["sidecar.json"] != "" {
				args = []string{"check", "--sidecar", filepath.Join(folder, "sidecar.json")}
			}
			out, err := exec.CommandContext(t.Context(), programPath(t, "ORTHANC_OAUTH_BINARY"), args...).CombinedOutput()
			if err != nil || !strings.Contains(string(out), "0 warnings") {
				t.Errorf("%s: %v\n%s", name, err, out)
			}
		}
	})
}

// A hospital's HTTP proxy applies to all programs, so the sidecar must inherit it from Orthanc's
// settings.
func TestSidecar_UsesOrthancsHTTPProxy(t *testing.T) {
	o := decodeObjects(t, renderChart(t, "--values", "values/all.yaml"))
	if text := mustGet[*core.Secret](t, o, "Secret orthanc-sidecar-configuration").StringData["sidecar.json"]; !strings.Contains(text, `"HttpProxy": "proxy.example.com:3128"`) {
		t.Errorf("there is no proxy:\n%s", text)
	}
}

// The sidecar's stop timeout must fit into the grace period, which also includes the 5 seconds of
// preStop.
func TestSidecar_StopsBeforeTheClusterKillsIt(t *testing.T) {
	for set, want := range map[string]string{"podAnnotations.x=y": "85", "podSpec.terminationGracePeriodSeconds=600": "595", "podSpec.terminationGracePeriodSeconds=null": "25"} {
		o := decodeObjects(t, renderChart(t, "--values", "values/all.yaml", "--set", set))
		if text := mustGet[*core.Secret](t, o, "Secret orthanc-sidecar-configuration").StringData["sidecar.json"]; !strings.Contains(text, `"StopTimeoutSeconds": `+want) {
			t.Errorf("%s: want %s\n%s", set, want, text)
		}
	}
}

// writeMountedSecrets returns a folder that stands in for /run and contains every secret that the
// configurations name.
func writeMountedSecrets(t *testing.T, o renderedObjects) string {
	t.Helper()
	run := t.TempDir()
	secrets := map[string]string{
		"gossip.key": strings.Repeat("k", 43) + "=", "users": "client:$2a$10$" + strings.Repeat("a", 53), "admin.token": strings.Repeat("t", 43),
	}
	if made, ok := o["Secret orthanc-fleet"].(*core.Secret); ok {
		secrets = made.StringData
	}
	secrets["archive.secret"], secrets["redis.password"] = "value-of-a-client-secret", "value-of-a-password"
	for name, text := range secrets {
		writeFile(t, filepath.Join(run, "oauth"), name, text)
	}
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	certificate := server.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(run, "tls"), "tls.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]})))
	writeFile(t, filepath.Join(run, "tls"), "tls.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	return run
}

func writeFile(t *testing.T, folder, name, text string) {
	t.Helper()
	if err := os.MkdirAll(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
