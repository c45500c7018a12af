package main

import (
	"strings"
	"testing"
)

func TestInitUpdate_NamesASettingThatItCannotReplace(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"ClientSecret", "Issuer"} {
		e := newInitEnv(t)
		kept := `"TokenEndpoint": "` + e.token + `"`
		obstacle := `, "ClientSecret": "an-inline-secret-0123456789"`
		if key == "Issuer" {
			kept = `"ClientSecretFile": "archive.secret"`
			obstacle = `, "Issuer": "` + e.token + `"`
			e.writeFile("archive.secret", initSecret+"\n")
		}
		writeServer := func(more string) {
			e.writeFile("oauth.json", `{"DicomWebOAuth": {"Servers": {"archive": {"Url": "`+e.archive+`", "ClientId": "orthanc", `+kept+more+`}}}}`)
		}
		writeServer(obstacle)
		before := e.readFile("oauth.json")
		got := e.runInit(initSecret, e.genericArgs("--update")...)
		if got.code == exitOK || !strings.Contains(got.errOut, "remove "+key+" and run init again") || e.readFile("oauth.json") != before {
			t.Errorf("%s: code %d\n%s", key, got.code, got.errOut)
		}
		writeServer("")
		if got := e.runInit(initSecret, e.genericArgs("--update")...); got.code != exitOK {
			t.Errorf("without %s: code %d\n%s", key, got.code, got.errOut)
		}
	}
}
