//go:build chaos

package bench

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// The columns of a cold fleet.
const (
	toProvider = "requests to the provider"
	beyond     = "last caller beyond its 100 ms, ms"
	slowest    = "slowest round, ms"
	inTime     = "rounds within 30 ms, %"
)

// What a cold fleet by gossip is: so many processes and callers of each, and keys that
// nobody has asked for, the first of which make the connections that a fleet keeps.
const (
	coldNodes   = 10
	coldCallers = 200
	coldKeys    = 60 // metadata names 64
	coldWarm    = 10

	providerTakes = 100 * time.Millisecond
	allowed       = 30 * time.Millisecond
)

// coldFleet has 2,000 callers ask ten processes for a token that nobody has.
func coldFleet(t *testing.T) *section {
	redis := newSuite(t, "backend/redis")
	byRedis := func(benchmark string) func(*testing.T) figures {
		return func(t *testing.T) figures {
			f := redis.run(t, benchmark+"$", "-test.benchtime", "20x")[benchmark]
			return figures{toProvider: f["idp-calls/op"], beyond: f["p50-ms-over-idp"], slowest: f["worst-ms-over-idp"], inTime: f["%-within-30-ms"]}
		}
	}
	out := &section{
		title: "Ten instances that all need a token at once", columns: []string{toProvider, beyond, slowest, inTime}, details: []string{slowest, inTime}, why: coldWhy,
		about: fmt.Sprintf("200 callers each; the provider needs 100 ms; %d rounds a turn with gossip, 20 with Redis. Without a lock, Redis is a plain cache.", coldKeys-coldWarm),
		contests: []*contest{
			{name: "gossip", entrants: []entrant{{product, newStage(t).coldGossip(t)}}},
			{name: "Redis", entrants: []entrant{{product, byRedis("ColdFleet/up")}, {"without a lock", byRedis("ColdFleet/unlocked")}}},
		},
	}
	for _, c := range out.contests {
		c.afresh = true
		c.goals = []goal{{entrant: product, column: toProvider, most: 1, hard: true}, {entrant: product, column: inTime, least: 99}}
		c.hold(t, rounds())
	}
	return out
}

// slowly is a provider that grants at its own pace.
type slowly struct{ url string }

// Fetch implements tokens.Provider.
func (s slowly) Fetch(ctx context.Context) (provider.Response, error) {
	token, err := get(ctx, s.url)
	return provider.Response{AccessToken: provider.NewSecret(token), Scheme: "Bearer", Lifetime: time.Hour}, err
}

// Probe implements tokens.Provider.
func (slowly) Probe(context.Context) error { return nil }

func get(ctx context.Context, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, text)
	}
	return string(text), err
}

// serveCold is one node of a fleet: at /members it tells how many it sees, and at /N it
// lets all its callers ask for key N and tells how long the last of them waited.
func serveCold(args []string) error {
	at, first := args[1], args[2]
	member, m, _, err := newMember("node-"+at, at, coldKeys, slowly{args[3]}, "127.0.0.1:"+first)
	if err != nil {
		return err
	}
	if err := m.Start(); err != nil {
		return err
	}
	return http.ListenAndServe("127.0.0.1:"+args[0], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { //nolint:gosec // nobody else talks to it
		text, err := coldAnswer(member, m, strings.TrimPrefix(r.URL.Path, "/"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, _ = io.WriteString(w, text)
	}))
}

func coldAnswer(member *gossip.Member, m *tokens.Manager, what string) (string, error) {
	if what == "members" {
		return strconv.Itoa(len(member.Cluster.Members())), nil
	}
	source, ok := m.Source("server-" + what)
	if !ok {
		return "", fmt.Errorf("no key %q", what)
	}
	var callers errgroup.Group
	began := time.Now()
	for range coldCallers {
		callers.Go(func() error { _, err := source.Token(context.Background()); return err })
	}
	err := callers.Wait()
	return time.Since(began).String(), err
}

// coldGossip returns a turn of a fleet of processes that has just started.
func (s *stage) coldGossip(t *testing.T) func(*testing.T) figures {
	t.Helper()
	var calls atomic.Int64
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		n := calls.Add(1)
		time.Sleep(providerTakes)
		_, _ = fmt.Fprint(w, "token-", n)
	}))
	t.Cleanup(idp.Close)
	return func(t *testing.T) figures {
		var nodes []string // where they are asked
		var all []*proctest.Process
		first := port(t)
		for i := range coldNodes {
			control, at := port(t), first
			if i > 0 {
				at = port(t)
			}
			all = append(all, s.child(t, "cold", control, at, first, idp.URL))
			nodes = append(nodes, "http://127.0.0.1:"+control+"/")
		}
		defer func() {
			for _, p := range all {
				p.Stop()
			}
		}()
		must(t, proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error {
			for _, node := range nodes {
				if n, err := get(ctx, node+"members"); err != nil || n != strconv.Itoa(coldNodes) {
					return fmt.Errorf("%s members, %w", n, err)
				}
			}
			return nil
		}))
		var took []time.Duration
		for key := range coldKeys {
			if key == coldWarm {
				calls.Store(0)
				took = nil
			}
			took = append(took, coldRound(t, nodes, key))
		}
		return coldFigures(took, float64(calls.Load()))
	}
}

// coldRound returns how long the last of all callers waited beyond the provider's time.
func coldRound(t *testing.T, nodes []string, key int) (last time.Duration) {
	t.Helper()
	took := make([]time.Duration, len(nodes))
	var all errgroup.Group
	for i, node := range nodes {
		all.Go(func() error {
			text, err := get(t.Context(), node+strconv.Itoa(key))
			if err == nil {
				took[i], err = time.ParseDuration(text)
			}
			return err
		})
	}
	must(t, all.Wait())
	return slices.Max(took) - providerTakes
}

func coldFigures(took []time.Duration, calls float64) figures {
	slices.Sort(took)
	within := 0
	for _, d := range took {
		if d <= allowed {
			within++
		}
	}
	n := len(took)
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	return figures{toProvider: calls / float64(n), beyond: ms(took[n/2]), slowest: ms(took[n-1]), inTime: 100 * float64(within) / float64(n)}
}
