package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/testkit/redistest"
)

// newConfiguredEnv returns an environment with a file that has the given settings, and whose files
// have relative names that init would not choose.
func newConfiguredEnv(t *testing.T, settings string) *initEnv {
	t.Helper()
	e := newInitEnv(t)
	e.writeFile("hospital.secret", initSecret)
	authority, err := os.ReadFile(redistest.NewAuthority(t).CA)
	must(t, err)
	e.writeFile("ca.pem", string(authority))
	e.writeFile("oauth.json", `{"DicomWebOAuth": {"Servers": {"archive": {"Url": "`+e.archive+`", "TokenEndpoint": "`+e.token+`",
		"ClientId": "orthanc", "ClientSecretFile": "hospital.secret", `+settings+`}}}}`)
	return e
}

func (e *initEnv) updateAtTerminal(args []string, turns ...dialogTurn) (screen string) {
	e.t.Helper()
	args = append(append([]string{"init"}, args...), "--update", "--sidecar=false", "--output", e.outputPath())
	out, screen, err := runAtTerminal(e.t, programCommand(e.t, args...), turns...)
	if err != nil || strings.Contains(out+screen, initSecret) {
		e.t.Fatalf("%v\n%s\n%s", err, out, screen)
	}
	return screen
}

func TestInitUpdate_PressingEnterKeepsEverything(t *testing.T) {
	t.Parallel()
	e := newConfiguredEnv(t, `"VerifySSL": "ca.pem", "Scope": "dicom.write", "ClientSecretExpires": "2099-03-31"`)
	before := e.readFile("oauth.json")
	var turns []dialogTurn
	for _, prompt := range []string{"[secret]", "[" + e.archive + "]", "ca.pem]", "URL of the realm", "[orthanc]", "[dicom.write]", "hospital.secret", "[2099-03-31]", "Press Enter to test"} {
		turns = append(turns, dialogTurn{prompt, "\n"})
	}
	e.updateAtTerminal([]string{"keycloak"}, turns...)
	if after := e.readFile("oauth.json"); after != before || len(e.idp.Requests()) != 1 {
		t.Errorf("%d token requests; the file changed from\n%s\nto\n%s", len(e.idp.Requests()), before, after)
	}
}

func TestInitUpdate_AsksBeforeItRemovesASetting(t *testing.T) {
	t.Parallel()
	for answer, want := range map[string]any{"\n": false, "no\n": nil} {
		e := newConfiguredEnv(t, `"VerifySSL": false, "Scope": "dicom.write", "Audience": "pacs"`)
		e.updateAtTerminal(
			e.genericArgs("--audience="), dialogTurn{"[dicom.write]", "-\n"}, dialogTurn{"hospital.secret", "\n"},
			dialogTurn{"Keep the setting VerifySSL (it is false)?", "maybe\n"}, dialogTurn{"type yes or no", answer},
		)
		if server := e.writtenSection().Servers["archive"]; server["VerifySSL"] != want || server["Scope"] != nil || server["Audience"] != nil {
			t.Errorf("%q: the file has %v", answer, server)
		}
	}
}

func TestInitUpdate_AsksNothingIfTheFlagsHaveAllValues(t *testing.T) {
	t.Parallel()
	e := newConfiguredEnv(t, `"Scope": "dicom.write"`)
	e.updateAtTerminal(e.genericArgs("--client-secret-file", e.writeFile("other.secret", initSecret)))
	if server := e.writtenSection().Servers["archive"]; server["Scope"] != nil {
		t.Errorf("the file has %v", server)
	}
}

func TestInitUpdate_DoesNotOfferTheSecretForAnotherEndpoint(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	e.wantSuccess(e.runInit(initSecret, e.genericArgs()...))
	var requests atomic.Int32
	other := e.startServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	const newSecret = "canary-the-secret-of-the-other-provider"
	screen := e.updateAtTerminal(
		[]string{"generic", "--with", "secret", "--url", e.archive}, dialogTurn{"[" + e.token + "]", other + "\n"}, dialogTurn{"[orthanc]", "\n"},
		dialogTurn{"Scopes", "\n"}, dialogTurn{"Audience", "\n"}, dialogTurn{"Client secret (not shown): ", "\n"}, dialogTurn{"Client secret (not shown): ", newSecret + "\n"},
		dialogTurn{"Press Enter to test", "\x03"},
	)
	file, _ := e.writtenSection().Servers["archive"]["ClientSecretFile"].(string)
	if e.readFile(filepath.Base(file)) != newSecret+"\n" || e.readFile("archive.secret") != initSecret+"\n" || requests.Load() != 0 {
		t.Errorf("the secret is in %s:\n%s", file, screen)
	}
}

func TestInit_DoesNotOfferTheSecretOfARenamedServer(t *testing.T) {
	t.Parallel()
	e := newInitEnv(t)
	e.writeFile("archive.secret", initSecret)
	e.writeFile("oauth.json", `{"DicomWebOAuth": {"Servers": {"renamed": {"Url": "`+e.archive+`", "TokenEndpoint": "`+e.token+`",
		"ClientId": "orthanc", "ClientSecretFile": "archive.secret"}}}}`)
	other := e.startServer(http.NotFoundHandler())
	const newSecret = "canary-the-secret-of-the-other-provider"
	screen := e.updateAtTerminal(
		[]string{"generic", "--with", "secret", "--url", e.archive, "--token-endpoint", other}, dialogTurn{"Client ID", "orthanc\n"},
		dialogTurn{"Scopes", "\n"}, dialogTurn{"Audience", "\n"}, dialogTurn{"Client secret (not shown", "\n"}, dialogTurn{"Client secret (not shown): ", newSecret + "\n"},
		dialogTurn{"Press Enter to test", "\x03"},
	)
	file, _ := e.writtenSection().Servers["archive"]["ClientSecretFile"].(string)
	if e.readFile(filepath.Base(file)) != newSecret+"\n" || e.readFile("archive.secret") != initSecret {
		t.Errorf("the secret is in %s:\n%s", file, screen)
	}
}
