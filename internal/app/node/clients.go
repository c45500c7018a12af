package node

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// clients are the identity providers' side of the servers: what those of one client
// share. They change in New, and else only under secrets.turn.
type clients struct {
	files   *safefile.Steady
	own     config.Secret // of this process, for tokens that are nobody else's
	common  common        // stands in for a client secret where there is none
	metrics *provider.Metrics

	proxyHistory *netutil.ProxyHistory // shared by the transports to all providers and archives

	derive func(secret []byte, tokenEndpoint, clientID string) []byte // tokens.Root
	roots  map[rootID]func() []byte
	quiets map[registration]*provider.Quiet // the provider's 429
}

// rootID stands for what a root is made from: secret, token endpoint and client.
type rootID [sha256.Size]byte

// registration is whom a provider knows: at which token endpoint, and by which name.
type registration [2]string

func newClients(conf *config.Config) clients {
	return clients{
		files: conf.Files, own: config.NewSecret(rand.Text() + rand.Text()), common: commonOf(conf), proxyHistory: new(netutil.ProxyHistory),
		derive: tokens.Root, roots: map[rootID]func() []byte{}, quiets: map[registration]*provider.Quiet{},
	}
}

// root returns what derives the root of a server's tokens. A shared one takes 0.13 s of a core,
// and many servers are often one client's: each is derived once, when it is first needed.
func (c *clients) root(conf config.Server, with sharing) (id rootID, root func() []byte) {
	h := sha256.New()
	for _, part := range []string{with.secret.Reveal(), conf.TokenEndpoint, conf.ClientID} {
		fmt.Fprintf(h, "%d:%s", len(part), part) // no two lists of parts give the same bytes
	}
	h.Sum(id[:0])
	if !with.shared {
		// This says nothing of a client secret without the secret of this process, so a slow
		// derivation would protect nothing.
		mac := hmac.New(sha256.New, []byte(c.own.Reveal()))
		mac.Write(id[:])
		here := mac.Sum(nil)
		return id, func() []byte { return here }
	}
	if c.roots[id] == nil {
		c.roots[id] = sync.OnceValue(func() []byte {
			return c.derive([]byte(with.secret.Reveal()), conf.TokenEndpoint, conf.ClientID)
		})
	}
	return id, c.roots[id]
}

func (c *clients) resilience(r config.Resilience, client registration) provider.ResilienceConfig {
	if c.quiets[client] == nil {
		c.quiets[client] = new(provider.Quiet)
	}
	return provider.ResilienceConfig{
		Quiet:             c.quiets[client],
		BreakerEnabled:    r.CircuitBreakerEnabled,
		BreakerThreshold:  r.CircuitBreakerFailureThreshold,
		BreakerTimeout:    r.CircuitBreakerTimeout,
		RetryMaxAttempts:  r.RetryMaxAttempts,
		RetryStrategy:     provider.RetryStrategy(r.RetryStrategy),
		RetryInitialDelay: r.RetryInitialDelay,
		RetryMultiplier:   r.RetryMultiplier,
		RetryIncrement:    r.RetryIncrement,
		RetryMaxDelay:     r.RetryMaxDelay,
		Metrics:           c.metrics,
	}
}

// keep forgets what no server needs any more.
func (c *clients) keep(servers []*server) {
	maps.DeleteFunc(c.roots, func(id rootID, _ func() []byte) bool {
		return !slices.ContainsFunc(servers, func(s *server) bool { return s.rootID == id })
	})
	maps.DeleteFunc(c.quiets, func(id registration, _ *provider.Quiet) bool {
		return !slices.ContainsFunc(servers, func(s *server) bool { return s.client == id })
	})
}

// patience is how long a request may wait for a file.
const patience = 3 * time.Second

// read is for what is read while a request may wait for it.
func (c *clients) read(name string, limit int64) ([]byte, error) {
	return c.files.Within(patience)(name, limit)
}

// loadIfSet returns an empty secret if none is configured.
func loadIfSet(ref config.SecretRef) (config.Secret, error) {
	if !ref.IsSet() {
		return config.Secret{}, nil
	}
	return ref.Load()
}
