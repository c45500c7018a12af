package tokens

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
)

// slowlyDerivedServers returns servers whose keys take as long to derive as real ones.
func slowlyDerivedServers(count int, idp *fakeProvider) (servers []Server) {
	for i := range count {
		s := serverWithSecret(1, idp)
		s.Name = fmt.Sprint("archive-", i)
		s.Client.ClientID = s.Name
		s.Root = func() []byte {
			time.Sleep(130 * time.Millisecond)
			return make([]byte, keySize)
		}
		servers = append(servers, s)
	}
	return servers
}

func TestReady_RollingRestartKeepsAllTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		join, idp := newGossipFleet(t), newFakeProvider(time.Hour)
		servers := slowlyDerivedServers(10, idp)
		old := mustOpen(t, Config{Backend: join()}, servers...)
		for _, s := range servers {
			provenToken(t, old, s.Name)
		}
		next := mustOpen(t, Config{Backend: join()}, servers...)
		if err := next.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, s := range next.Sources() {
			if !s.Held().Valid() {
				t.Errorf("%s has no token", s.Name())
			}
		}
		old.Close(t.Context())
		for _, s := range servers {
			provenToken(t, next, s.Name)
		}
		if idp.requestCount() != len(servers) {
			t.Errorf("%d token requests, want %d", idp.requestCount(), len(servers))
		}
	})
}

func TestReady_RequestsNoTokenAndNeedsNoFleet(t *testing.T) {
	withEachBackend(t, func(t *testing.T, _ string, join func() backend.Backend) {
		idp := newFakeProvider(time.Hour)
		m := mustOpen(t, Config{Backend: join()}, serverWithSecret(1, idp))
		if err := m.Ready(t.Context()); err != nil || m.Sources()[0].Key() == "" || idp.requestCount() > 0 {
			t.Errorf("error %v, key %q, %d token requests", err, m.Sources()[0].Key(), idp.requestCount())
		}
	})
}

func TestReady_FailsIfTheManagerCannotBecomeReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if err := newTestProcess(t, newFakeProvider(time.Hour)).manager.Ready(t.Context()); err == nil {
			t.Error("no error before Start")
		}
		m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, slowlyDerivedServers(1, newFakeProvider(time.Hour))...)
		ctx, cancel := contextWithin(t, time.Millisecond)
		defer cancel()
		if err := m.Ready(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the deadline: %v", err)
		}
		m.Close(t.Context())
		if err := m.Ready(t.Context()); !errors.Is(err, backend.ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	})
}
