//go:build chaos

package bench

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/util/taskgroup"
)

// These are the columns of the table about CPU limits.
const (
	colLimitedTokens  = "Tokens requested"
	colLimitedMedian  = "Median wait (s)"
	colLimitedLongest = "Longest wait (s)"
	colFailedQueries  = "Failed queries"
	colLimitedAlarms  = "Log lines that wrongly blame Redis or a peer"
)

const limitedClients = 20

// falseAlarms are the log messages with which an instance blames Redis or a peer.
var falseAlarms = []string{"redis unavailable", "peer not responding", "member left or stopped responding", "invalid data from peer"}

// cpuLimitScenario is one way to start instances under a CPU limit.
type cpuLimitScenario struct {
	name    string
	backend string
	warm    int // instances without a limit that hold all tokens beforehand
	limited int // instances that then start under the limit
}

// benchCPULimit starts sidecars with many clients under a CPU limit.
func benchCPULimit(t *testing.T) *reportSection {
	cgroups := findCgroupParent(t)
	out := &reportSection{
		title:    "Start under a CPU limit",
		wide:     true,
		programs: []string{redisVersion(t)},
		columns:  []string{colLimitedTokens, colLimitedMedian, colLimitedLongest, colFailedQueries, colLimitedAlarms},
		about: fmt.Sprintf("Each starting sidecar has %d OAuth2 clients and runs in a cgroup with a CPU limit of 100m. "+
			"As soon as it listens, it gets one query for each client, in random order. The queries spend nearly all of their wait on the derivation of keys. "+
			"The instances of a warm fleet have no limit and hold all tokens. Each figure is from one run.", limitedClients),
	}
	for _, scenario := range []cpuLimitScenario{
		{name: "Three gossip instances start", backend: "gossip", limited: 3},
		{name: "One joins a warm gossip fleet", backend: "gossip", warm: 2, limited: 1},
		{name: "One joins a warm Redis", backend: "redis", warm: 1, limited: 1},
	} {
		t.Run(scenario.name, func(t *testing.T) {
			results := scenario.measure(t, cgroups)
			scenario.checkCounts(t, results)
			c := &benchComparison{name: scenario.name}
			c.addResult(product, results)
			out.comparisons = append(out.comparisons, c)
		})
	}
	return out
}

// checkCounts fails the test for a needless token, a failed query or a false alarm.
func (s cpuLimitScenario) checkCounts(t *testing.T, got measurements) {
	t.Helper()
	want := measurements{colLimitedTokens: 0, colFailedQueries: 0, colLimitedAlarms: 0}
	if s.warm == 0 {
		want[colLimitedTokens] = limitedClients
	}
	for column, value := range want {
		if got[column] != value {
			t.Errorf("%s: %v, want %v", column, got[column], value)
		}
	}
}

// measure runs the scenario once.
func (s cpuLimitScenario) measure(t *testing.T, cgroups cgroupParent) measurements {
	t.Helper()
	binary := os.Getenv(binaryVar)
	var programs []string
	for range s.limited { // before newBenchEnv, whose cleanup must end the processes first
		programs = append(programs, cgroups.limitedProgram(t, binary))
	}
	env := newBenchEnv(t)
	idp := idptest.New(idptest.Options{Clients: providerClients()}) // unlike the default provider, it lets us read its counts
	var err error
	env.provider, err = idptest.Listen(idp, idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(env.provider.Close)
	configs := s.sidecarConfigs(t, env)
	env.startAndQuery(t, configs[:s.warm], slices.Repeat([]string{binary}, s.warm))
	tokensBefore := idp.Counts().Granted
	got := env.startAndQuery(t, configs[s.warm:], programs)
	alarms := 0
	for _, p := range env.Processes() {
		for _, message := range falseAlarms {
			alarms += strings.Count(p.Log(1<<20), message)
		}
	}
	slices.Sort(got.waits)
	middle := len(got.waits) / 2 // the number of waits is even
	return measurements{
		colLimitedTokens:  float64(idp.Counts().Granted - tokensBefore),
		colLimitedMedian:  (got.waits[middle-1] + got.waits[middle]).Seconds() / 2,
		colLimitedLongest: slices.Max(got.waits).Seconds(),
		colFailedQueries:  float64(got.failures),
		colLimitedAlarms:  float64(alarms),
	}
}

// sidecarConfigs starts an archive, and Redis if the scenario needs it. It returns the
// configurations of the warm instances and then those of the limited ones.
func (s cpuLimitScenario) sidecarConfigs(t *testing.T, env *benchEnv) (configs []proctest.SidecarConfig) {
	t.Helper()
	archive := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/dicom+json")
		_, _ = io.WriteString(w, "[]")
	}))
	t.Cleanup(archive.Close)
	common := map[string]any{"CacheBackend": s.backend, "Servers": env.serversWithOwnClients(t, archive.URL, limitedClients)}
	if s.backend == "redis" {
		redis, err := env.StartRedis(t.Context(), proctest.FindTools(), "redis")
		must(t, err)
		common["Redis"] = map[string]any{"Host": redis.Host, "Port": redis.Port}
	}
	var peers []string
	for range s.warm + s.limited {
		peers = append(peers, "127.0.0.1:"+freePort(t))
	}
	for i, addr := range peers {
		name, section := fmt.Sprint("sidecar-", i), maps.Clone(common)
		if s.backend == "gossip" {
			port, err := strconv.Atoi(strings.TrimPrefix(addr, "127.0.0.1:"))
			must(t, err)
			section["Gossip"] = map[string]any{
				"Name": name, "BindAddr": "127.0.0.1", "BindPort": port, "Peers": peers,
				"SecretKey": base64.StdEncoding.EncodeToString([]byte("canary-gossip-word-of-the-bench!")),
			}
		}
		configs = append(configs, proctest.SidecarConfig{
			Name: name, Section: section, Users: usersLine(t), User: user, Password: password, Token: "canary-admin-word",
		})
	}
	return configs
}

// firstQueries holds the outcome of the first query for each client at each instance.
type firstQueries struct {
	mu       sync.Mutex
	waits    []time.Duration // from the first attempt until the success
	failures int
}

// startAndQuery starts sidecars together, and sends each of them one query for every client.
func (e *benchEnv) startAndQuery(t *testing.T, configs []proctest.SidecarConfig, programs []string) *firstQueries {
	t.Helper()
	// Without SHA instructions, a processor can need ten seconds for each key under the limit.
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	var all errgroup.Group
	queries := new(firstQueries)
	for i, cfg := range configs {
		cfg.Binary = programs[i]
		all.Go(func() error {
			sidecar, err := e.StartSidecar(ctx, cfg)
			if err != nil {
				return err
			}
			for _, client := range rand.Perm(limitedClients) {
				all.Go(func() error { return queries.repeatUntilSuccess(ctx, sidecar, client) })
			}
			return nil
		})
	}
	must(t, all.Wait())
	return queries
}

// repeatUntilSuccess queries the archive of one client, and records the wait and the failures.
func (q *firstQueries) repeatUntilSuccess(ctx context.Context, sidecar *proctest.Sidecar, client int) error {
	began := time.Now()
	for failures := 0; ; failures++ {
		_, err := sidecar.Data.Do(ctx, http.MethodGet, fmt.Sprintf("/archive-%d/studies", client), "", nil)
		if err == nil {
			q.mu.Lock()
			defer q.mu.Unlock()
			q.waits, q.failures = append(q.waits, time.Since(began)), q.failures+failures
			return nil
		}
		if !taskgroup.Sleep(ctx, time.Second) {
			return err
		}
	}
}
