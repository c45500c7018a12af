package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
)

// sectionWithManyServers returns a configuration with 200 servers that use the same client and
// share tokens by gossip.
func (e *testEnv) sectionWithManyServers(file string) map[string]any {
	servers := map[string]any{}
	for i := range 200 {
		servers[fmt.Sprintf("pacs%d", i)] = map[string]any{
			"Url": e.archiveURL, "TokenEndpoint": e.tokenURL, "ClientId": clientID, "ClientSecretFile": file, "Scope": fmt.Sprint("s", i%7),
		}
	}
	section := gossipSettings("many")
	section["Servers"] = servers
	return section
}

// The root key is derived once per client, both at startup and when the secret is rotated. A
// derivation takes much CPU time, and one per server delayed the start of an Orthanc with 200
// servers by 18 s.
func TestNew_ServersOfOneClientShareOneKeyDerivation(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	file := secretFile(t, oldSecret)
	n, err := newNode(t, parseSection(t, w.sectionWithManyServers(file)), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	var derivations atomic.Int32
	n.clients.deriveRoot = func(secret []byte, tokenEndpoint, clientID string) []byte {
		derivations.Add(1)
		return deriveQuickly(secret, tokenEndpoint, clientID)
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		if n.hasPendingKeys() {
			return errors.New("some keys are not derived yet")
		}
		return nil
	})
	if got := derivations.Swap(0); got != 1 {
		t.Errorf("%d derivations at the start, want 1", got)
	}
	writeFile(t, file, newSecret)
	n.files.WaitUntilStable(t.Context())
	pollSecretsNow(t, n)
	if got := derivations.Load(); got != 1 {
		t.Errorf("%d derivations for the new secret, want 1", got)
	}
	keys := map[string]bool{}
	for _, s := range n.currentState().servers {
		keys[s.source.Key()] = true
	}
	if len(keys) != 7 {
		t.Errorf("%d keys for seven scopes", len(keys))
	}
}

// A key derivation takes much CPU time per client secret. It must run in the background after
// Start, because Orthanc waits for New.
func TestNew_DerivesNoKeys(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	servers := map[string]any{}
	for i := range 8 {
		servers[fmt.Sprint("pacs", i)] = map[string]any{
			"Url": w.archiveURL, "TokenEndpoint": w.tokenURL, "ClientId": fmt.Sprint("client", i), "ClientSecretFile": secretFile(t, oldSecret),
		}
	}
	n, err := newNode(t, parseSection(t, map[string]any{"Servers": servers}), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range n.currentState().servers {
		if key := s.source.Key(); key != "" {
			t.Errorf("the key of %s is there before the start", s.conf.Name)
		}
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		keys := make(map[string]bool)
		for _, source := range n.tokens.Sources() {
			keys[source.Key()] = true
		}
		if got := len(keys); got != len(servers) || keys[""] {
			return fmt.Errorf("%d keys", got)
		}
		return nil
	})
}

// Tokens that are not shared get a key based on the process secret, which reveals nothing about the
// client secret.
func TestMemory_SkipsTheSlowKeyDerivation(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	file, sameSecret, other := secretFile(t, oldSecret), secretFile(t, oldSecret), secretFile(t, "canary-of-another-client")
	serverSettings := func(client, file string) map[string]any {
		return map[string]any{"Url": w.archiveURL, "TokenEndpoint": w.tokenURL, "ClientId": client, "ClientSecretFile": file}
	}
	section := map[string]any{"CacheBackend": "memory", "Servers": map[string]any{
		"a": serverSettings(clientID, file), "b": serverSettings(clientID, sameSecret), "c": serverSettings("another", file), "d": serverSettings(clientID, other),
	}}
	serverByKey := map[string]string{}
	for instance := range 2 {
		n, _ := startNode(t, section)
		eventually(t, func() error {
			if left := n.status(t.Context()).KeysPending; left > 0 {
				return fmt.Errorf("%d keys are missing", left)
			}
			return nil
		})
		if made := len(n.clients.roots); made > 0 {
			t.Errorf("%d slow derivations", made)
		}
		for _, s := range n.currentState().servers {
			key, name := s.source.Key(), fmt.Sprint(s.conf.Name, instance)
			if first, known := serverByKey[key]; known && (first != fmt.Sprint("a", instance) || s.conf.Name != "b") {
				t.Errorf("%s and %s have one key", first, name)
			}
			serverByKey[key] = cmp.Or(serverByKey[key], name)
		}
	}
	if len(serverByKey) != 6 {
		t.Errorf("%d keys for two instances with three credentials each", len(serverByKey))
	}
}
