package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func (e *initEnv) wantSecretOf(server, file, content string) {
	e.t.Helper()
	name, _ := e.writtenSection().Servers[server]["ClientSecretFile"].(string)
	if name = filepath.Base(name); name != file || strings.TrimSpace(e.readFile(name)) != content {
		e.t.Errorf("server %s has %s with %q; want %s with %q", server, name, e.readFile(name), file, content)
	}
}

func TestInit_SharesTheSecretFileOfAKnownClient(t *testing.T) {
	t.Parallel()
	const next = "canary-the-next-secret-of-length"
	e := newInitEnv(t)
	e.idp.SetSecrets("orthanc", initSecret, next)
	e.wantSuccess(e.runInit(initSecret, e.genericArgs("--name", "clinical")...))
	e.wantSuccess(e.runInit(initSecret, e.genericArgs("--name", "research")...))
	e.wantSuccess(e.runInit("", e.genericArgs("--name", "teaching")...))
	e.wantSecretOf("research", "clinical.secret", initSecret)
	e.wantSecretOf("teaching", "clinical.secret", initSecret)

	// A new server never changes the secret of the others.
	wantTexts(t, e.runInit(next, e.genericArgs("--name", "trial")...), exitOK, "a different secret of the same client")
	e.wantSecretOf("trial", "trial.secret", next)
	e.wantSecretOf("clinical", "clinical.secret", initSecret)

	wantTexts(t, e.runInit(next, e.genericArgs("--name", "research", "--update")...), exitOK, "applies to it too")
	e.wantSecretOf("research", "clinical.secret", next)
}

func TestInit_NeverWritesAnotherClientsSecretIntoASharedFile(t *testing.T) {
	t.Parallel()
	const foreign = "canary-the-secret-of-another-client"
	for name, c := range map[string]struct{ moves, stays, newFile string }{
		"the first server":  {"clinical", "research", "clinical.2.secret"},
		"the second server": {"research", "clinical", "research.secret"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newInitEnv(t)
			e.idp.SetSecrets("other", foreign)
			e.wantSuccess(e.runInit(initSecret, e.genericArgs("--name", "clinical")...))
			e.wantSuccess(e.runInit(initSecret, e.genericArgs("--name", "research")...))
			wantTexts(t, e.runInit(foreign, e.genericArgs("--name", c.moves, "--update", "--client-id", "other")...), exitOK, "accepted the token")
			e.wantSecretOf(c.moves, c.newFile, foreign)
			e.wantSecretOf(c.stays, "clinical.secret", initSecret)
		})
	}
}
