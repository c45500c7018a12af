package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/freeport"
)

func TestDoctor_PassesIfOnlyOneMemberHasASecondArchive(t *testing.T) {
	t.Parallel()
	server := func() map[string]any {
		e := newInitEnv(t)
		return map[string]any{"Url": e.archive, "TokenEndpoint": e.token, "ClientId": "orthanc", "ClientSecretFile": e.writeFile("secret", initSecret)}
	}
	key := strings.TrimSpace(runCommand(t, "", "keygen").out)
	var peers []string
	start := func(name string, servers map[string]any) *sidecarProcess {
		port, err := freeport.Take()
		must(t, err)
		peers = append(peers, fmt.Sprint("127.0.0.1:", port))
		return startProcess(t, map[string]any{
			"CacheBackend": "gossip", "Servers": servers,
			"Gossip": map[string]any{"Name": name, "BindAddr": "127.0.0.1", "BindPort": port, "Peers": peers, "SecretKey": key},
		})
	}
	pacs := server()
	north := start("north", map[string]any{"pacs": pacs})
	south := start("south", map[string]any{"pacs": pacs, "research": server()})
	tokenFile := filepath.Join(north.dir, "admin.token")
	eventually(t, func() error {
		got := runCommand(t, "", "doctor", "--token-file", tokenFile, north.admin, south.admin)
		if got.code != exitOK || !strings.Contains(got.out, "north cannot send to research") {
			return fmt.Errorf("with both addresses: %+v", got)
		}
		return nil
	})
	if got := runCommand(t, "", "doctor", "--token-file", tokenFile, south.admin); got.code != exitFailed {
		t.Errorf("one instance cannot rule out a wrong setting on the other: %+v", got)
	}
}
