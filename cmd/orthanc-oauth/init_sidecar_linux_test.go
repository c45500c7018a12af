package main

import (
	"encoding/json"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/wizard"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestInitSidecar_OrthancSendsAStudyWithThePrintedEntry(t *testing.T) {
	t.Parallel()
	sendStudyWithPrintedEntry(t, "127.0.0.1")
}

// An address other than loopback makes init generate a certificate, which Orthanc must accept.
func TestInitSidecar_OrthancOnAnotherMachineSendsAStudyWithThePrintedEntry(t *testing.T) {
	t.Parallel()
	if testenv.InNetworkNamespace(t) {
		sendStudyWithPrintedEntry(t, "198.18.0.1")
	}
}

func sendStudyWithPrintedEntry(t *testing.T, host string) {
	t.Helper()
	tools := fleettest.RequireOrthanc(t)
	studies, err := proctest.ReadStudies(tools.Dicom)
	must(t, err)
	e, target := newInitEnv(t), idptest.NewTarget(idptest.TargetConfig{})
	e.archive = e.startServer(idptest.NewGate(idptest.GateConfig{State: e.idp.State, Handler: target})) + "/dicom-web/"
	out := e.initSidecar("--listen", freeAddress(t, host), "--admin-listen", freeAddress(t, "127.0.0.1"))
	e.startSidecar()

	var settings map[string]any
	must(t, json.Unmarshal(printedJSON(t, out), &settings))
	if certificate := filepath.Join(e.dir, wizard.CertificateFileName); machine.FileExists(certificate) {
		settings["HttpsCACertificates"] = certificate
	}
	fleet := fleettest.New(t)
	orthanc, err := fleet.StartOrthanc(t.Context(), proctest.OrthancConfig{
		Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb}, Settings: settings, Env: []string{"no_proxy=*"},
	})
	must(t, err)
	study := studies[len(studies)-1]
	must(t, orthanc.Stow(t.Context(), "archive", study))
	if arrived, err := orthanc.Retrieve(t.Context(), "archive", study); err != nil || arrived != len(study.Instances) {
		t.Errorf("the archive has %d of %d instances: %v", arrived, len(study.Instances), err)
	}
	if got := runCommand(t, "", "servers", "--sidecar="+e.outputPath()); got.code != exitOK {
		t.Errorf("%+v", got)
	}
}

func TestInitSidecar_ItsFolderIsPrivateAndCanBeMoved(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	e.dir = filepath.Join(e.dir, "new")
	e.initSidecar("--listen", "sidecar.example.com", "--peers", "a.example.com")
	for _, name := range []string{".", wizard.UsersFileName, wizard.PasswordFileName, wizard.AdminTokenFileName, wizard.TLSKeyFileName, "archive.secret", "gossip.key"} {
		if info, err := os.Stat(filepath.Join(e.dir, name)); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	moved := e.dir + "-as-in-a-container"
	must(t, os.Rename(e.dir, moved))
	if got := runCommand(t, "", "check", "--sidecar", filepath.Join(moved, "oauth.json")); got.code != exitOK {
		t.Error(got.errOut)
	}
}

// The service sees only the files that the unit and its drop-in load. This test follows the printed
// steps with an empty /etc, copies those files as systemd does, and checks the configuration there.
func TestInitSidecar_TheSystemdServiceGetsEveryFile(t *testing.T) {
	t.Parallel()
	testenv.RequireNamespace(t, "mount")
	e := newInitEnv(t)
	provider := httptest.NewTLSServer(e.idp)
	defer provider.Close()
	e.token = provider.URL + "/token"
	e.writeFile("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw})))
	e.writeFile("secret", initSecret)
	unit, err := filepath.Abs("../../deploy/systemd/orthanc-oauth.service")
	must(t, err)
	e.writeFile("steps", `mount -t tmpfs tmpfs /etc
mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/system /run/credentials /etc/systemd/system && cp `+terminal.ShellArgs(unit)+` /etc/systemd/system
systemctl() { :; }
init="orthanc-oauth init `+strings.Join(e.genericArgs("--sidecar", "--ca-file", "ca.pem"), " ")+`"
$init --client-secret-file secret || echo refused
$init < secret
$init --name 'second archive' --update --listen sidecar.example.com < secret > output
eval "$(grep LoadCredential output)"
cat /etc/systemd/system/orthanc-oauth.service /etc/systemd/system/orthanc-oauth.service.d/*.conf |
	sed -n 's/^LoadCredential=//p' | while IFS=: read -r name file; do [ ! -e "$file" ] || cp -p "$file" "/run/credentials/$name"; done
orthanc-oauth check --sidecar > /dev/null
rm -r /etc/orthanc-oauth ca.pem
cd /run/credentials && orthanc-oauth check --sidecar sidecar.json > /dev/null`)
	out, err := runShell(t, e.dir, "", "unshare --mount --propagation private sh -e steps")
	for _, want := range []string{
		"the systemd service cannot read " + e.dir + "/secret", "refused", "systemctl enable --now orthanc-oauth.socket orthanc-oauth", "orthanc-oauth doctor --sidecar\n",
		"/etc/orthanc-oauth/sidecar.json: ok, 2 servers, 0 warnings", "\nsidecar.json: ok, 2 servers, 0 warnings",
	} {
		if err != nil || !strings.Contains(out, want) {
			t.Fatalf("%v: no %q in\n%s", err, want, out)
		}
	}
}
