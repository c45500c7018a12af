package tokens

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// slowStart is a manager whose key derivations each take a second of virtual time.
type slowStart struct {
	*Manager
	t       *testing.T
	backend *serveRecorder
	began   time.Time

	recordMu             sync.Mutex
	order                []string // the servers whose derivation has begun
	running, mostRunning int
}

// withSlowStart starts a manager with the named servers, and runs test once the first derivations
// have begun.
func withSlowStart(t *testing.T, cores int, names []string, test func(t *testing.T, s *slowStart)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &slowStart{t: t, backend: &serveRecorder{Memory: backend.NewMemory(nil)}, began: time.Now()}
		var err error
		if s.Manager, err = New(Config{Backend: s.backend}); err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		s.derivations.cores = func() int { return cores }
		s.configure(names...)
		if err := s.Start(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		test(t, s)
	})
}

func (s *slowStart) server(name string) Server {
	server := testServerConfig(name)
	server.Account = newFakeProvider(time.Hour)
	server.Root = func() []byte {
		s.recordMu.Lock()
		s.order, s.running = append(s.order, name), s.running+1
		s.mostRunning = max(s.mostRunning, s.running)
		s.recordMu.Unlock()
		time.Sleep(time.Second)
		s.recordMu.Lock()
		defer s.recordMu.Unlock()
		s.running--
		if name == "panics" {
			panic("no root")
		}
		return make([]byte, keySize)
	}
	return server
}

// configure replaces the sources as a reload does, keeping those that exist already.
func (s *slowStart) configure(names ...string) {
	var sources []*Source
	for _, name := range names {
		source, ok := s.Source(name)
		if !ok {
			var err error
			if source, err = s.NewSource(s.server(name)); err != nil {
				s.t.Error(err)
			}
		}
		sources = append(sources, source)
	}
	if err := s.Replace(sources); err != nil {
		s.t.Error(err)
	}
}

// call starts a caller of Token, and returns a function that waits for its result.
func (s *slowStart) call(ctx context.Context, name string) (result func() error) {
	source, _ := s.Source(name)
	done := make(chan error, 1)
	go func() { _, err := source.Token(ctx); done <- err }()
	synctest.Wait()
	return func() error { return <-done }
}

func (s *slowStart) wantTokenAt(result func() error, want time.Duration) {
	s.t.Helper()
	if err := result(); err != nil || time.Since(s.began).Truncate(time.Second) != want {
		s.t.Errorf("after %v: %v; want a token after %v", time.Since(s.began), err, want)
	}
}

// wantOrder lets all derivations finish, and checks their order.
func (s *slowStart) wantOrder(want string) {
	s.t.Helper()
	time.Sleep(time.Minute)
	s.recordMu.Lock()
	defer s.recordMu.Unlock()
	if got := strings.Join(s.order, " "); got != want {
		s.t.Errorf("derived %q, want %q", got, want)
	}
}

func TestDerivation_CallersComeFirst(t *testing.T) {
	withSlowStart(t, 1, strings.Fields("a b c d e"), func(t *testing.T, s *slowStart) {
		first, second, third := s.call(t.Context(), "e"), s.call(t.Context(), "c"), s.call(t.Context(), "e")
		s.wantTokenAt(first, 2*time.Second)
		s.wantTokenAt(third, 2*time.Second)
		s.wantTokenAt(second, 3*time.Second)
		s.wantOrder("a e c b d")
	})
}

func TestDerivation_OneAtATimeForEachCore(t *testing.T) {
	for _, c := range []struct{ cores, clients int }{{1, 20}, {4, 200}, {2, 1000}} {
		names := make([]string, c.clients)
		for i := range names {
			names[i] = fmt.Sprintf("s%04d", i)
		}
		withSlowStart(t, c.cores, names, func(t *testing.T, s *slowStart) {
			var results []func() error
			for _, name := range names[len(names)-12:] {
				results = append(results, s.call(t.Context(), name))
			}
			if _, err := s.SetServer(s.server("rotated")); err != nil {
				t.Error(err)
			}
			for _, result := range results {
				if err := result(); err != nil {
					t.Error(err)
				}
			}
			if waited := time.Since(s.began); waited > time.Duration(12/c.cores+2)*time.Second {
				t.Errorf("%+v: the callers waited for %v", c, waited)
			}
			time.Sleep(time.Duration(c.clients) * time.Second)
			synctest.Wait()
			if registered := s.backend.keys[len(s.backend.keys)-1]; s.mostRunning != c.cores || len(s.order) != c.clients+1 || len(registered) != c.clients+1 {
				t.Errorf("%+v: %d derivations, %d at a time, %d keys registered", c, len(s.order), s.mostRunning, len(registered))
			}
		})
	}
}

func TestDerivation_ACallerCanGiveUp(t *testing.T) {
	withSlowStart(t, 1, strings.Fields("a b c d"), func(t *testing.T, s *slowStart) {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		impatient, patient := s.call(ctx, "d"), s.call(t.Context(), "c")
		if e, ok := errors.AsType[*Error](impatient()); !ok || e.Code != provider.CodeTimeout || e.Hint != hintSlowDerivation.String() || !errors.Is(e, context.DeadlineExceeded) {
			t.Errorf("got %#v", e)
		}
		source, _ := s.Source("d")
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://d.example/studies", nil)
		_, transportErr := source.Transport(mockTransport(func(*http.Request) *http.Response { return nil })).RoundTrip(req)
		_, provenErr := source.Proven(ctx)
		_, _, renewErr := source.Renew(ctx)
		_, _, invalidateErr := source.Invalidate(ctx)
		for i, err := range []error{transportErr, provenErr, renewErr, invalidateErr} {
			if !errors.Is(err, context.DeadlineExceeded) || time.Since(s.began) != 100*time.Millisecond {
				t.Errorf("call %d, after %v: %v", i, time.Since(s.began), err)
			}
		}
		s.wantTokenAt(patient, 2*time.Second)
		s.wantOrder("a c d b")
	})
}

func TestDerivation_ARemovedServerIsDerivedOnlyForAWaitingCaller(t *testing.T) {
	withSlowStart(t, 1, strings.Fields("a b c d e"), func(t *testing.T, s *slowStart) {
		ctx, cancel := context.WithCancel(t.Context())
		gone, waiting := s.call(ctx, "c"), s.call(t.Context(), "d")
		cancel()
		if err := gone(); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		withdrawn, _ := s.Source("c")
		s.configure("a", "e")
		if waited := time.Since(s.began); waited != 0 {
			t.Errorf("the reload waited %v for the keys of the start", waited)
		}
		s.wantTokenAt(waiting, 2*time.Second)
		s.wantOrder("a d e")
		if _, err := withdrawn.Token(t.Context()); !errors.Is(err, errNotConfigured) || len(s.cacheKeys()) != 2 {
			t.Errorf("%d keys; a caller that still holds a removed source got %v", len(s.cacheKeys()), err)
		}
	})
}

func TestDerivation_AReloadDoesNotBlockCallers(t *testing.T) {
	withSlowStart(t, 1, strings.Fields("a b"), func(t *testing.T, s *slowStart) {
		var reload sync.WaitGroup
		reload.Go(func() { s.configure("a", "b", "x", "y", "z") })
		synctest.Wait()
		s.wantTokenAt(s.call(t.Context(), "b"), 2*time.Second)
		reload.Wait()
		if slices.ContainsFunc(s.Sources(), func(s *Source) bool { return s.Key() == "" }) {
			t.Error("the reload took effect before its keys were derived")
		}
		s.wantOrder("a b x y z")
	})
}

func TestDerivation_CloseReleasesTheCallers(t *testing.T) {
	withSlowStart(t, 1, strings.Fields("a b c"), func(t *testing.T, s *slowStart) {
		waiting := s.call(t.Context(), "c")
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if err := waiting(); !errors.Is(err, backend.ErrClosed) {
			t.Errorf("got %v", err)
		}
		s.wantOrder("a")
	})
}

func TestDerivation_APanicAffectsOnlyItsServer(t *testing.T) {
	withSlowStart(t, 1, strings.Fields("panics works"), func(t *testing.T, s *slowStart) {
		if err := s.call(t.Context(), "panics")(); !errors.Is(err, errDerivationPanicked) {
			t.Errorf("got %v", err)
		}
		s.wantTokenAt(s.call(t.Context(), "works"), 2*time.Second)
	})
}
