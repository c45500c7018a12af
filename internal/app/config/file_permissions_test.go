package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// A world-readable configuration file causes a warning only if that very file contains a literal
// secret.
func TestParse_WarnsOfAConfigurationWithASecret(t *testing.T) {
	testenv.SkipOnWindows(t, "Windows has ACLs instead of file modes")
	t.Setenv("A_SECRET", "from-the-environment-0123456789")
	for keys, want := range map[string]bool{
		`"ClientSecret": "a-secret-of-more-than-20-characters"`:                       true,
		`"ClientSecret": "${A_SECRET}"`:                                               false,
		`"ClientSecret": "${A_SECRET:-a-default-of-20-characters}"`:                   true,
		`"ClientSecret": "${A_SECRET}", "HttpHeaders": {"Subscription-Key": "a-key"}`: true,
		`"ClientSecret": "${A_SECRET}", "TokenVerifySSL": true`:                       false,
	} {
		dir := t.TempDir()
		section := `{"DicomWebOAuth": {"Servers": {"pacs": {"Url": "https://d.example.com", "TokenEndpoint": "https://i.example.com/t", "ClientId": "c", ` + keys + `}}}}`
		for name, text := range map[string]string{"orthanc.json": `{"Name": "O"}`, "oauth.json": section} {
			must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
			must(t, os.Chmod(filepath.Join(dir, name), 0o644))
		}
		cfg, err := parseAt(dir, Options{Expand: true, SourcePaths: []string{dir}})
		must(t, err)
		warnings := fmt.Sprint(cfg.Warnings)
		if strings.Contains(warnings, `oauth.json" contains a secret`) != want || strings.Contains(warnings, "orthanc.json") {
			t.Errorf("%s: want a warning: %v, got %s", keys, want, warnings)
		}
	}
}

// The warning covers the configuration file, its folder, and the files that it names.
func TestParse_WarnsOfWorldWritableFiles(t *testing.T) {
	testenv.SkipOnWindows(t, "Windows has ACLs instead of file modes")
	ca, _ := writeKeyPair(t)
	file := writeFile(t, "orthanc.json", withServer(`"VerifySSL": "`+ca+`", `, ``))
	for _, path := range []string{ca, file, filepath.Dir(file)} {
		info, err := os.Stat(path)
		must(t, err)
		must(t, os.Chmod(path, info.Mode()|0o002))
		cfg, err := parseAt(file, Options{SourcePaths: []string{file}})
		must(t, err)
		var warnings []string
		for _, w := range cfg.Warnings {
			if w.Exposed && strings.Contains(w.Message, "; run: chmod o-w "+path) {
				warnings = append(warnings, w.Message)
			}
		}
		if len(warnings) != 1 {
			t.Errorf("%s: %q of %v", path, warnings, cfg.Warnings)
		}
		must(t, os.Chmod(path, info.Mode()))
	}
}

// A chmod of the folder or the device would lock the service out, or damage the machine.
func TestParse_AdvisesNoChmodForAPathThatIsNoFile(t *testing.T) {
	testenv.SkipOnWindows(t, "Windows has ACLs instead of file modes")
	configFolder, sharedFolder := t.TempDir(), t.TempDir()
	must(t, os.Chmod(configFolder, 0o755))
	must(t, os.Chmod(sharedFolder, 0o777|os.ModeSticky))
	for _, path := range []string{configFolder, sharedFolder, os.DevNull} {
		for _, text := range []string{withServer(``, `"EncryptionKeyFile": "`+path+`", `), withServer(`"VerifySSL": "`+path+`", `, ``)} {
			cfg, err := Parse([]byte(text), Options{SourcePaths: []string{configFolder}})
			if !strings.Contains(fmt.Sprint(err), "is not a regular file") || strings.Contains(fmt.Sprint(cfg.Warnings), "chmod") {
				t.Errorf("%s: the error is %v, and the warnings are %v", text, err, cfg.Warnings)
			}
		}
	}
}
