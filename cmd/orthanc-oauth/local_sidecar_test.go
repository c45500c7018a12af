package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/app/setup"
)

func TestLocalSidecar_CommandsNameTheMistakeInItsFile(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]string{
		`"AdminTokenFile": "C:\ProgramData\admin.token"`: "a backslash does not begin a valid escape",
		`"AdminTokenFile": "C:\temp\new.token"`:          "single backslashes",
		`"AdminTokenFile" "admin.token"`:                 "malformed JSON at line 1",
	} {
		file := filepath.Join(t.TempDir(), "sidecar.json")
		writePrivateFile(t, file, `{"DicomWebOAuth": {"UsersFile": "users", `+settings+`}}`)
		for _, command := range []string{"status", "doctor", "reload"} {
			if got := runCommand(t, "", command, "--sidecar="+file); got.code != exitFailed || !strings.Contains(got.errOut, want) {
				t.Errorf("%s with %s: %+v", command, settings, got)
			}
		}
	}
}

func TestInit_SuggestsRemovingListenTLSForALocalOrthanc(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	certificate, key, err := setup.NewListenerCertificate("127.0.0.2")
	must(t, err)
	e.initSidecar("--listen", "127.0.0.2:8043", "--tls-cert-file", e.writeFile("c.pem", certificate), "--tls-key-file", e.writeFile("k.pem", key.Reveal()))
	got := e.runInit(initSecret, e.genericArgs("--sidecar", "--update", "--listen", "127.0.0.3:8043")...)
	if got.code != exitFailed || !strings.Contains(got.errOut, "remove ListenTLS from "+e.outputPath()) {
		t.Errorf("%+v", got)
	}
}

func TestInit_ReplacesAReadOnlyFileOrSaysWhyNot(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"archive.secret", "oauth.json"} {
		e := newInitEnv(t)
		e.initSidecar()
		must(t, os.Chmod(filepath.Join(e.dir, name), 0o400))
		before, _ := filepath.Glob(filepath.Join(e.dir, "*"))
		got := e.runInit(initSecret, e.genericArgs("--sidecar", "--force")...)
		if machine.IsWindows && (got.code != exitFailed || !strings.Contains(got.errOut, "read-only; to allow the change, run: attrib -R ")) || !machine.IsWindows && got.code != exitOK {
			t.Errorf("%s: %+v", name, got)
		}
		if after, _ := filepath.Glob(filepath.Join(e.dir, "*")); len(after) != len(before) {
			t.Errorf("%s: init has left %q", name, after)
		}
	}
}
