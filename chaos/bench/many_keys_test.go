//go:build chaos

package bench

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// These are the columns of the table for many keys.
const (
	colFirstRequests   = "Token requests when all are needed at once"
	colRenewalRequests = "Token requests when all are renewed at once"
	colRestartRequests = "Token requests during a rolling restart"
	colFailedCalls     = "Failed calls"
	colCPUPerKey       = "Processor time for each token (ms)"
)

const (
	manyKeysNodes   = 5
	manyKeys        = 1000
	manyKeysRuns    = 3
	manyKeysLatency = 500 * time.Millisecond
	// A first token has firstLifetime, so it is due for renewal after two thirds of that. Later tokens
	// outlast the run.
	firstLifetime = 57 * time.Second
)

// benchManyKeys counts the token requests of five processes that need 1,000 tokens at the same moment.
func benchManyKeys(t *testing.T) *reportSection {
	out := &reportSection{
		title: "Request 1,000 tokens in five instances at once", wide: true, programs: []string{redisVersion(t)},
		columns: []string{colFirstRequests, colRenewalRequests, colRestartRequests, colFailedCalls, colCPUPerKey},
		about: "Five processes share 1,000 tokens, and each process needs all of them at the same moment. The identity provider responds after 500 ms. " +
			"In the restart, one process after the other stops, starts, waits for `Manager.Ready` and uses all tokens. " +
			"The processor time is that of all five processes and of Redis, when the tokens are first needed. Each figure is the median of three runs.",
	}
	for _, backendName := range []string{"Gossip", "Redis"} {
		c := &benchComparison{name: backendName, noWarmup: true, goals: []benchGoal{
			{candidate: product, column: colFirstRequests, atMost: 1020, hard: true},
			{candidate: product, column: colRenewalRequests, atMost: 1100, hard: true},
			{candidate: product, column: colRestartRequests, atMost: 0, hard: true},
			{candidate: product, column: colFailedCalls, atMost: 0, hard: true},
		}}
		c.candidates = []benchCandidate{{product, func(t *testing.T) (results measurements) {
			t.Run(backendName, func(t *testing.T) { results = measureManyKeys(t, backendName == "Redis") })
			return results
		}}}
		c.runRounds(t, manyKeysRuns)
		out.comparisons = append(out.comparisons, c)
	}
	return out
}

func measureManyKeys(t *testing.T, usesRedis bool) measurements {
	f := startManyKeysFleet(t, usesRedis)
	results := measurements{}
	measure := func(column string, run func()) {
		began := time.Now()
		run()
		took := time.Since(began)
		time.Sleep(2 * time.Second) // A second request for a key may still be under way.
		results[column] = float64(f.requests.Swap(0))
		t.Logf("%s: %v, in %.1f s", column, results[column], took.Seconds())
	}
	usedBefore := f.processorTime(t)
	measure(colFirstRequests, func() { f.useAllTokens(t, f.nodes...) })
	results[colCPUPerKey] = float64((f.processorTime(t) - usedBefore).Milliseconds()) / manyKeys
	time.Sleep(firstLifetime*2/3 - 2*time.Second)
	f.hasRenewals.Store(true)
	measure(colRenewalRequests, func() {
		for began := time.Now(); f.useAllTokens(t, f.nodes...) > 0; time.Sleep(time.Second) {
			if time.Since(began) > time.Minute {
				t.Fatal("not all tokens were renewed")
			}
		}
	})
	measure(colRestartRequests, func() {
		for _, n := range f.nodes {
			f.stopNode(t, n)
			f.startNode(t, n)
			f.useAllTokens(t, n)
		}
	})
	results[colFailedCalls] = float64(f.failedCalls.Load())
	return results
}

// manyKeysFleet is the processes of one run, and their identity provider.
type manyKeysFleet struct {
	env      *benchEnv
	nodes    []*manyKeysNode
	idpURL   string
	redisArg string            // the address of Redis, or "" for gossip
	redis    *proctest.Process // nil for gossip

	hasRenewals atomic.Bool // the provider grants the tokens of the second lifetime
	requests    atomic.Int64
	failedCalls atomic.Int64
}

type manyKeysNode struct {
	controlPort string
	gossipPort  string
	process     *proctest.Process
}

func (n *manyKeysNode) url(path string) string { return "http://127.0.0.1:" + n.controlPort + path }

func startManyKeysFleet(t *testing.T, usesRedis bool) *manyKeysFleet {
	f := &manyKeysFleet{env: newBenchEnv(t)}
	idp := httptest.NewServer(http.HandlerFunc(f.grantToken))
	t.Cleanup(idp.Close)
	f.idpURL = idp.URL
	if usesRedis {
		server, err := f.env.StartRedis(t.Context(), proctest.FindTools(), "redis")
		must(t, err)
		f.redisArg = server.Addr()
		f.redis = server.Process
	}
	for range manyKeysNodes {
		f.nodes = append(f.nodes, &manyKeysNode{controlPort: freePort(t), gossipPort: freePort(t)})
	}
	for _, n := range f.nodes {
		f.startNode(t, n)
	}
	time.Sleep(5 * time.Second) // The gossip members find each other.
	return f
}

// processorTime returns the processor time that the running nodes and Redis have used.
func (f *manyKeysFleet) processorTime(t *testing.T) (total time.Duration) {
	if f.redis != nil {
		total, _ = processGroupCPUAndMemory(t, f.redis)
	}
	for _, n := range f.nodes {
		used, _ := processGroupCPUAndMemory(t, n.process)
		total += used
	}
	return total
}

// The tokens begin with these words, which tell a node their lifetime.
const firstToken, renewedToken = "first", "renewed"

func (f *manyKeysFleet) grantToken(w http.ResponseWriter, _ *http.Request) {
	f.requests.Add(1)
	kind := firstToken
	if f.hasRenewals.Load() {
		kind = renewedToken
	}
	time.Sleep(manyKeysLatency)
	_, _ = fmt.Fprint(w, kind, time.Now().UnixNano())
}

// startNode returns when the node's manager is ready.
func (f *manyKeysFleet) startNode(t *testing.T, n *manyKeysNode) {
	args := []string{f.idpURL, f.redisArg, n.gossipPort}
	for _, peer := range f.nodes {
		args = append(args, "127.0.0.1:"+peer.gossipPort)
	}
	n.process = f.env.startChild(t, "many-keys", n.controlPort, args...)
	_, err := httpGet(t.Context(), n.url("/ready"))
	must(t, err)
}

func (f *manyKeysFleet) stopNode(t *testing.T, n *manyKeysNode) {
	if log := n.process.Log(2 << 10); log != "" {
		t.Log(log)
	}
	_, err := httpGet(t.Context(), n.url("/close"))
	must(t, err)
	n.process.Stop()
}

// useAllTokens makes the nodes use all their tokens at once, and returns how many calls got a token of
// the first lifetime.
func (f *manyKeysFleet) useAllTokens(t *testing.T, nodes ...*manyKeysNode) (unrenewed int64) {
	var sum atomic.Int64
	var all errgroup.Group
	for _, n := range nodes {
		all.Go(func() error {
			text, err := httpGet(t.Context(), n.url("/use"))
			if err != nil {
				return err
			}
			var failed, first int64
			_, err = fmt.Sscan(text, &failed, &first)
			f.failedCalls.Add(failed)
			sum.Add(first)
			return err
		})
	}
	must(t, all.Wait())
	return sum.Load()
}

// twoLifetimesProvider is an httpProvider whose first tokens are short-lived.
type twoLifetimesProvider struct{ httpProvider }

// Fetch implements tokens.Provider.
func (p twoLifetimesProvider) Fetch(ctx context.Context) (provider.Response, error) {
	r, err := p.httpProvider.Fetch(ctx)
	if strings.HasPrefix(r.AccessToken.Reveal(), firstToken) {
		r.Lifetime = firstLifetime
	}
	return r, err
}

// serveManyKeysNode runs one node of a manyKeysFleet.
func serveManyKeysNode(args []string) error {
	controlPort, idpURL, redisAddr, gossipPort, peers := args[0], args[1], args[2], args[3], args[4:]
	m, err := newManyKeysManager(twoLifetimesProvider{httpProvider{idpURL}}, redisAddr, gossipPort, peers)
	if err != nil {
		return err
	}
	if err := m.Start(); err != nil {
		return err
	}
	routes := http.NewServeMux()
	for path, action := range map[string]func(context.Context) error{"/ready": m.Ready, "/close": m.Close} {
		routes.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			if err := action(r.Context()); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		})
	}
	routes.HandleFunc("/use", func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, useAllSources(r.Context(), m)) })
	return http.ListenAndServe("127.0.0.1:"+controlPort, routes) //nolint:gosec // only the benchmark connects
}

func newManyKeysManager(from tokens.Provider, redisAddr, gossipPort string, peers []string) (*tokens.Manager, error) {
	if redisAddr == "" {
		_, m, _, err := newMember("node-"+gossipPort, gossipPort, manyKeys, from, peers...)
		return m, err
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	shared, err := redis.New(redis.Config{Options: redis.Options{Addrs: []string{redisAddr}}, Log: log})
	if err != nil {
		return nil, err
	}
	m, err := tokens.New(tokens.Config{Backend: shared})
	if err != nil {
		return nil, err
	}
	_, err = addSources(m, manyKeys, from)
	return m, err
}

// useAllSources asks all sources for a token at once. It returns two numbers: the calls that have failed,
// and those that got a token of the first lifetime.
func useAllSources(ctx context.Context, m *tokens.Manager) string {
	var failed, first atomic.Int64
	var callers sync.WaitGroup
	for _, source := range m.Sources() {
		callers.Go(func() {
			token, err := source.Token(ctx)
			if err != nil {
				failed.Add(1)
			} else if strings.HasPrefix(token.Reveal(), firstToken) {
				first.Add(1)
			}
		})
	}
	callers.Wait()
	return fmt.Sprint(failed.Load(), first.Load())
}
