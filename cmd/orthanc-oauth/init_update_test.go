package main

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
)

type writtenSection struct {
	Resend       *bool
	CacheBackend string
	Gossip       struct{ Peers []string }
	Servers      map[string]map[string]any
}

func (e *initEnv) writtenSection() writtenSection {
	e.t.Helper()
	var file struct{ DicomWebOAuth writtenSection }
	must(e.t, json.Unmarshal([]byte(e.readFile("oauth.json")), &file))
	return file.DicomWebOAuth
}

func wantTexts(t *testing.T, got commandResult, code int, texts ...string) {
	t.Helper()
	output := strings.Join(strings.Fields(got.out+got.errOut), " ")
	if got.code != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(output, text) }) {
		t.Errorf("want code %d and %q, got %d: %s", code, texts, got.code, output)
	}
}

func TestInitUpdate_NamesTheSettingsThatItRemoves(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	e.wantSuccess(e.runInit(initSecret, e.genericArgs("--scope", "dicom.write", "--forward", "--resend")...))
	e.writeFile("oauth.json", strings.Replace(e.readFile("oauth.json"), `"Url"`, `"VerifySSL": false, "Url"`, 1))
	lost := []string{`Scope (it was "dicom.write"); if you still need it, run init again and add --scope`, "VerifySSL (it was false); if you still need it, add it to the file"}
	wantTexts(t, e.runInit("", e.genericArgs("--update", "--dry-run")...), exitOK, lost...)
	wantTexts(t, e.runInit("", e.genericArgs("--update")...), exitOK, lost...)
	section := e.writtenSection()
	if server := section.Servers["archive"]; server["Scope"] != nil || server["Forward"] != true || section.Resend == nil {
		t.Errorf("the file has %+v", section)
	}
	if got := e.runInit("", e.genericArgs("--update")...); strings.Contains(got.out, "removes") || strings.Contains(got.out, "--forward") {
		t.Errorf("without a change: %s", got.out)
	}
	forced := e.runInit("", e.genericArgs("--force")...)
	wantTexts(t, forced, exitOK, "removes the setting Forward", "removes the setting Resend")
	if runtime.GOOS != "windows" { // There, the only next step for the plugin is to copy the files to Linux.
		wantTexts(t, forced, exitOK, "--update --output "+e.outputPath()+" --forward")
	}
}

func TestInitUpdate_ChangesOnlyTheNamedSettings(t *testing.T) {
	t.Parallel()
	for _, provider := range [][]string{nil, {"azure"}} {
		e := newInitEnv(t)
		e.wantSuccess(e.runInit(initSecret, e.genericArgs("--scope", "dicom.write")...))
		want := maps.Clone(e.writtenSection().Servers["archive"])
		secret, requests := e.readFile("archive.secret"), e.idp.Counts().ByAnswer["granted"]
		update := func(flags ...string) commandResult {
			return e.runInit("another-secret\n", append(append(provider, "--update"), flags...)...)
		}
		before := e.snapshot()
		wantTexts(t, update("--forward", "--peers", "a.example.com", "--dry-run"), exitOK, "no file was written")
		wantTexts(t, update("--forward", "--name", "mistyped"), exitFailed, "choose one of these with --name: archive")
		wantTexts(t, update("--client-secret-expires", "soon"), exitFailed, "--client-secret-expires")
		wantTexts(t, update("--peers", "https://a b/"), exitFailed, "was not changed")
		if !maps.Equal(before, e.snapshot()) {
			t.Error("a file has changed")
		}

		wantTexts(t, update("--client-secret-expires", "2035-03-31"), exitOK, "secrets are unchanged", "orthanc-oauth doctor")
		wantTexts(t, update("--forward", "--resend"), exitOK, `Forward of "archive" is true, Resend is true`)
		wantTexts(t, update("--resend=false", "--peers", "a.example.com,b.example.com"), exitOK, "gossip.key", "ssh b.example.com", "restart")
		want["ClientSecretExpires"] = "2035-03-31"
		want["Forward"] = true
		section := e.writtenSection()
		if !reflect.DeepEqual(section.Servers["archive"], want) || *section.Resend || section.CacheBackend != "gossip" || len(section.Gossip.Peers) != 2 {
			t.Errorf("the file has %+v", section)
		}
		if e.readFile("archive.secret") != secret || e.idp.Counts().ByAnswer["granted"] != requests {
			t.Error("the secret was replaced or used")
		}
		wantTexts(t, runCommand(t, "", "check", e.outputPath()), exitOK, "ok, 1 server")

		// A new endpoint needs all values, so that the user decides about the secret.
		wantTexts(t, e.runInit("", "generic", "--update", "--resend", "--token-endpoint", e.token+"2"), exitFailed, "--url is missing")
	}
}

func TestInit_RejectsFlagsThatCannotWork(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	wantTexts(t, e.runInit("", "--update", "--resend"), exitFailed, "has no archive to update")
	wantTexts(t, e.runInit("", "--forward"), exitFailed, "add --update")
	wantTexts(t, e.runInit(initSecret, e.genericArgs("--sidecar", "--forward")...), exitFailed, "--forward needs the plugin")
	if files := e.snapshot(); len(files) > 0 {
		t.Errorf("init has written %d files", len(files))
	}
}

func TestInitAzure_WarnsAboutAURLWithoutTheAPIVersion(t *testing.T) {
	t.Parallel()
	for path, wantsWarning := range map[string]bool{"": true, "/": true, "/v2": false, "/v2/partitions/a/": false, "/v1.0-prerelease/": false} {
		got := newInitEnv(t).runInit("", "azure", "--dry-run", "--with", "managed-identity", "--url", "https://hospital-pacs.dicom.azurehealthcareapis.com"+path)
		if got.code != exitOK || strings.Contains(got.errOut, "no API version") != wantsWarning {
			t.Errorf("%q: %+v", path, got)
		}
	}
}

func TestInitUpdate_KeepsTheSecretFileOfAnotherClient(t *testing.T) {
	t.Parallel()
	const second, third = "canary-secret-of-the-second-client", "canary-third-secret-of-length"
	for name, change := range map[string][]string{
		"endpoint": {"--update", "--token-endpoint", newInitEnv(t).token},
		"client":   {"--update", "--client-id", "other"},
		"force":    {"--force", "--client-id", "other"},
	} {
		e := newInitEnv(t)
		e.private = append(e.private, second, third)
		e.wantSuccess(e.runInit(initSecret, e.genericArgs()...))
		wantFile := func(file, secret string) {
			t.Helper()
			named := e.writtenSection().Servers["archive"]["ClientSecretFile"]
			if named != filepath.Join(e.dir, file) || e.readFile(file) != secret+"\n" || e.readFile("archive.secret") != initSecret+"\n" {
				t.Errorf("%s: want the secret in %s, but the configuration names %s: %q", name, file, named, e.snapshot())
			}
		}
		if got := e.runInit(initSecret, e.genericArgs(change...)...); !strings.Contains(got.out, "save it in a new file") {
			t.Errorf("%s with the same secret: %+v", name, got)
		}
		wantFile("archive.secret", initSecret)
		e.wantSuccess(e.runInit("", e.genericArgs("--update")...))

		wantTexts(t, e.runInit(second, e.genericArgs(change...)...), exitFailed, "archive.secret is unchanged", "archive.2.secret")
		wantFile("archive.2.secret", second)
		e.runInit("", e.genericArgs(change...)...)
		wantFile("archive.2.secret", second)
		e.runInit(third, e.genericArgs(change...)...)
		wantFile("archive.2.secret", third)
		e.wantSuccess(e.runInit(initSecret, e.genericArgs("--update")...))
		wantFile("archive.3.secret", initSecret)
	}
}

func TestInitUpdate_SaysIfAnotherServerUsesTheSecretFile(t *testing.T) {
	t.Parallel()
	const next = "canary-second-secret-of-length"
	for client, want := range map[string]struct{ text, content string }{
		"orthanc": {`server "research" has the same client`, next},
		"other":   {`server "research" has used it`, initSecret},
	} {
		e := newInitEnv(t)
		e.idp.SetSecrets("orthanc", initSecret, next)
		e.wantSuccess(e.runInit(initSecret, e.genericArgs()...))
		e.runInit("", e.genericArgs("--name", "research", "--client-id", client, "--client-secret-file", filepath.Join(e.dir, "archive.secret"))...)
		wantTexts(t, e.runInit(next, e.genericArgs("--update")...), exitOK, want.text)
		if e.readFile("archive.secret") != want.content+"\n" {
			t.Errorf("%s: the shared file has the wrong secret", client)
		}
	}
}

func TestInit_NamesBindPortIfThePeersHaveOtherPorts(t *testing.T) {
	t.Parallel()
	kinds := []string{"--sidecar"}
	if runtime.GOOS != "windows" { // There, the only next step for the plugin is to copy the files to Linux.
		kinds = append(kinds, "--sidecar=false")
	}
	for _, kind := range kinds {
		for peers, wantsBindPort := range map[string]bool{"a.example.com,b.example.com:7946": false, "a.example.com:26521,b.example.com:26522": true} {
			e := newInitEnv(t)
			got := e.runInit(initSecret, e.genericArgs(kind, "--peers", peers)...)
			namesDefaultPort := strings.Contains(got.out, "open port 7946") || strings.Contains(got.out, "UDP port 7946")
			if got.code != exitOK || strings.Contains(got.out, "Gossip.BindPort") != wantsBindPort || namesDefaultPort == wantsBindPort {
				t.Errorf("%s --peers %s: %+v", kind, peers, got)
			}
		}
	}
}
