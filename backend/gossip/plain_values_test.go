package gossip

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"

	"golang.org/x/oauth2"
)

// newEqualMember returns a member of a fleet whose configurations name no port.
func newEqualMember(t *testing.T, network *memnet.Net, i int) *Member {
	t.Helper()
	m, err := NewMember(cluster.Config{
		BindAddr: addrOf(i), Peers: []string{addrOf(0), addrOf(1)}, Secrets: [][]byte{testSecret}, Network: network.Host(addrOf(i)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeMember(m) })
	return m
}

func openManager(m *Member) (*tokens.Manager, error) {
	return tokens.Open(tokens.Config{Backend: m}, tokens.Server{
		Name: "archive", Client: provider.Config{ClientID: "radiology"}, Root: func() []byte { return testSecret },
		Account: provider.FromTokenSource(oauth2.StaticTokenSource(&oauth2.Token{AccessToken: "token"})),
	})
}

func TestPlainValues_ReachAMemberThatJoinsLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, ctx := memnet.New(1), t.Context()
		var members []*Member
		for i := range 3 {
			m := newEqualMember(t, network, i)
			if err := m.Serve([]string{testKey}, nil); err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				if err := m.Set(ctx, testKey, []byte("value"), time.Hour); err != nil {
					t.Fatal(err)
				}
			}
			if e, err := m.Get(ctx, testKey); string(e.Value) != "value" {
				t.Errorf("member %d has %q, %v", i, e.Value, err)
			}
			members = append(members, m)
		}
		if err := members[2].Clear(ctx); err != nil {
			t.Fatal(err)
		}
		for i, m := range members {
			if exists, err := m.Exists(ctx, testKey); exists || err != nil {
				t.Errorf("after Clear, member %d: %v, %v", i, exists, err)
			}
		}
	})
}

func TestPlainValues_FailForAKeyThatCannotBeShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEqualMember(t, memnet.New(1), 0)
		check := func(key string) {
			t.Helper()
			_, deleteErr := m.Delete(t.Context(), key)
			setErr := m.Set(t.Context(), key, []byte("value"), time.Hour)
			if _, isStored := m.store.Get(key); isStored || !errors.Is(setErr, errUnsharedKey) || !errors.Is(deleteErr, errUnsharedKey) {
				t.Errorf("key %s: Set returns %v, and Delete %v", key, setErr, deleteErr)
			}
		}
		check(testKey)
		if m.Serve([]string{testKey, "short"}, nil) == nil {
			t.Error("Serve takes a key that cannot be shared")
		}
		if err := m.Serve([]string{testKey}, nil); err != nil {
			t.Fatal(err)
		}
		check("short")
		check(strings.Repeat("0", 64))
	})
}

func TestPlainValues_NeverMixWithTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, ctx := memnet.New(1), t.Context()
		holder, plain := newEqualMember(t, network, 0), newEqualMember(t, network, 1)
		manager, err := openManager(holder)
		if err != nil {
			t.Fatal(err)
		}
		defer manager.Close(ctx)
		source, _ := manager.Source("archive")
		if _, err := source.Token(ctx); err != nil {
			t.Fatal(err)
		}
		key := source.Key()
		before, _ := holder.Get(ctx, key)
		if holder.Serve([]string{key}, nil) == nil || holder.Set(ctx, key, []byte("value"), time.Hour) == nil {
			t.Error("the member of a manager takes plain values")
		}

		if err := plain.Serve([]string{key}, nil); err != nil {
			t.Fatal(err)
		}
		<-plain.Cluster.Joined()
		if _, err := plain.Get(ctx, key); !errors.Is(err, backend.ErrMiss) {
			t.Errorf("a member without the client secret gets the entry: %v", err)
		}
		for range 3 {
			if err := errors.Join(plain.Set(ctx, key, []byte("value"), time.Hour), plain.Clear(ctx)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Second)
		}
		if after, err := holder.Get(ctx, key); err != nil || !bytes.Equal(after.Value, before.Value) || !source.Held().Valid() {
			t.Errorf("a member without the client secret has changed the token: %v", err)
		}
		if _, err := openManager(plain); err == nil || !strings.Contains(err.Error(), "never both") {
			t.Errorf("a manager on a member with plain values: %v", err)
		}
	})
}
