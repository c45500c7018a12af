//go:build chaos

package bench

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
	"golang.org/x/sync/errgroup"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/util/taskgroup"
)

// These are the columns of the recovery table.
const (
	colMedianRecovery  = "Median wait (s)"
	colLongestRecovery = "Longest wait (s)"
	colOutageRequests  = "Most requests for one token in a minute"
)

const (
	// maxOutageRequests is how many token requests a fleet may send for one key in a minute.
	maxOutageRequests = 15
	// recoveryTimeout ends the benchmark if a key gets no token for this long after an outage.
	recoveryTimeout = 3 * time.Minute
	// callerSpread is the period over which the callers of different keys start, so that an outage
	// ends at different moments between two of their token requests.
	callerSpread = 5 * time.Second
)

// recoveryPlan is the size of the recovery benchmark.
type recoveryPlan struct {
	nodes    int           // of a gossip or Redis fleet
	keys     int           // for each outage; each key is one sample
	lifetime time.Duration // of a token
	outages  []providerOutage
}

// providerOutage is one way in which a provider fails.
type providerOutage struct {
	name    string
	refuses bool // connections are refused; otherwise the response is a 503
	length  time.Duration
}

func newRecoveryPlan() recoveryPlan {
	if *sliceFlag {
		return recoveryPlan{nodes: 2, keys: 1, lifetime: 2 * time.Second, outages: []providerOutage{
			{"503 for 4 s", false, 4 * time.Second}, {"Refused for 4 s", true, 4 * time.Second},
		}}
	}
	return recoveryPlan{nodes: 10, keys: 10, lifetime: 10 * time.Second, outages: []providerOutage{
		{"503 for 1 min", false, time.Minute},
		{"503 for 5 min", false, 5 * time.Minute},
		{"Refused for 1 min", true, time.Minute},
		{"Refused for 5 min", true, 5 * time.Minute},
	}}
}

// outageProvider is an identity provider that serves one candidate and has one outage.
type outageProvider struct {
	providerOutage
	idp    *idptest.IdP
	server *idptest.Server
}

// recoveryCandidate is a fleet or a plain client, with a provider for each outage of the plan.
type recoveryCandidate struct {
	name      string
	nodes     int
	keys      int  // for each outage
	bounded   bool // maxOutageRequests applies
	providers []*outageProvider
	// call makes one request that needs a token, on the given node.
	call    func(ctx context.Context, node, outage, key int) error
	results []measurements // by outage
}

// benchRecovery measures how soon a request succeeds after an outage of the identity provider. All
// candidates and all outages run at the same time, because they mostly wait.
func benchRecovery(t *testing.T) *reportSection {
	env, plan := newBenchEnv(t), newRecoveryPlan()
	candidates := plan.startCandidates(t, env)
	for _, c := range candidates {
		must(t, c.warmUp(t.Context()))
	}
	time.Sleep(plan.lifetime) // all tokens expire
	all, ctx := errgroup.WithContext(t.Context())
	for _, c := range candidates {
		for outage := range plan.outages {
			all.Go(func() (err error) {
				c.results[outage], err = c.measureOutage(ctx, outage)
				return err
			})
		}
	}
	must(t, all.Wait())

	section := &reportSection{
		title: "Recovery after an outage of the identity provider", wide: true, programs: []string{redisVersion(t)},
		columns: []string{colMedianRecovery, colLongestRecovery, colOutageRequests},
		details: []string{colMedianRecovery},
		about: fmt.Sprintf("The wait is the time from the end of an outage to the first successful query. "+
			"The provider responds with 503, or refuses connections and so sees no requests. "+
			"Each outage affects %s, which have expired before it begins; the maximum is over these tokens. "+
			"For each token, the fleet gets one query per second, and its sidecars take turns in receiving it. "+
			"Gossip and Redis fleets have %d sidecars, and the memory backend has one. "+
			"x/oauth2 is a single program that requests the token once a second.",
			pluralize(plan.keys, "token"), plan.nodes),
	}
	for i, outage := range plan.outages {
		comparison := &benchComparison{name: outage.name}
		for _, c := range candidates {
			comparison.addResult(c.name, c.results[i])
			if c.bounded {
				comparison.goals = append(comparison.goals, benchGoal{candidate: c.name, column: colOutageRequests, atMost: maxOutageRequests, hard: true})
			}
		}
		section.comparisons = append(section.comparisons, comparison)
	}
	return section
}

// startCandidates starts a fleet with each backend, and x/oauth2.
func (p recoveryPlan) startCandidates(t *testing.T, env *benchEnv) (all []*recoveryCandidate) {
	t.Helper()
	archive := env.startArchive(t)
	for _, cacheBackend := range []string{"gossip", "redis", "memory"} {
		all = append(all, p.startFleet(t, env, archive, cacheBackend))
	}
	return append(all, p.newPlainClient(t))
}

// newCandidate returns a candidate that has only its providers.
func (p recoveryPlan) newCandidate(t *testing.T) *recoveryCandidate {
	t.Helper()
	c := &recoveryCandidate{nodes: 1, keys: p.keys, results: make([]measurements, len(p.outages))}
	for _, outage := range p.outages {
		idp := idptest.New(idptest.Options{Clients: providerClients(), Lifetime: p.lifetime})
		c.providers = append(c.providers, &outageProvider{outage, idp, serve(t, idp)})
	}
	return c
}

// recoveryServerName returns the name of a key's server, which is also its scope.
func recoveryServerName(outage, key int) string { return fmt.Sprintf("pacs-%d-%d", outage, key) }

// startFleet starts sidecars with the given backend.
func (p recoveryPlan) startFleet(t *testing.T, env *benchEnv, archive, cacheBackend string) *recoveryCandidate {
	t.Helper()
	c := p.newCandidate(t)
	c.name = product + ", " + cacheBackend
	servers := map[string]any{}
	for outage, provider := range c.providers {
		for key := range p.keys {
			server := env.serverConfig(archive)
			server["TokenEndpoint"], server["Scope"] = provider.server.URL+"/token", recoveryServerName(outage, key)
			servers[recoveryServerName(outage, key)] = server
		}
	}
	section := map[string]any{"CacheBackend": cacheBackend, "Servers": servers}
	if cacheBackend != "memory" {
		c.nodes = p.nodes
		c.bounded = true
	}
	if cacheBackend == "redis" {
		section["Redis"] = redisSettings(env.startSharedRedis(t, "redis"))
	}
	var sidecars []*proctest.Sidecar
	var ports []string
	for i := range c.nodes {
		nodeName := fmt.Sprint(cacheBackend, "-", i)
		if cacheBackend == "gossip" {
			ports = append(ports, freePort(t))
			section["Gossip"] = gossipSettings(nodeName, ports[i], ports[:1])
		}
		sidecar, err := env.StartSidecar(t.Context(), proctest.SidecarConfig{
			Binary: os.Getenv(binaryVar), Name: nodeName, Section: section,
			Users: usersLine(t), User: user, Password: password, Token: "canary-admin-word",
		})
		must(t, err)
		sidecars = append(sidecars, sidecar)
	}
	c.call = func(ctx context.Context, node, outage, key int) error {
		_, err := sidecars[node].Data.Do(ctx, http.MethodGet, "/"+recoveryServerName(outage, key)+"/studies", "", nil)
		return err
	}
	return c
}

// newPlainClient returns x/oauth2 with one token source for each key.
func (p recoveryPlan) newPlainClient(t *testing.T) *recoveryCandidate {
	t.Helper()
	c, sources := p.newCandidate(t), map[string]oauth2.TokenSource{}
	for outage, provider := range c.providers {
		for key := range p.keys {
			name := recoveryServerName(outage, key)
			sources[name] = (&clientcredentials.Config{
				ClientID: clientID(0), ClientSecret: clientSecret, TokenURL: provider.server.URL + "/token",
				Scopes: []string{name}, AuthStyle: oauth2.AuthStyleInHeader,
			}).TokenSource(t.Context())
		}
	}
	c.name = "x/oauth2"
	c.call = func(_ context.Context, _, outage, key int) error {
		_, err := sources[recoveryServerName(outage, key)].Token()
		return err
	}
	return c
}

// warmUp obtains a token for each key, and uses each provider on each node.
func (c *recoveryCandidate) warmUp(ctx context.Context) error {
	var all errgroup.Group
	for outage := range c.providers {
		all.Go(func() error {
			for i := range max(c.keys, c.nodes) {
				err := proctest.Eventually(ctx, recoveryTimeout, func(ctx context.Context) error { return c.call(ctx, i%c.nodes, outage, i%c.keys) })
				if err != nil {
					return fmt.Errorf("%s, before the outage: %w", c.name, err)
				}
			}
			return nil
		})
	}
	return all.Wait()
}

// measureOutage takes one of the candidate's providers down while all its keys are in use, and
// brings it back.
func (c *recoveryCandidate) measureOutage(ctx context.Context, outage int) (measurements, error) {
	provider := c.providers[outage]
	provider.begin()
	ctx, cancel := context.WithTimeout(ctx, provider.length+recoveryTimeout)
	defer cancel()
	succeededAt := make([]time.Time, c.keys)
	var callers errgroup.Group
	for key := range c.keys {
		callers.Go(func() (err error) {
			taskgroup.Sleep(ctx, callerSpread*time.Duration(2*key+1)/time.Duration(2*c.keys))
			succeededAt[key], err = c.callUntilSuccess(ctx, outage, key)
			return err
		})
	}
	taskgroup.Sleep(ctx, provider.length)
	requests, endedAt := provider.idp.Requests(), time.Now()
	if err := provider.end(); err != nil {
		return nil, err
	}
	if err := callers.Wait(); err != nil {
		return nil, fmt.Errorf("%s, %s: %w", c.name, provider.name, err)
	}
	slices.SortFunc(succeededAt, time.Time.Compare)
	if succeededAt[0].Before(endedAt) {
		return nil, fmt.Errorf("%s, %s: a request succeeded during the outage", c.name, provider.name)
	}
	wait := func(i int) float64 { return succeededAt[i].Sub(endedAt).Seconds() }
	results := measurements{colMedianRecovery: (wait((c.keys-1)/2) + wait(c.keys/2)) / 2, colLongestRecovery: wait(c.keys - 1)}
	if !provider.refuses {
		results[colOutageRequests] = float64(busiestMinute(requests))
	}
	return results, nil
}

// callUntilSuccess uses a key once a second, on each node in turn, and returns the time of the first
// success.
func (c *recoveryCandidate) callUntilSuccess(ctx context.Context, outage, key int) (time.Time, error) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for n := key; ; n++ {
		err := c.call(ctx, n%c.nodes, outage, key)
		if err == nil {
			return time.Now(), nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return time.Time{}, err
		}
	}
}

// begin starts the outage, and forgets the earlier requests.
func (p *outageProvider) begin() {
	p.idp.ResetCounts()
	if p.refuses {
		p.server.Down()
		return
	}
	p.idp.Always(idptest.Response{Kind: idptest.Raw, Status: http.StatusServiceUnavailable})
}

// end makes the provider work again.
func (p *outageProvider) end() error {
	p.idp.Always(idptest.Response{})
	return p.server.Up()
}

// busiestMinute returns the highest number of requests for one key in any minute.
func busiestMinute(requests []idptest.Request) (most int) {
	recent := map[string][]time.Time{} // by key
	for _, r := range requests {
		times := slices.DeleteFunc(recent[r.Key], func(at time.Time) bool { return r.At.Sub(at) >= time.Minute })
		recent[r.Key] = append(times, r.At)
		most = max(most, len(times)+1)
	}
	return most
}
