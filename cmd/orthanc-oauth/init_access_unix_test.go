//go:build unix

package main

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/testkit/testenv"
)

// newOrthancFolderEnv returns an environment whose folder is like /etc/orthanc, and a folder that
// only root can open, like /root.
func newOrthancFolderEnv(t *testing.T) (n *initEnv, rootsHome string) {
	t.Helper()
	testenv.RequireRoot(t, "to act as Orthanc's user")
	if machine.OrthancUser() == nil {
		testenv.SkipOrFail(t, "Debian's package orthanc is not installed")
	}
	n, rootsHome = newInitEnv(t), t.TempDir()
	must(t, os.Chmod(filepath.Dir(n.dir), 0o755))
	must(t, os.Chmod(n.dir, 0o755))
	must(t, os.Chmod(rootsHome, 0o700))
	must(t, os.Chmod(n.writeFile("orthanc.json", "{}"), 0o644))
	if machine.TestFailsForOrthanc("-e", n.dir) {
		testenv.SkipOrFail(t, "Orthanc's user may not open the temporary folder")
	}
	return n, rootsHome
}

// wantReadableByOrthanc fails the test unless Orthanc's user can read the configuration and all of
// its files.
func (e *initEnv) wantReadableByOrthanc() {
	e.t.Helper()
	file, err := configfile.Read(e.outputPath())
	must(e.t, err)
	if out, err := runShell(e.t, e.dir, "", "/sbin/runuser -u orthanc -- cat "+terminal.ShellArgs(append(file.SharedFiles(), e.outputPath())...)+" > /dev/null"); err != nil {
		e.t.Errorf("%v\n%s", err, out)
	}
}

func TestInit_CopiesACAFileThatOrthancCannotRead(t *testing.T) {
	t.Parallel()
	n, rootsHome := newOrthancFolderEnv(t)
	provider := httptest.NewTLSServer(n.idp)
	defer provider.Close()
	n.token = provider.URL + "/token"
	caFile := filepath.Join(rootsHome, "ca.pem")
	must(t, os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw}), 0o644))

	got := n.runInit(initSecret, n.genericArgs("--ca-file", caFile, "--peers", "orthanc-2.example.com")...)
	n.wantSuccess(got)
	n.wantReadableByOrthanc()
	if tar := printedCommand(t, got.out, "tar"); !strings.Contains(tar, n.dir+"/archive.ca.pem") {
		t.Errorf("the other instance does not get the CA file: %s", tar)
	}
}

// Outside the folder of Debian's service, Orthanc may run as any user.
func TestInit_OnlyWarnsAboutAPrivateFolderForAnotherOrthanc(t *testing.T) {
	t.Parallel()
	n, rootsHome := newOrthancFolderEnv(t)
	file := filepath.Join(rootsHome, "secret")
	must(t, os.WriteFile(file, []byte(initSecret), 0o600))
	got := n.runInit("", n.genericArgs("--client-secret-file", file)...)
	if got.code != exitOK || !strings.Contains(got.out, "warning: the user orthanc cannot read "+file) {
		t.Errorf("%+v", got)
	}
}

func TestInit_SaysHowToLetOrthancReadAFile(t *testing.T) {
	t.Parallel()
	for _, secret := range []string{initSecret, "a wrong secret, which fails the test"} {
		n, _ := newOrthancFolderEnv(t)
		file := n.writeFile("roots.secret", secret)
		got := n.runInit("", n.genericArgs("--client-secret-file", file)...)
		if out, err := runShell(t, n.dir, "", printedCommand(t, got.out, "chown")); err != nil || !strings.Contains(got.out, "warning: the user orthanc cannot read "+file) {
			t.Errorf("%v\n%s\n%s", err, out, got.out)
		}
		n.wantReadableByOrthanc()
	}
}

func TestInit_AddingAServerKeepsTheOwner(t *testing.T) {
	t.Parallel()
	n, _ := newOrthancFolderEnv(t)
	n.wantSuccess(n.runInit(initSecret, n.genericArgs()...))
	group := machine.OrthancUser().Gid
	must(t, os.Chown(n.outputPath(), 0, int(group)))
	n.wantSuccess(n.runInit(initSecret, n.genericArgs("--name", "second")...))
	n.wantReadableByOrthanc()
	var stat syscall.Stat_t
	if err := syscall.Stat(n.outputPath(), &stat); err != nil || stat.Uid != 0 || stat.Gid != group {
		t.Errorf("owner %d:%d, %v", stat.Uid, stat.Gid, err)
	}
}
