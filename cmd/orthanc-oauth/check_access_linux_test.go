package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// Root turns on gossip and forgets to give the secret to Orthanc's user.
func TestCheck_TestsFilesAsOrthancsUser(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "unshare")
	e, _ := newOrthancFolderEnv(t)
	e.wantSuccess(e.runInit(initSecret, e.genericArgs("--peers", "orthanc-2.example.com")...))
	key := filepath.Join(e.dir, "gossip.key")
	must(t, os.Chown(key, 0, 0))
	// The service is installed in a mount namespace, so that only this command sees it.
	runWithService := func(user, command string) (string, error) {
		e.writeFile("unit", fmt.Sprintf("[Service]\nUser=%s\nExecStart=/usr/sbin/Orthanc %s\n", user, e.dir))
		e.writeFile("steps", "mount -t tmpfs tmpfs /run\nmkdir -p /run/systemd/system\ncp unit /run/systemd/system/orthanc.service\northanc-oauth "+command+" "+e.dir)
		out, err := runShell(t, e.dir, "", "unshare --mount --propagation private sh -e steps")
		return strings.Join(strings.Fields(out), " "), err
	}
	complaint := fmt.Sprintf("the user orthanc cannot read %q", key)
	for _, command := range []string{"check", "check --json", "doctor --pre"} {
		if out, err := runWithService("orthanc", command); err == nil || !strings.Contains(out, "run: chown orthanc: "+key) {
			t.Errorf("%s: %v: %s", command, err, out)
		}
	}
	if out, err := runWithService("root", "check"); err != nil || !strings.Contains(out, "warning: "+complaint) {
		t.Errorf("with a service that runs as root: %v: %s", err, out)
	}
	_, err := runShell(t, e.dir, "", "chown orthanc: "+key)
	must(t, err)
	if out, err := runWithService("orthanc", "check"); err != nil || strings.Contains(out, "cannot read") {
		t.Errorf("after the fix: %v: %s", err, out)
	}
	must(t, os.Chmod(filepath.Join(e.dir, "orthanc.json"), 0o600))
	if out, err := runWithService("orthanc", "check"); err == nil || !strings.Contains(out, "orthanc.json") {
		t.Errorf("with an unreadable configuration file: %v: %s", err, out)
	}
	e.writeFile("oauth.json", strings.Replace(e.readFile("oauth.json"), `"Servers"`, `"UsersFile": "users", "Servers"`, 1))
	if out, err := runWithService("orthanc", "check"); err == nil || !strings.Contains(out, "the user orthanc cannot read") {
		t.Errorf("with a sidecar's setting in the service's configuration: %v: %s", err, out)
	}
}

func TestCheck_DoesNotGiveASidecarsFilesToOrthanc(t *testing.T) {
	t.Parallel()
	e, _ := newOrthancFolderEnv(t)
	must(t, os.Remove(filepath.Join(e.dir, "orthanc.json")))
	e.initSidecarOnFreePorts()
	for _, args := range [][]string{{"check", e.outputPath()}, {"doctor", "--pre", e.outputPath()}} {
		if got := runCommand(t, "", args...); got.code != exitOK || strings.Contains(got.out+got.errOut, "chown") {
			t.Errorf("%s: %+v", args[0], got)
		}
	}

	original, err := os.ReadFile(e.outputPath())
	must(t, err)
	plugin := e.writeFile("libOrthancDicomWebOAuth.so", "")
	for name, c := range map[string]struct {
		from, to     string
		isForOrthanc bool
	}{
		"a key in lower case":          {`"UsersFile"`, `"usersfile"`, false},
		"a file that loads the plugin": {`"DicomWebOAuth"`, `"Plugins": ["` + plugin + `"], "DicomWebOAuth"`, true},
	} {
		must(t, os.WriteFile(e.outputPath(), []byte(strings.Replace(string(original), c.from, c.to, 1)), 0o600))
		if got := runCommand(t, "", "check", e.outputPath()); strings.Contains(got.errOut, "chown") != c.isForOrthanc {
			t.Errorf("%s: %s", name, got.errOut)
		}
	}
}

func TestKeyCommands_DoNotGiveASidecarsKeyToOrthanc(t *testing.T) {
	t.Parallel()
	if advice := keygenAdvice("/etc/orthanc-oauth/gossip.key"); strings.Contains(advice, "chown") {
		t.Errorf("in the default folder: %s", advice)
	}
	dir := t.TempDir()
	writePrivateFile(t, filepath.Join(dir, "sidecar.json"), "{}")
	ring := filepath.Join(dir, "gossip.key")
	for _, args := range [][]string{{"keygen", "--output", ring}, {"keyring", "add", ring, keyFile(t)}} {
		if got := runCommand(t, "", args...); got.code != exitOK || strings.Contains(got.errOut, "chown") {
			t.Errorf("%s: %+v", args[0], got)
		}
		must(t, os.Chmod(ring, 0o644)) // The command keyring gives advice only if it restricts the mode.
	}
}
