package node

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// oauthClients holds the state that is shared by servers with the same OAuth client, such as
// derived keys and throttling. After New, it is modified only under secretWatcher.changeLock.
type oauthClients struct {
	files         *safefile.DebouncedReader
	processSecret config.Secret // random; protects tokens that are not shared
	fleetSecret   fleetSecret   // replaces the client secret for credentials that have none
	metrics       resilienceMetrics
	log           *slog.Logger

	deriveRoot func(secret []byte, tokenEndpoint, clientID string) []byte // tokens.Root, except in tests
	roots      map[rootID]func() []byte
	throttles  map[clientRegistration]*provider.Quiet // backoff after a 429 from the provider
}

// rootID is a hash of the inputs of a root key: secret, token endpoint and client ID.
type rootID [sha256.Size]byte

// clientRegistration identifies an OAuth client by its token endpoint and client ID.
type clientRegistration [2]string

func newOAuthClients(conf *config.Config) oauthClients {
	return oauthClients{
		files: conf.Files, processSecret: config.NewSecret(rand.Text() + rand.Text()), fleetSecret: selectFleetSecret(conf),
		deriveRoot: tokens.Root, roots: map[rootID]func() []byte{}, throttles: map[clientRegistration]*provider.Quiet{},
	}
}

// rootKeyFunc returns a function that derives the root key of a server's tokens. Deriving a shared
// key is slow (see tokens.Root), and many servers often use the same client, so each key is derived
// only once, on first use.
func (c *oauthClients) rootKeyFunc(conf config.Server, policy sharingPolicy) (id rootID, root func() []byte) {
	h := sha256.New()
	for _, part := range []string{policy.secret.Reveal(), conf.TokenEndpoint, conf.ClientID} {
		fmt.Fprintf(h, "%d:%s", len(part), part) // the length prefix makes the encoding unambiguous
	}
	h.Sum(id[:0])
	if !policy.shared {
		// Without the process secret, this key reveals nothing about the client secret, so a slow
		// derivation would add no protection.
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
		BreakerState:      c.metrics.breakerState,
		BreakerRejections: c.metrics.rejections,
		Retries:           c.metrics.retries,
	}
}

// pruneUnused drops the root keys and throttles that none of servers uses.
func (c *oauthClients) pruneUnused(servers []*serverState) {
	maps.DeleteFunc(c.roots, func(id rootID, _ func() []byte) bool {
		return !slices.ContainsFunc(servers, func(s *serverState) bool { return s.rootID == id })
	})
	maps.DeleteFunc(c.throttles, func(id clientRegistration, _ *provider.Quiet) bool {
		return !slices.ContainsFunc(servers, func(s *serverState) bool { return s.client == id })
	})
}

// fileReadTimeout is how long a request may wait for a file to be read.
const fileReadTimeout = 3 * time.Second

// readFile reads a file within fileReadTimeout. Use it for reads that can block a request.
func (c *oauthClients) readFile(name string, limit int64) ([]byte, error) {
	return c.files.ReadWithTimeout(fileReadTimeout)(name, limit)
}

// loadIfSet returns an empty secret if none is configured.
func loadIfSet(ref config.SecretRef) (config.Secret, error) {
	if !ref.IsSet() {
		return config.Secret{}, nil
	}
	return ref.Load()
}
