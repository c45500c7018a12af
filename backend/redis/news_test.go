package redis_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// numbered is a provider that grants another token each time, as soon as what
// ready returns is there.
type numbered struct {
	calls atomic.Int32
	ready func() <-chan error // nil: at once
}

func (n *numbered) Fetch(context.Context) (provider.Response, error) {
	token := fmt.Sprintf("canary-token-%d", n.calls.Add(1))
	if n.ready != nil {
		if err := <-n.ready(); err != nil {
			return provider.Response{}, err
		}
	}
	return provider.Response{AccessToken: provider.NewSecret(token), Scheme: "Bearer", Lifetime: time.Hour}, nil
}

// Probe implements tokens.Provider.
func (*numbered) Probe(context.Context) error { return nil }

// near is a near cache over a member of its own.
func near(t *testing.T, cfg redis.Config, p tokens.Provider) (*tokens.Source, *redis.Redis) {
	t.Helper()
	m := member(t, cfg)
	manager, err := tokens.New(tokens.Config{Backend: m, BackendName: "redis", Clock: backend.NewClock(nil)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = manager.Close(context.Background()) })
	source, err := manager.Set(tokens.SourceConfig{Name: "pacs", Provider: p, Credential: tokens.Credential{
		TokenEndpoint: "https://idp/token", ClientID: "orthanc", Root: []byte("0123456789abcdef0123456789abcdef"),
	}})
	if err != nil {
		t.Fatal(err)
	}
	m.SetKeys(manager.Keys())
	_, _ = m.Get(t.Context(), key) // it listens from here on
	return source, m
}

func held(t *testing.T, s *tokens.Source) tokens.Token {
	t.Helper()
	token, err := s.Token(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// listeners waits until n nodes listen.
func listeners(t *testing.T, s *redistest.Server, n int) {
	t.Helper()
	eventually(t, func() error {
		return want(s.Do("PUBLISH", prefix+"filled", "anybody?") == strconv.Itoa(n), "not all listen")
	})
}

// scripts returns how many scripts the server has run.
func scripts(s *redistest.Server) (n int) {
	for line := range strings.Lines(s.Do("INFO", "commandstats")) {
		if stats, ok := strings.CutPrefix(line, "cmdstat_evalsha:calls="); ok {
			digits, _, _ := strings.Cut(stats, ",")
			n, _ = strconv.Atoi(digits)
		}
	}
	return n
}

// guarded is a request to a server that refuses one token.
type guarded struct {
	refuses backend.ID
	once    bool // it is an upload, which cannot be sent again
}

func (g guarded) Repeatable() bool { return !g.once }
func (g guarded) Rewind() bool     { return !g.once }

func (guarded) Strays(*http.Response) bool { return false }

func (g guarded) Send(t tokens.Token) (*http.Response, error) {
	status := http.StatusOK
	if t.ID() == g.refuses {
		status = http.StatusUnauthorized
	}
	return &http.Response{StatusCode: status, Body: http.NoBody}, nil
}

// send sends a request, and says so if it is refused.
func send(t *testing.T, source *tokens.Source, g guarded) error {
	req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "https://pacs/studies", nil)
	resp, outcome, err := source.Exchange(req, g)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d: %w", resp.StatusCode, outcome.Cause)
	}
	return err
}

// 1. A's token is refused, and the provider takes its time.
// 2. B and C have uploads to the same server, which can be sent once only. They
// have heard, and wait.
// 3. The provider answers, and the uploads are sent with its token; or it says no,
// and they are sent as they are.
func TestNews_UploadsElsewhereWaitForTheEndOfAComplaint(t *testing.T) {
	for _, refusal := range []error{nil, errors.New("no")} {
		t.Run(fmt.Sprintf("%v", refusal), func(t *testing.T) {
			t.Parallel()
			s := redistest.Start(t)
			p := &numbered{}
			var heard atomic.Int32
			var sources []*tokens.Source
			for range 3 {
				source, m := near(t, on(s), p)
				m.Watch(func(_ string, c backend.Change) {
					if c.Replacing.Refused != nil {
						heard.Add(1)
					}
				})
				sources = append(sources, source)
			}
			listeners(t, s, len(sources))
			dead := held(t, sources[0]).ID()
			for _, source := range sources {
				held(t, source)
			}
			<-time.After(2100 * time.Millisecond) // a younger token would be tried once more
			answer := make(chan error, 1)
			p.ready = func() <-chan error { return answer }
			first := make(chan error, 1)
			go func() { first <- send(t, sources[0], guarded{refuses: dead}) }()
			eventually(t, func() error { return want(heard.Load() == 2, fmt.Sprintf("%d have heard", heard.Load())) })

			uploads := make(chan error, 2)
			for _, source := range sources[1:] {
				go func() { uploads <- send(t, source, guarded{refuses: dead, once: true}) }()
			}
			select {
			case err := <-uploads:
				t.Fatalf("an upload did not wait: %v", err)
			case <-time.After(100 * time.Millisecond):
			}
			began := time.Now()
			answer <- refusal
			for range cap(uploads) {
				if err := <-uploads; (err == nil) != (refusal == nil) {
					t.Errorf("an upload: %v", err)
				}
			}
			if took := time.Since(began); took > backend.FlightBudget/2 {
				t.Errorf("uploads waited for %v after the end", took)
			}
			if err := <-first; (err == nil) != (refusal == nil) {
				t.Errorf("the request that was refused: %v", err)
			}
		})
	}
}

// One node's token is refused and replaced. Every other near cache hears of it and
// looks once; none is refused itself.
func TestNews_EveryNearCacheLearnsOfAReplacement(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	p := &numbered{}
	var sources []*tokens.Source
	for range 5 {
		source, _ := near(t, on(s), p)
		sources = append(sources, source)
	}
	listeners(t, s, len(sources))
	before := scripts(s)
	first := held(t, sources[0])
	eventually(t, func() error {
		return want(scripts(s)-before == 2+len(sources)-1, "not all have heard of the first")
	})
	for _, source := range sources {
		if held(t, source).ID() != first.ID() {
			t.Fatal("not one token")
		}
	}
	before = scripts(s)
	if err := send(t, sources[0], guarded{refuses: first.ID()}); err != nil {
		t.Fatal(err)
	}
	replaced, second := time.Now(), held(t, sources[0])
	for i, source := range sources {
		eventually(t, func() error {
			id := held(t, source).ID()
			return want(id == second.ID(), fmt.Sprintf("node %d still sends %v, want %v", i, id, second.ID()))
		})
	}
	t.Logf("all have it %v after the answer", time.Since(replaced))
	// Enter, store, confirm, and a look of each that hears of it.
	if n := scripts(s) - before; n != 3+len(sources)-1 {
		t.Errorf("%d scripts of %d nodes", n, len(sources))
	}
	if n := p.calls.Load(); n != 2 {
		t.Errorf("%d acquisitions, want 2", n)
	}
}

func TestNews_FloodOfMessagesIsNoneOfReads(t *testing.T) {
	s := redistest.Start(t)
	m := member(t, on(s))
	must(t, m, backend.Stamp{}, (&idp{}).fill)
	listeners(t, s, 1)
	var newest atomic.Uint64
	m.Watch(func(_ string, c backend.Change) { newest.Store(max(newest.Load(), c.Entry.Gen)) })
	began, before := time.Now(), scripts(s)
	for range 500 {
		s.Do("PUBLISH", prefix+"filled", key)
	}
	s.Do("SET", valueKey(), "oo1 0000000000000009 "+strings.Repeat("ab", 16)+" px=3600000\nx", "PX", "3600000")
	s.Do("PUBLISH", prefix+"filled", key)
	eventually(t, func() error {
		return want(newest.Load() == 9, fmt.Sprintf("told of generation %d, want 9", newest.Load()))
	})
	if n, most := scripts(s)-before, 3+int(time.Since(began)/(20*time.Millisecond)); n > most {
		t.Errorf("%d reads in %v, want at most %d", n, time.Since(began), most)
	}
}

// 1. A hears nothing, and does not notice: it needs nothing.
// 2. Its token is replaced.
// 3. It listens again, and is told by what it then reads.
func TestNews_WhatWasSaidToNobodyIsLearnedOnceOneListens(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	p := &numbered{}
	var wire link
	cfg := on(s)
	cfg.Options.Dial = wire.dial
	a, m := near(t, cfg, p)
	b, _ := near(t, on(s), p)
	held(t, a)
	held(t, b)
	listeners(t, s, 2)
	wire.down()
	second, _, err := b.Invalidate(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	wire.up()
	eventually(t, func() error {
		return want(held(t, a).ID() == second.ID(), "a still sends what has been deleted")
	})
	if ok, reason, _ := m.State(); !ok {
		t.Errorf("redis counts as %s", reason)
	}
	if n := p.calls.Load(); n != 2 {
		t.Errorf("%d acquisitions, want 2", n)
	}
}

// Redis restarts without its data before anybody asks it for anything. The node
// that listened gives back what it holds, so that one which starts need not
// acquire.
func TestNews_UnnoticedRestartIsFilledAgain(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	a := member(t, on(s))
	p := &idp{}
	first := must(t, a, backend.Stamp{}, p.fill)
	listeners(t, s, 1)
	s.Kill()
	s.Run()
	found(t, s, first.Stamp)
	if e := must(t, member(t, on(s)), backend.Stamp{}, p.fill); e.Stamp != first.Stamp {
		t.Errorf("found %v, want %v", e.Stamp, first.Stamp)
	}
	p.asked(t, 1)
}

// An ACL without channels: nobody is told, so a node sends the replaced token once
// more, and its own 401 costs a look and no acquisition.
func TestNews_WithoutChannelsAComplaintAdopts(t *testing.T) {
	s := redistest.Start(t)
	s.Do("ACL", "SETUSER", "mute", "on", ">pw", "~*", "resetchannels", "+@all")
	cfg := on(s)
	cfg.Options.Username, cfg.Options.Password = "mute", redis.NewSecret("pw")
	a, b := member(t, cfg), member(t, cfg)
	p := &idp{}
	first := must(t, a, backend.Stamp{}, p.fill)
	must(t, b, backend.Stamp{}, p.fill)
	second := replaced(t, a, complaint(first.Stamp, x), p.fill)
	for _, server := range []backend.Server{x, y} {
		if e := replaced(t, b, complaint(first.Stamp, server), p.fill); e.Stamp != second.Stamp {
			t.Errorf("adopted %v, want %v", e.Stamp, second.Stamp)
		}
	}
	p.asked(t, 2)
	if ok, reason, _ := b.State(); !ok {
		t.Errorf("without channels redis counts as %s", reason)
	}
}
