package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// TestIncidents_CommandsWork follows docs/operations/incidents.md with three sidecars. It runs each
// command on the instances that the page names, and checks the promised result.
func TestIncidents_CommandsWork(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	page := shellBlocksByHeading(t, "incidents.md")
	fleet := startSidecarFleet(t, 3)
	status := page["Incidents"][0]
	fleet.waitForOutput(t, status, "gossip   3  ")
	for _, p := range fleet {
		must(t, p.get(t.Context()))
	}

	token := page["A token has leaked"]
	before := fleet[0].grantedTokens()
	if out := fleet.mustRunBlock(t, fleet[0], "", token[0]); strings.Count(out, "done    valid for") != len(fleet) {
		t.Errorf("invalidate says\n%s", out)
	}
	if n := fleet[0].grantedTokens() - before; n != 1 {
		t.Errorf("a leaked token costs %d token requests", n)
	}
	fleet.waitForOutput(t, token[1], "gossip   3  ")

	renewClientSecret(t, fleet, page["A client secret has leaked"])
	renewGossipSecret(t, fleet, page["The gossip secret has leaked"])

	fleet[0].idp.ClearScript()
	quota := page["The token quota is used up"]
	fleet.waitForOutput(t, quota[0], "THIS MONTH", "gossip   3  ")
	fleet.mustRunBlock(t, fleet[0], "", quota[1])

	key, err := os.ReadFile(filepath.Join(fleet[2].dir, "gossip.key"))
	must(t, err)
	apart := page["The fleet is split"]
	fleet[2].writeFile("gossip.key", runCommand(t, "", "keygen").out)
	fleet.waitForOutput(t, apart[0], "has a different gossip secret")
	fleet[2].writeFile("gossip.key", string(key))
	fleet.waitForOutput(t, apart[1], "gossip   3  ")

	must(t, fleet[2].cmd.Process.Kill())
	fleet.waitForOutput(t, page["A machine is compromised"][0], "no answer", "gossip   2  ")
}

func renewClientSecret(t *testing.T, fleet sidecarFleet, blocks []string) {
	t.Helper()
	const old, next = "canary-client-word-of-length", "canary-second-word-of-length"
	fleet[0].idp.SetSecrets("radiology", old, next)
	before := fleet[0].grantedTokens() // the first instance with the new secret may request a token on its own
	saveSecret := shellBlocksByHeading(t, "secrets.md")["Replace a client secret"][0]
	for _, p := range fleet {
		fleet.mustRunBlock(t, p, next+"\n", saveSecret)
	}
	// The test command waits only 5 s for a new secret, in which a slow machine cannot derive its keys.
	fleet.waitForLog(t, "the new secret is in use", 1)
	fleet.mustRunBlock(t, fleet[0], "", blocks[0])
	if n := fleet[0].grantedTokens() - before; n != 1 {
		t.Errorf("a new client secret costs %d token requests", n)
	}
	fleet[0].idp.SetSecrets("radiology", next)
	fleet.mustRunBlock(t, fleet[0], "", blocks[1])
	if n := fleet[0].idp.Counts().ByAnswer["invalid_client"]; n != 0 {
		t.Errorf("the provider refused %d requests", n)
	}
}

// renewGossipSecret runs the three keyring commands in docs/operations/secrets.md, each on all
// instances before the next.
func renewGossipSecret(t *testing.T, fleet sidecarFleet, blocks []string) {
	t.Helper()
	steps := shellBlocksByHeading(t, "secrets.md")["Replace the gossip secret"]
	fleet.mustRunBlock(t, fleet[0], "", steps[0])
	fresh := filepath.Join(fleet[0].dir, "new.key")
	next := parseFingerprints(t, runCommand(t, "", "keyring", "show", fresh, "--json"))[0]
	old := parseFingerprints(t, runCommand(t, "", "keyring", "show", filepath.Join(fleet[0].dir, "gossip.key"), "--json"))[0]
	names := strings.NewReplacer("/etc/orthanc/new.key", fresh, "cc8aa8dc", next, "55b8fbdd", old)
	for i, step := range regexp.MustCompile(`orthanc-oauth keyring .*`).FindAllString(strings.Join(steps, ""), -1) {
		for _, p := range fleet {
			fleet.mustRunBlock(t, p, "", names.Replace(step))
		}
		fleet.waitForLog(t, "gossip key ring changed", i+1)
		must(t, fleet[0].get(t.Context()))
	}
	fleet.waitForOutput(t, blocks[0], next+"  in use\nINSTANCE", "gossip   3  ")
}

// TestRecovery_CommandsWork makes a backup as docs/operations/secrets.md describes, and restores a
// new instance from it.
func TestRecovery_CommandsWork(t *testing.T) {
	t.Parallel()
	testenv.RequireCommand(t, "tar")
	page := shellBlocksByHeading(t, "secrets.md")
	fleet := startSidecarFleet(t, 1)
	section := fleet[0].section()
	section.Gossip["BindAddr"] = "127.0.0.2"
	text, err := json.Marshal(map[string]any{"DicomWebOAuth": map[string]any{"CacheBackend": "gossip", "Gossip": section.Gossip, "Servers": section.Servers}})
	must(t, err)
	fleet[0].writeFile("dicomweb-oauth.json", string(text))
	fleet.mustRunBlock(t, fleet[0], "", page["Backup"][0])

	fresh := &sidecarProcess{dir: t.TempDir()}
	if out := fleet.mustRunBlock(t, fresh, "", page["Restore one instance"][0]); !strings.Contains(out, "No problems found.") {
		t.Errorf("the new instance:\n%s", out)
	}
	fleet.mustRunBlock(t, fresh, "", page["If the gossip secret is lost"][0])
	wantAccess(t, filepath.Join(fresh.dir, "gossip.key"), 0o600)
}

// TestGuide_CommandsWork runs the commands in docs/operations/distributed-caching.md.
func TestGuide_CommandsWork(t *testing.T) {
	t.Parallel()
	page := shellBlocksByHeading(t, "distributed-caching.md")
	fleet := startSidecarFleet(t, 2)
	fresh := &sidecarProcess{dir: t.TempDir()}
	fleet.mustRunBlock(t, fresh, "", page["Without init"][0])
	fleet.waitForOutput(t, "orthanc-oauth status", "gossip   2  ")
	// An instance joins before it has derived its keys. Until the other instance has learned about
	// them, its doctor reports different settings.
	eventually(t, func() error {
		if out, _ := fleet.runBlock(t, fresh.dir, "", "orthanc-oauth doctor"); !strings.Contains(out, "No problems found.") {
			return fmt.Errorf("the fleet has not settled:\n%s", out)
		}
		return nil
	})
	fleet.mustRunBlock(t, fresh, "", page["From one machine"][0])

	// The page runs this command on each machine. Here, one command asks both instances.
	compare := strings.Replace(page["Check it"][0], "--json", "--json $fleet", 1)
	ids := strings.Split(strings.TrimSuffix(fleet.mustRunBlock(t, fresh, "", compare), "\n"), "\n")
	if len(ids) != 2 || ids[0] != ids[1] {
		t.Errorf("want the same token_id twice, got %q", ids)
	}
}
