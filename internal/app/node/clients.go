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

// oauthClients are the identity providers' side of the servers: what those of one client
// share. They change in New, and else only under secrets.turn.
type oauthClients struct {
	files         *safefile.Steady
	processSecret config.Secret // of this process, for tokens that are nobody else's
	fleetSecret   fleetSecret   // stands in for a client secret where there is none
	metrics       *provider.Metrics

	proxyHistory *netutil.ProxyHistory // shared by the transports to all providers and archives

	deriveRoot func(secret []byte, tokenEndpoint, clientID string) []byte // tokens.Root
	roots      map[rootID]func() []byte
	throttles  map[clientRegistration]*provider.Quiet // the provider's 429
}

// rootID stands for what a root is made from: secret, token endpoint and client.
type rootID [sha256.Size]byte

// clientRegistration is whom a provider knows: at which token endpoint, and by which name.
type clientRegistration [2]string

func newOAuthClients(conf *config.Config) oauthClients {
	return oauthClients{
		files: conf.Files, processSecret: config.NewSecret(rand.Text() + rand.Text()), fleetSecret: selectFleetSecret(conf), proxyHistory: new(netutil.ProxyHistory),
		deriveRoot: tokens.Root, roots: map[rootID]func() []byte{}, throttles: map[clientRegistration]*provider.Quiet{},
	}
}

// rootKeyFunc returns what derives the root of a server's tokens. A shared one takes 0.13 s of a core,
// and many servers are often one client's: each is derived once, when it is first needed.
func (c *oauthClients) rootKeyFunc(conf config.Server, policy sharingPolicy) (id rootID, root func() []byte) {
	h := sha256.New()
	for _, part := range []string{policy.secret.Reveal(), conf.TokenEndpoint, conf.ClientID} {
		fmt.Fprintf(h, "%d:%s", len(part), part) // no two lists of parts give the same bytes
	}
	h.Sum(id[:0])
	if !policy.shared {
		// This says nothing of a client secret without the secret of this process, so a slow
		// derivation would protect nothing.
		mac := hmac.New(sha256.New, []byte(c.processSecret.Reveal()))
		mac.Write(id[:])
		localRoot := mac.Sum(nil)
		return id, func() []byte { return localRoot }
	}
	if c.roots[id] == nil {
		c.roots[id] = sync.OnceValue(func() []byte {
			return c.deriveRoot([]byte(policy.secret.Reveal()), conf.TokenEndpoint, conf.ClientID)
		})
	}
	return id, c.roots[id]
}

func (c *oauthClients) resilienceConfig(r config.Resilience, client clientRegistration) provider.ResilienceConfig {
	if c.throttles[client] == nil {
		c.throttles[client] = new(provider.Quiet)
	}
	return provider.ResilienceConfig{
		Quiet:             c.throttles[client],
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

// pruneUnused forgets what no server needs any more.
func (c *oauthClients) pruneUnused(servers []*serverState) {
	maps.DeleteFunc(c.roots, func(id rootID, _ func() []byte) bool {
		return !slices.ContainsFunc(servers, func(s *serverState) bool { return s.rootID == id })
	})
	maps.DeleteFunc(c.throttles, func(id clientRegistration, _ *provider.Quiet) bool {
		return !slices.ContainsFunc(servers, func(s *serverState) bool { return s.client == id })
	})
}

// fileReadTimeout is how long a request may wait for a file.
const fileReadTimeout = 3 * time.Second

// readFile is for what is read while a request may wait for it.
func (c *oauthClients) readFile(name string, limit int64) ([]byte, error) {
	return c.files.Within(fileReadTimeout)(name, limit)
}

// loadIfSet returns an empty secret if none is configured.
func loadIfSet(ref config.SecretRef) (config.Secret, error) {
	if !ref.IsSet() {
		return config.Secret{}, nil
	}
	return ref.Load()
}
