package wizard

import (
	"os"
	"path/filepath"
	"testing"

	"orthanc-oauth/internal/app/setup"
)

func TestPrepareCACopy_KeepsTheCopyForAnotherArchive(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	for name, content := range map[string]string{
		"oauth.json":     `{"DicomWebOAuth": {"Servers": {"archive": {"Url": "https://old.example.com/", "VerifySSL": "archive.ca.pem"}}}}`,
		"archive.ca.pem": "the old CA",
		"new.pem":        "the new CA",
	} {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for url, want := range map[string]string{"https://old.example.com/": "archive.ca.pem", "https://new.example.com/": "archive.ca.2.pem"} {
		d := &configDraft{
			Server:  "archive",
			output:  filepath.Join(folder, "oauth.json"),
			method:  setup.AuthMethod{Settings: map[string]any{"Url": "{url}"}},
			answers: setup.Answers{"folder": folder, "url": url},
		}
		if err := d.prepareCACopy(filepath.Join(folder, "new.pem"), "Orthanc"); err != nil || d.answers["ca-file"] != filepath.Join(folder, want) {
			t.Errorf("%s: the copy is %s, want %s: %v", url, d.answers["ca-file"], want, err)
		}
	}
}
