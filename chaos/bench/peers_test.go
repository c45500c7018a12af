//go:build chaos

package bench

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang/groupcache"
	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// lookupsPerRound is how many tokens a round fetches. Each has a new key, so that no candidate can
// answer from its local cache.
const lookupsPerRound = 80

// sampleToken is as long as the tokens of the large providers.
var sampleToken = strings.Repeat("x", 2<<10)

// measureMedian returns the median duration of get.
func measureMedian(t *testing.T, get func() error) measurements {
	t.Helper()
	took := make([]time.Duration, lookupsPerRound)
	for i := range took {
		began := time.Now()
		must(t, get())
		took[i] = time.Since(began)
	}
	slices.Sort(took)
	return measurements{colMedianLatency: float64(took[lookupsPerRound/2].Nanoseconds()) / 1000}
}

const colMedianLatency = "Time per request (µs)"

// benchPeerToken measures fetching tokens from another process.
func benchPeerToken(t *testing.T) *reportSection {
	env := newBenchEnv(t)
	c := &benchComparison{name: "Token of 2 KiB", candidates: append([]benchCandidate{
		{product + ", mutual TLS", env.gossipPeerRound(t)},
		{"groupcache, no TLS", env.groupcachePeerRound(t)},
		{"`net/http` over TLS", env.httpsPeerRound(t)},
	}, env.redisCandidates(t)...)}
	c.runRounds(t, roundCount())
	c.computeRatios(colMedianLatency)
	return &reportSection{
		title: "Get a token from another process", columns: []string{colMedianLatency, colRatio}, programs: []string{redisVersion(t)}, comparisons: []*benchComparison{c},
		about: "One process fetches tokens from another process on the same machine, one at a time. Only orthanc-oauth also verifies that both sides know the client secret, and decrypts the token.",
	}
}

// staticProvider always grants sampleToken.
type staticProvider struct{}

// Fetch implements tokens.Provider.
func (staticProvider) Fetch(context.Context) (provider.Response, error) {
	return provider.Response{AccessToken: provider.NewSecret(sampleToken), Scheme: "Bearer", Lifetime: time.Hour}, nil
}

// Probe implements tokens.Provider.
func (staticProvider) Probe(context.Context) error { return nil }

// fleetSecret is the gossip secret, and the root of every credential.
var fleetSecret = []byte("0123456789abcdef0123456789abcdef")

// askerName is the name of the member that serves no keys; see gossipPeerRound.
const askerName = "asker"

// keylessBackend gives its backend a manager's credentials, but none of its keys.
type keylessBackend struct{ backend.Backend }

// Serve implements backend.Backend.
func (b keylessBackend) Serve(_ []string, credentials backend.Credentials) error {
	return b.Backend.Serve(nil, credentials)
}

// newMember returns a gossip node with the given number of credentials, and their cache keys.
func newMember(name, port string, keys int, from tokens.Provider, peers ...string) (*gossip.Member, *tokens.Manager, []string, error) {
	at, err := strconv.Atoi(port)
	if err != nil {
		return nil, nil, nil, err
	}
	member, err := gossip.NewMember(cluster.Config{Name: name, BindAddr: "127.0.0.1", BindPort: at, Peers: peers, Secrets: [][]byte{fleetSecret}})
	if err != nil {
		return nil, nil, nil, err
	}
	var cache backend.Backend = member
	if name == askerName {
		cache = keylessBackend{member}
	}
	m, err := tokens.New(tokens.Config{Backend: cache, BackendName: "gossip"})
	if err != nil {
		return nil, nil, nil, err
	}
	all, err := addSources(m, keys, from)
	return member, m, all, err
}

// addSources gives m the given number of credentials, and returns their cache keys.
func addSources(m *tokens.Manager, keys int, from tokens.Provider) ([]string, error) {
	all := make([]string, keys)
	for i := range all {
		source, err := m.Set(tokens.SourceConfig{Name: fmt.Sprint("server-", i), Provider: from, Credential: tokens.Credential{
			TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", Scope: fmt.Sprint(i), Root: fleetSecret,
		}})
		if err != nil {
			return nil, err
		}
		all[i] = source.Key()
	}
	return all, nil
}

// servePeer runs the node that holds the tokens. Once it has acquired all tokens, it listens on a
// second port to signal that it is ready.
func servePeer(args []string) error {
	keys, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	_, m, _, err := newMember("holder", args[0], keys, staticProvider{})
	if err != nil {
		return err
	}
	if err := m.Start(); err != nil {
		return err
	}
	for i := range keys {
		source, _ := m.Source(fmt.Sprint("server-", i))
		if _, err := source.Token(context.Background()); err != nil {
			return err
		}
	}
	return http.ListenAndServe("127.0.0.1:"+args[1], http.NotFoundHandler()) //nolint:gosec // only the benchmark connects
}

// gossipPeerRound returns a function that measures how long a node takes to get a token from a
// peer. The node has joined the cluster but serves no keys. If it served them, the peer would push
// each token to it, and there would be no lookup to measure.
func (e *benchEnv) gossipPeerRound(t *testing.T) func(*testing.T) measurements {
	t.Helper()
	keys := lookupsPerRound * (roundCount() + 1) // one key per lookup, including the warm-up round
	at, ready := freePort(t), freePort(t)
	e.startChild(t, "peer", at, ready, strconv.Itoa(keys))
	must(t, proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", "127.0.0.1:"+ready)
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	member, m, all, err := newMember(askerName, freePort(t), keys, staticProvider{}, "127.0.0.1:"+at)
	must(t, err)
	must(t, m.Start())
	t.Cleanup(func() { must(t, errors.Join(m.Close(context.Background()), member.Close(context.Background()))) })
	must(t, proctest.Eventually(t.Context(), 30*time.Second, func(context.Context) error {
		if n := len(member.Cluster.Members()); n != 2 {
			return fmt.Errorf("%d members", n)
		}
		return nil
	}))
	return func(t *testing.T) measurements {
		return measureMedian(t, func() error {
			key := all[0]
			all = all[1:]
			_, err := member.Get(t.Context(), key)
			return err
		})
	}
}

// serveGroupcache runs the groupcache peer that owns all keys.
func serveGroupcache(args []string) error {
	pool := groupcache.NewHTTPPoolOpts("http://127.0.0.1:"+args[0], nil)
	groupcache.NewGroup("tokens", 64<<20, groupcache.GetterFunc(func(_ context.Context, _ string, to groupcache.Sink) error {
		return to.SetString(sampleToken)
	}))
	return http.ListenAndServe("127.0.0.1:"+args[0], pool) //nolint:gosec // only the benchmark connects
}

func (e *benchEnv) groupcachePeerRound(t *testing.T) func(*testing.T) measurements {
	t.Helper()
	at := freePort(t)
	e.startChild(t, "groupcache", at)
	pool := groupcache.NewHTTPPoolOpts("http://127.0.0.1:1", nil)
	pool.Set("http://127.0.0.1:" + at)
	group := groupcache.NewGroup("tokens", 64<<20, groupcache.GetterFunc(func(context.Context, string, groupcache.Sink) error {
		return errors.New("the other process was not asked")
	}))
	next := 0
	return func(t *testing.T) measurements {
		return measureMedian(t, func() error {
			var token string
			next++
			return group.Get(t.Context(), strconv.Itoa(next), groupcache.StringSink(&token))
		})
	}
}

// serveToken serves one fixed token with net/http over TLS. It does no other work, so its time is
// the lower bound for all HTTPS candidates.
func serveToken(args []string) error {
	return http.ListenAndServeTLS("127.0.0.1:"+args[0], args[1], args[1], http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { //nolint:gosec // only the benchmark connects
		_, _ = io.WriteString(w, sampleToken)
	}))
}

func (e *benchEnv) httpsPeerRound(t *testing.T) func(*testing.T) measurements {
	t.Helper()
	at := freePort(t)
	e.startChild(t, "token", at, e.keyPairFile)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: e.certPool()}}}
	t.Cleanup(client.CloseIdleConnections)
	return func(t *testing.T) measurements {
		return measureMedian(t, func() error {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://127.0.0.1:"+at, nil)
			if err != nil {
				return err
			}
			resp, err := client.Do(req)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			_, err = io.ReadAll(resp.Body)
			return err
		})
	}
}

// certPool returns a pool with the CA of the benchmark's servers.
func (e *benchEnv) certPool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(e.ca.PEM())
	return pool
}

// redisCandidates returns a candidate for each transport of one Redis: TCP, Unix socket and TLS.
func (e *benchEnv) redisCandidates(t *testing.T) (all []benchCandidate) {
	t.Helper()
	secure, socket := freePort(t), filepath.Join(e.Dir(), "redis.sock")
	server, err := e.StartRedis(t.Context(), proctest.FindTools(), "redis", "--unixsocket", socket,
		"--tls-port", secure, "--tls-cert-file", e.keyPairFile, "--tls-key-file", e.keyPairFile, "--tls-ca-cert-file", e.caFile, "--tls-auth-clients", "no")
	must(t, err)
	for _, variant := range []struct {
		name    string
		options goredis.Options
	}{
		{"Redis GET, TCP", goredis.Options{Addr: server.Addr()}},
		{"Redis GET, Unix socket", goredis.Options{Network: "unix", Addr: socket}},
		{"Redis GET, TLS", goredis.Options{Addr: "127.0.0.1:" + secure, TLSConfig: &tls.Config{RootCAs: e.certPool()}}},
	} {
		client := goredis.NewClient(&variant.options)
		t.Cleanup(func() { must(t, client.Close()) })
		must(t, client.Set(t.Context(), "token", sampleToken, 0).Err())
		all = append(all, benchCandidate{variant.name, func(t *testing.T) measurements {
			return measureMedian(t, func() error { return client.Get(t.Context(), "token").Err() })
		}})
	}
	return all
}
