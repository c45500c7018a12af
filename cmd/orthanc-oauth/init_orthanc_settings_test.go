package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/idptest"
)

// usePrivateCA moves the provider and the archive to one HTTPS server whose certificate is valid for
// host, and saves its CA as ca.pem. It returns the server's real address.
func (e *initEnv) usePrivateCA(host string) string {
	e.t.Helper()
	ca, err := idptest.NewCA()
	must(e.t, err)
	secure, err := ca.Server(host)
	must(e.t, err)
	routes := http.NewServeMux()
	routes.Handle("/token", e.idp)
	routes.Handle("/", idptest.NewGate(idptest.GateConfig{State: e.idp.State, Handler: idptest.NewTarget(idptest.TargetConfig{})}))
	server, err := idptest.Listen(routes, idptest.ServerOptions{TLS: secure})
	must(e.t, err)
	e.t.Cleanup(server.Close)
	e.writeFile("ca.pem", string(ca.PEM()))
	base := strings.Replace(server.URL, "127.0.0.1", host, 1)
	e.token = base + "/token"
	e.archive = base + "/dicom-web/"
	return strings.TrimPrefix(server.URL, "https://")
}

// startTunnelProxy starts an HTTP proxy that connects every tunnel to one address, and returns its URL.
func startTunnelProxy(t *testing.T, to string) string {
	t.Helper()
	return startFakeServer(t, func(w http.ResponseWriter, _ *http.Request) {
		upstream, err := new(net.Dialer).DialContext(t.Context(), "tcp", to)
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		defer upstream.Close()
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
		go func() {
			defer client.Close()
			_, _ = io.Copy(client, upstream) // Either side may close first.
		}()
		_, _ = io.Copy(upstream, client)
	})
}

func TestInit_TestsWithOrthancsSettingsAndCopiesNone(t *testing.T) {
	t.Parallel()
	const brokenServer = `"DicomWebOAuth": {"Servers": {"old": {"Url": "${NOT_IN_THIS_SHELL}"}}}`
	for name, files := range map[string]map[string]string{
		"in orthanc.json":              {"orthanc.json": `{SETTINGS}`},
		"in another file":              {"orthanc.json": `{}`, "Network.JSON": `{SETTINGS}`},
		"next to a broken file":        {"orthanc.json": `{SETTINGS}`, "db.json": `{"MaximumStorageSize": ${NOT_IN_THIS_SHELL}}`},
		"with an existing output":      {"orthanc.json": `{SETTINGS}`, "oauth.json": `{"DicomWebOAuth": {"Servers": {}}}`},
		"with an error in the output":  {"orthanc.json": `{SETTINGS}`, "oauth.json": `{` + brokenServer + `}`},
		"in an output that has errors": {"oauth.json": `{SETTINGS, ` + brokenServer + `}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newInitEnv(t)
			proxy := startTunnelProxy(t, e.usePrivateCA("archive.invalid"))
			proxy = strings.Replace(proxy, "://", "://site:canary-of-the-proxy@", 1)
			for file, text := range files {
				e.writeFile(file, strings.Replace(text, "SETTINGS", fmt.Sprintf(`"HttpProxy": %q, "HttpsCACertificates": "ca.pem"`, proxy), 1))
			}
			got := runCommand(t, initSecret, append([]string{"init", "--sidecar=false", "--json", "--output", e.outputPath()}, e.genericArgs()...)...)
			if got.code != exitOK || strings.Contains(got.out+got.errOut, "canary") {
				t.Errorf("%+v", got)
			}
			if text := e.readFile("oauth.json"); strings.Contains(text, "ca.pem") != strings.Contains(files["oauth.json"], "SETTINGS") {
				t.Errorf("init wrote %s", text)
			}
		})
	}
}

func TestInit_IgnoresSettingsThatTheInstanceWouldNotUse(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		file  string
		flags []string
		code  int
	}{
		"the plugin uses them":    {"orthanc.json", nil, exitOK},
		"a sidecar":               {"orthanc.json", []string{"--sidecar"}, exitFailed},
		"not a folder of Orthanc": {"notes.json", nil, exitFailed},
		"a file that is replaced": {"oauth.json", []string{"--force"}, exitFailed},
	} {
		e := newInitEnv(t)
		e.usePrivateCA("127.0.0.1")
		e.writeFile(c.file, fmt.Sprintf(`{"HttpsCACertificates": %q}`, filepath.Join(e.dir, "ca.pem")))
		if got := e.runInit(initSecret, e.genericArgs(c.flags...)...); got.code != c.code || strings.Contains(got.errOut, "certificate") != (c.code == exitFailed) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestInit_WarnsAboutOrthancsSettings(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	e.writeFile("orthanc.json", `{"DicomWeb": {"Enable": false}}`)
	e.writeFile("broken.json", `{`)
	wantTexts(t, e.runInit(initSecret, e.genericArgs()...), exitOK, "DICOMweb plugin is disabled", "broken.json", "were not used")
}
