//go:build unix

package wizard

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/testkit/testenv"
)

// The check runs before anything is written, so the test can name the real folder of the service.
func TestPrepareFileAccess_RefusesUnreachableCredentialsForDebiansService(t *testing.T) {
	t.Parallel()
	testenv.RequireRoot(t, "to act as Orthanc's user")
	if machine.OrthancUser() == nil {
		testenv.SkipOrFail(t, "Debian's package orthanc is not installed")
	}
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, flag := range []string{"assertion-file", "certificate-file", "client-secret-file"} {
		d := &configDraft{
			Server:  "archive",
			output:  OrthancFolder + "/dicomweb-oauth.json",
			method:  setup.AuthMethod{Questions: []setup.Question{{Name: flag, Kind: setup.File}}},
			answers: setup.Answers{"folder": OrthancFolder, flag: file},
		}
		target := OrthancFolder + "/archive." + flag
		advice := "install -o orthanc -m 600 " + file + " " + target + " and then run init with --" + flag + " " + target
		if err := d.prepareFileAccess(); err == nil || !strings.Contains(err.Error(), "add --force") || !strings.HasSuffix(err.Error(), advice) {
			t.Errorf("--%s: %v", flag, err)
		}
		d.Force = true
		if err := d.prepareFileAccess(); err != nil {
			t.Errorf("--%s with --force: %v", flag, err)
		}
	}
}
