package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	oauthLibrary    = "libOrthancDicomWebOAuth.so"
	dicomWebLibrary = "libOrthancDicomWeb.so"
)

func TestCheck_PrintsTheConfigurationAtATerminalOnlyWithWide(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "orthanc.json")
	writePrivateFile(t, file, goodFile)
	piped := runAtWidth(t, 0, "check", file)
	if !strings.Contains(piped.out, `"Url"`) {
		t.Errorf("in a pipe: %+v", piped)
	}
	wantResult(t, runAtWidth(t, 80, "check", file), commandResult{exitOK, "", piped.errOut})
	wantResult(t, runAtWidth(t, 80, "check", file, "--wide"), piped)
}

func TestCheck_WarnsAboutLuaScripts(t *testing.T) {
	t.Parallel()
	recipe, err := os.ReadFile("../../deploy/lua/forward.lua")
	must(t, err)
	const script = "print('started')\r\n"
	section := strings.TrimPrefix(goodFile, "{")
	forwarding := strings.Replace(section, `"ClientId"`, `"Forward": true, "ClientId"`, 1)
	for name, c := range map[string]struct{ file, content, rest, want string }{
		"usable":                 {"site.lua", script, section, ""},
		"missing":                {"site.lua", "", section, "does not start without this script"},
		"missing, plugin idle":   {"site.lua", "", `"Name": "a"}`, "does not start without this script"},
		"byte order mark":        {"site.lua", "\ufeff" + script, section, "byte order mark"},
		"UTF-16":                 {"site.lua", "\xff\xfep\x00r\x00i\x00n\x00t\x00", section, "UTF-16"},
		"only the script":        {"forward.lua", string(recipe), section, ""},
		"only Forward":           {"site.lua", script, forwarding, ""},
		"both forward":           {"forward.lua", script, forwarding, "twice"},
		"a renamed copy forward": {"archive.lua", string(recipe), forwarding, "twice"},
	} {
		folder := t.TempDir()
		writePrivateFile(t, filepath.Join(folder, "orthanc.json"), `{"LuaScripts": ["`+c.file+`"], `+c.rest)
		if c.content != "" {
			writePrivateFile(t, filepath.Join(folder, c.file), c.content)
		}
		got := runCommand(t, "", "check", folder)
		output := strings.Join(strings.Fields(got.errOut), " ")
		if got.code != exitOK || strings.Contains(output, "warning: LuaScripts") != (c.want != "") || !strings.Contains(output, c.want) {
			t.Errorf("%s: want %q, got %d: %s", name, c.want, got.code, output)
		}
	}
}

func TestCheck_WarnsAboutAPluginThatDoesNotExist(t *testing.T) {
	t.Parallel()
	for path, effect := range map[string]string{
		"site.so": "", ".": "", "missing.so": "will not start", "missing/": "loads no plugin from it", "missing.so.1": "loads no plugin from it",
	} {
		folder := t.TempDir()
		writePrivateFile(t, filepath.Join(folder, "site.so"), "a library")
		writePrivateFile(t, filepath.Join(folder, oauthLibrary), "a library")
		writePrivateFile(t, filepath.Join(folder, dicomWebLibrary), "a library")
		writePrivateFile(t, filepath.Join(folder, "orthanc.json"), `{"Plugins": [".", "`+path+`"], `+strings.TrimPrefix(goodFile, "{"))
		got := runCommand(t, "", "check", folder)
		if got.code != exitOK || strings.Contains(got.errOut, "warning: Plugins") != (effect != "") || !strings.Contains(got.errOut, effect) {
			t.Errorf("%s: code %d: %s", path, got.code, got.errOut)
		}
	}
}

func TestCheck_CountsAMisspelledSectionAsAWarning(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "orthanc.json")
	writePrivateFile(t, file, `{"Plugins": [], "DicomWebOAut": {"Servers": {}}}`)
	got := runAtWidth(t, 80, "check", file)
	wantTexts(t, got, exitOK, "warning: no section", "did you mean", file+": the plugin stays idle, 1 warning")
	wantTexts(t, runAtWidth(t, 0, "check", file), exitOK, "warning: no section", file+": ok, the plugin stays idle")
	wantTexts(t, runCommand(t, "", "check", "--json", file), exitOK, `"text": "no section`)
}

func TestDoctorPre_EndsWithTheWarnings(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	e.wantSuccess(e.runInit(initSecret, e.genericArgs()...))
	wantTexts(t, runCommand(t, "", "doctor", "--pre", e.dir), exitOK, "No problems found.")
	e.writeFile(oauthLibrary, "a library")
	e.writeFile(dicomWebLibrary, "a library")
	e.writeFile("orthanc.json", `{"LuaScripts": ["missing.lua"], "Plugins": [".", "missing.so"]}`)
	for _, width := range []int{0, 100} {
		got := runAtWidth(t, width, "doctor", "--pre", e.dir)
		wantTexts(t, got, exitOK, "without this script", "does not exist", "the configuration has 2 warnings")
		if strings.Contains(got.out, "No problems") {
			t.Errorf("at the width %d: %s", width, got.out)
		}
	}
}
