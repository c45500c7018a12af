package tokens

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
	"orthanc-oauth/tokens/provider"
)

// manyKeys is more than a store keeps without a reservation.
const manyKeys = 1100

// tenantServers returns servers that each have their own cache key.
func tenantServers(count int, account provider.Fetcher) (servers []Server) {
	for i := range count {
		s := namedServer(fmt.Sprint("tenant", i), 1, account)
		s.Client.Scope = s.Name
		servers = append(servers, s)
	}
	return servers
}

func useAllTokens(t *testing.T, m *Manager) {
	t.Helper()
	if err := m.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, s := range m.Sources() {
		if _, err := s.Token(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func checkNoTokenIsHeld(m *Manager) error {
	for _, s := range m.Sources() {
		if s.Held().Valid() {
			return fmt.Errorf("%s still has a token", s.Name())
		}
	}
	return nil
}

func mustClearAllTokens(t *testing.T, m *Manager) {
	t.Helper()
	if err := m.Clear(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := checkNoTokenIsHeld(m); err != nil {
		t.Fatal(err)
	}
}

func setManyOtherKeys(t *testing.T, b backend.Backend) {
	t.Helper()
	for i := range manyKeys {
		if err := b.Set(t.Context(), fmt.Sprintf("%064x", i), []byte("value"), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
}

func TestManyKeys_AllAreSharedAndCleared(t *testing.T) {
	withEachBackend(t, func(t *testing.T, name string, join func() backend.Backend) {
		if name != "memory" {
			testenv.SkipIfShort(t)
		}
		idp := newFakeProvider(time.Hour)
		servers := tenantServers(manyKeys, idp)
		running := mustOpen(t, Config{Backend: join()}, servers...)
		useAllTokens(t, running)
		started := mustOpen(t, Config{Backend: join()}, servers...)
		useAllTokens(t, started)
		if got := idp.requestCount(); got != manyKeys {
			t.Errorf("%d token requests, want %d", got, manyKeys)
		}
		mustClearAllTokens(t, started)
		waitfor.Success(t, waitfor.HangTimeout, func() error { return checkNoTokenIsHeld(running) })
	})
}

func TestClear_ReachesAllMembersAfterManyOtherKeysWereSet(t *testing.T) {
	withEachBackend(t, func(t *testing.T, name string, join func() backend.Backend) {
		if name == "redis" {
			testenv.SkipIfShort(t) // The scripts of so many keys take seconds in miniredis.
		}
		server := serverWithSecret(1, newFakeProvider(time.Hour))
		first := mustOpen(t, Config{Backend: join()}, server)
		useAllTokens(t, first)
		// Even a store that has forgotten the key would delete the first generation.
		if _, _, err := first.Sources()[0].Renew(t.Context()); err != nil {
			t.Fatal(err)
		}
		second := mustOpen(t, Config{Backend: join()}, server)
		useAllTokens(t, second)
		if name != "gossip" { // The member of a manager takes no other keys.
			setManyOtherKeys(t, first.backend)
			setManyOtherKeys(t, second.backend)
		}

		mustClearAllTokens(t, first)
		waitfor.Success(t, waitfor.HangTimeout, func() error { return checkNoTokenIsHeld(second) })
		if a, b := provenToken(t, first, "archive"), provenToken(t, second, "archive"); a != "tok-3" || b != a {
			t.Errorf("the members use %s and %s, want tok-3", a, b)
		}
	})
}

// unreservingBackend only counts the calls of Serve, so it can evict a configured key.
type unreservingBackend struct {
	backend.Backend
	serveCalls int
}

func (b *unreservingBackend) Serve([]string, backend.Credentials) error {
	b.serveCalls++
	return nil
}

func TestClear_DropsATokenThatTheBackendHasEvicted(t *testing.T) {
	b := &unreservingBackend{Backend: backend.NewMemory(nil)}
	m := mustOpen(t, Config{Backend: b}, serverWithSecret(1, newFakeProvider(time.Hour)))
	useAllTokens(t, m)
	setManyOtherKeys(t, b)
	mustClearAllTokens(t, m)
	if got := provenToken(t, m, "archive"); got != "tok-2" {
		t.Errorf("got %s, want tok-2", got)
	}
}

func TestClear_RightAfterOpenRegistersTheKeysTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		servers := tenantServers(50, refusingAccount{})
		for i, s := range servers {
			servers[i].Root = func() []byte {
				time.Sleep(time.Duration(i+1) * time.Millisecond)
				return s.Root()
			}
		}
		b := &unreservingBackend{Backend: backend.NewMemory(nil)}
		m := mustOpen(t, Config{Backend: b}, servers...)
		mustClearAllTokens(t, m)
		m.registerMu.Lock()
		defer m.registerMu.Unlock()
		if b.serveCalls > 3 { // Start, the background derivation and Clear each make one.
			t.Errorf("the keys were registered %d times", b.serveCalls)
		}
	})
}

// The delete comes from the backend, as that of a peer with the first secret does.
func TestDelete_FindsEveryHolderOfAnEarlierSecretsToken(t *testing.T) {
	withEachBackend(t, func(t *testing.T, _ string, join func() backend.Backend) {
		laterSecrets := map[string][]byte{"unchanged": nil, "once": {2}, "twice": {3, 4}, "put back": {5, 1}}
		servers := tenantServers(1, listAccount{"kept"})
		for name := range laterSecrets {
			servers = append(servers, namedServer(name, 1, listAccount{"deleted"}))
		}
		m := mustOpen(t, Config{Backend: join()}, servers...)
		useAllTokens(t, m)
		for name, secrets := range laterSecrets {
			for _, secret := range secrets {
				setServerOnAll(t, []*Manager{m}, namedServer(name, secret, refusingAccount{}))
			}
		}
		if err := m.Replace(m.Sources()); err != nil {
			t.Fatal(err)
		}

		unchanged, _ := m.Source("unchanged")
		if _, err := m.backend.Delete(t.Context(), unchanged.Key()); err != nil {
			t.Fatal(err)
		}
		if err := checkNoServerHolds("deleted", []*Manager{m}); err != nil {
			t.Error(err)
		}
		if other, _ := m.Source("tenant0"); other.Held().Reveal() != "kept" {
			t.Error("another client has lost its token")
		}
	})
}

// Allocated bytes stand for the work, because the machine's load does not change them.
func TestManyKeys_OpenAndClearDoLinearWork(t *testing.T) {
	bytesPerKey := func(count int) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, tenantServers(count, newFakeProvider(time.Hour))...)
		useAllTokens(t, m)
		mustClearAllTokens(t, m)
		runtime.ReadMemStats(&after)
		return (after.TotalAlloc - before.TotalAlloc) / uint64(count)
	}
	if few, many := bytesPerKey(100), bytesPerKey(1000); many > few+few/8 {
		t.Errorf("a key costs %d bytes among 100, and %d among 1,000", few, many)
	}
}

func TestOpen_WithoutABackendNamesOne(t *testing.T) {
	_, err := Open(Config{})
	if err == nil || !strings.Contains(err.Error(), "backend.NewMemory(nil)") || strings.Contains(err.Error(), "tokens.Open") {
		t.Errorf("got %v", err)
	}
}
