//go:build chaos

package sim

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// clientSecret is one secret of the client of a key. The judge identifies tokens by their client,
// whereas the product has another cache key, with generations of its own, for each secret.
type clientSecret struct {
	key     int
	version int // 0 at the start, and one more for each replacement
}

// order converts a generation of the secret's cache key into one of its client. Every token of a
// later secret is newer, and a floor of a later secret covers the tokens of the earlier ones.
func (s clientSecret) order(gen uint64) uint64 {
	if gen == 0 {
		return 0
	}
	return uint64(s.version)*(backend.MaxGen+1) + gen
}

func (s clientSecret) endpoint() string { return fmt.Sprintf("https://idp.example/%d", s.key) }

func (s clientSecret) credential() tokens.Credential {
	root := sha256.Sum256(fmt.Appendf(nil, "root %d %d", s.key, s.version))
	return tokens.Credential{TokenEndpoint: s.endpoint(), ClientID: "sim", Grant: "client_credentials", Root: root[:]}
}

// registerSecret records the cache key of a secret, before any instance uses it. Only a manager can
// compute that key.
func (w *simWorld) registerSecret(s clientSecret) {
	manager, err := tokens.New(tokens.Config{Backend: backend.NewMemory(nil)})
	if err != nil {
		panic(err) // a bug in the simulation itself
	}
	defer manager.Close(context.Background())
	source, err := manager.Set(tokens.SourceConfig{Name: "unused", Provider: new(provider.Resilient), Credential: s.credential()})
	if err != nil {
		panic(err)
	}
	w.secrets.Store(source.Key(), s)
}

// secretOf returns the secret of a cache key.
func (w *simWorld) secretOf(cacheKey string) clientSecret {
	s, _ := w.secrets.Load(cacheKey)
	return s.(clientSecret)
}

// currentSecrets returns the machine's secret for each key.
func (n *simNode) currentSecrets() (secrets []clientSecret) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	for k, version := range n.secretVersions {
		secrets = append(secrets, clientSecret{k, version})
	}
	return secrets
}

// hasSecretOf reports whether the instance is configured with the secret that a grant was requested
// with. The caller must hold the world's mutex.
func (in *nodeInstance) hasSecretOf(g *tokenGrant) bool {
	return in.node.secretVersions[g.key] == g.secret.version
}

// installSecret replaces a secret on the machine, and in its running instance.
func (n *simNode) installSecret(s clientSecret) {
	w := n.w
	w.mu.Lock()
	in := n.in
	n.secretVersions[s.key] = s.version
	n.secretChangedAt = w.now()
	w.judge.recordTopologyChange()
	if in != nil {
		w.records[s.key].endSharingOfFloors(in, s)
		for _, g := range w.idp.grants {
			if g.key == s.key {
				delete(g.holders, in) // It may still use the token, but no longer passes it on.
			}
		}
	}
	w.mu.Unlock()
	w.events.add(n.String(), "gets secret %d of key %d", s.version, s.key)
	if in == nil {
		return
	}
	for _, server := range w.servers[s.key] {
		_, _ = in.newServerClient(server, s) // The source stays the same. Set fails only if the instance is stopping.
	}
}

// replaceSecret gives the nodes a new secret for key k, one after the other with the given pause. If
// isRefused is set, the provider refuses that secret until accept is called.
func (w *simWorld) replaceSecret(k int, pause time.Duration, isRefused bool) (accept func()) {
	w.mu.Lock()
	s := clientSecret{k, w.nodes[0].secretVersions[k] + 1}
	w.mu.Unlock()
	w.registerSecret(s)
	if isRefused {
		w.setIdP(func(p *fakeProvider) { p.refusedSecrets[s] = true })
	}
	for _, n := range w.nodes {
		n.installSecret(s)
		time.Sleep(pause)
	}
	return func() { w.setIdP(func(p *fakeProvider) { delete(p.refusedSecrets, s) }) }
}

// newSecretFault replaces the secret of one key, sometimes by one that the provider refuses. An
// operator usually deletes the token next, as after a leak.
func newSecretFault(w *simWorld, r *rand.Rand) (string, func()) {
	k := r.IntN(w.o.keys)
	isRefused := r.IntN(2) == 0
	accept := w.replaceSecret(k, time.Duration(r.IntN(300))*time.Millisecond, isRefused)
	if in := w.pickNode(r).runningInstance(); in != nil && r.IntN(4) > 0 {
		w.deleteInBackground(in, k, r.IntN(2) == 0)
	}
	return fmt.Sprintf("key %d, refused: %v", k, isRefused), accept
}
