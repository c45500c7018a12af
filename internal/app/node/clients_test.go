package node

import (
	"cmp"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/tokens"
)

// manyServers is a configuration of 200 servers of one client, whose tokens are shared.
func (w *world) manyServers(file string) map[string]any {
	servers := map[string]any{}
	for i := range 200 {
		servers[fmt.Sprintf("pacs%d", i)] = map[string]any{
			"Url": w.pac, "TokenEndpoint": w.token, "ClientId": clientID, "ClientSecretFile": file, "Scope": fmt.Sprint("s", i%7),
		}
	}
	section := gossipOn("many")
	section["Servers"] = servers
	return section
}

// TestNew_ServersOfOneClientAreOneDerivation at the start, and when the secret is
// rotated: 0.13 s of one core each, which for 200 kept an Orthanc from starting
// for 18 s.
func TestNew_ServersOfOneClientAreOneDerivation(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	began := time.Now()
	tokens.Root([]byte(oldSecret), w.token, clientID)
	one := time.Since(began)

	file := secretFile(t, oldSecret)
	conf := parse(t, w.manyServers(file))
	began = time.Now()
	n, err := newNode(t, conf, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	start := time.Since(began)
	write(t, file, newSecret)
	n.files.Settle(t.Context())
	began = time.Now()
	lookNow(t, n)
	rotation := time.Since(began)
	t.Logf("one derivation %v; start with 200 servers %v, rotation %v", one, start, rotation)
	for what, took := range map[string]time.Duration{"start": start, "rotation": rotation} {
		if took > 10*one+testenv.Slack {
			t.Errorf("the %s takes %v, %.0f derivations", what, took, took.Seconds()/one.Seconds())
		}
	}
	keys := map[string]bool{}
	for _, s := range n.now().servers {
		keys[s.source.Key()] = true
	}
	if len(keys) != 7 {
		t.Errorf("%d keys for seven scopes", len(keys))
	}
}

// TestNew_DerivesNothing: what takes 0.13 s of a core for each client secret is done
// behind the start, as Orthanc waits for that.
func TestNew_DerivesNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	servers := map[string]any{}
	for i := range 8 {
		servers[fmt.Sprint("pacs", i)] = map[string]any{
			"Url": w.pac, "TokenEndpoint": w.token, "ClientId": fmt.Sprint("client", i), "ClientSecretFile": secretFile(t, oldSecret),
		}
	}
	n, err := newNode(t, parse(t, map[string]any{"Servers": servers}), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range n.now().servers {
		if key := s.source.Key(); key != "" {
			t.Errorf("the key of %s is there before the start", s.conf.Name)
		}
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		if got := len(n.tokens.Keys()); got != len(servers) {
			return fmt.Errorf("%d keys", got)
		}
		return nil
	})
}

// TestMemory_DerivesNothingSlow: tokens that are nobody else's have a key of this process,
// which tells nobody anything of the client secret.
func TestMemory_DerivesNothingSlow(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	file, again, other := secretFile(t, oldSecret), secretFile(t, oldSecret), secretFile(t, "canary-of-another-client")
	of := func(client, file string) map[string]any {
		return map[string]any{"Url": w.pac, "TokenEndpoint": w.token, "ClientId": client, "ClientSecretFile": file}
	}
	section := map[string]any{"CacheBackend": "memory", "Servers": map[string]any{
		"a": of(clientID, file), "b": of(clientID, again), "c": of("another", file), "d": of(clientID, other),
	}}
	seen := map[string]string{}
	for instance := range 2 {
		n, _ := started(t, section)
		eventually(t, func() error {
			if left := n.status(t.Context()).KeysPending; left > 0 {
				return fmt.Errorf("%d keys are missing", left)
			}
			return nil
		})
		if made := len(n.clients.roots); made > 0 {
			t.Errorf("%d slow derivations", made)
		}
		for _, s := range n.now().servers {
			key, name := s.source.Key(), fmt.Sprint(s.conf.Name, instance)
			if first, known := seen[key]; known && (first != fmt.Sprint("a", instance) || s.conf.Name != "b") {
				t.Errorf("%s and %s have one key", first, name)
			}
			seen[key] = cmp.Or(seen[key], name)
		}
	}
	if len(seen) != 6 {
		t.Errorf("%d keys for two instances with three credentials each", len(seen))
	}
}
