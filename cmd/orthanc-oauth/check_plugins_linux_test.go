package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	lacksOAuth    = "no entry leads to the orthanc-oauth plugin"
	lacksDICOMweb = "no entry leads to Orthanc's DICOMweb plugin"
)

// newPluginFolders returns a folder whose subfolders hold plugins in the ways that sites have them.
func newPluginFolders(t *testing.T) string {
	t.Helper()
	folder := t.TempDir()
	for _, name := range []string{
		"both/" + oauthLibrary, "both/" + dicomWebLibrary, "web/" + dicomWebLibrary, "web/below/" + oauthLibrary,
		"versioned/" + oauthLibrary + ".1.6.0", "release/libOrthancDicomWebOAuth_1.6.0_linux_amd64.so", "linked/README", "broken/README",
	} {
		must(t, os.MkdirAll(filepath.Join(folder, filepath.Dir(name)), 0o700))
		writePrivateFile(t, filepath.Join(folder, name), "a library")
	}
	must(t, os.Symlink("../versioned/"+oauthLibrary+".1.6.0", filepath.Join(folder, "linked", oauthLibrary)))
	must(t, os.Symlink("gone", filepath.Join(folder, "broken", oauthLibrary)))
	return folder
}

func checkWithPlugins(t *testing.T, folder, plugins string) commandResult {
	t.Helper()
	writePrivateFile(t, filepath.Join(folder, "orthanc.json"), `{"Plugins": [`+plugins+`], `+strings.TrimPrefix(goodFile, "{"))
	return runCommand(t, "", "check", folder)
}

func TestCheck_WarnsIfOrthancWouldNotLoadAPlugin(t *testing.T) {
	t.Parallel()
	folder := newPluginFolders(t)
	for plugins, want := range map[string][]string{
		`"both"`:           nil,
		`"web", "linked"`:  nil,
		`"web", "release"`: nil,
		`"web", "versioned/` + oauthLibrary + `.1.6.0"`: nil,
		`"/run/orthanc/plugins", "both"`:                nil,
		`"/run/orthanc/plugins/", "linked"`:             nil,
		`"web"`:                                         {lacksOAuth},
		`"web", "versioned"`:                            {lacksOAuth},
		`"web", "broken"`:                               {lacksOAuth},
		`"/run/orthanc/plugins"`:                        {lacksOAuth},
		`"both/` + dicomWebLibrary + `"`:                {`add "` + filepath.Join(folder, "both", oauthLibrary) + `" to Plugins`},
		`"linked"`:                                      {lacksDICOMweb},
		``:                                              {lacksOAuth, lacksDICOMweb},
	} {
		got := checkWithPlugins(t, folder, plugins)
		wantTexts(t, got, exitOK, want...)
		if strings.Count(got.errOut, "warning: ") != len(want) {
			t.Errorf("[%s]: want %d warnings: %s", plugins, len(want), got.errOut)
		}
	}
}

func TestCheck_ExpectsNoPluginWithoutEvidence(t *testing.T) {
	t.Parallel()
	section := strings.TrimPrefix(goodFile, "{")
	for name, text := range map[string]string{
		"no Plugins":     goodFile,
		"idle":           `{"Plugins": []}`,
		"disabled":       `{"Plugins": [], "DicomWebOAuth": {"Enabled": false}}`,
		"sidecar":        `{"Plugins": [], ` + strings.Replace(section, `"Servers"`, `"UsersFile": "users", "Servers"`, 1),
		"unknown folder": `{"Plugins": ["plugins"], ` + section,
	} {
		if got := runCommand(t, text, "check", "-"); got.code != exitOK || strings.Contains(got.errOut, "Plugins") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestInitAndDoctorPre_NameTheMissingEntryOfPlugins(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	folder := filepath.Join(newPluginFolders(t), "both")
	e.writeFile("orthanc.json", `{"Plugins": ["`+filepath.Join(folder, dicomWebLibrary)+`"]}`)
	advice := `add "` + filepath.Join(folder, oauthLibrary) + `" to Plugins`
	wantTexts(t, e.runInit("", e.genericArgs("--dry-run")...), exitOK, advice)
	wantTexts(t, e.runInit(initSecret, e.genericArgs()...), exitOK, "warning: Plugins", "Before the restart", advice)
	wantTexts(t, e.runInit("", "--update", "--forward"), exitOK, advice, "service orthanc restart")
	wantTexts(t, runCommand(t, "", "doctor", "--pre", e.dir), exitOK, advice, "the configuration has 1 warning")
	if got := e.runInit(initSecret, e.genericArgs("--sidecar", "--update")...); got.code != exitOK || strings.Contains(got.out, lacksOAuth) {
		t.Errorf("for a sidecar: %+v", got)
	}
}
