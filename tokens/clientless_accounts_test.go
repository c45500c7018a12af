package tokens

import (
	"context"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// listAccount grants its first element as the token. Comparing two of them with == would panic.
type listAccount []string

func (a listAccount) Fetch(context.Context) (provider.Response, error) {
	return provider.Response{AccessToken: provider.NewSecret(a[0]), Scheme: "Bearer", Lifetime: time.Hour}, nil
}

func (listAccount) Probe(context.Context) error { return nil }

func clientlessServer(name string, account provider.Fetcher) Server {
	return Server{Name: name, Account: account}
}

func TestClientlessAccounts_GetTheirOwnTokens(t *testing.T) {
	withEachBackend(t, func(t *testing.T, _ string, join func() backend.Backend) {
		a := clientlessServer("a", listAccount{"a"})
		b := clientlessServer("b", listAccount{"b"})
		for _, servers := range [][]Server{{a, b}, {b, a}, {a}} {
			m := mustOpen(t, Config{Backend: join()}, servers...)
			if _, err := m.SetServer(clientlessServer("added", listAccount{"added"})); err != nil {
				t.Fatal(err)
			}
			for _, s := range m.Sources() {
				if got := provenToken(t, m, s.Name()); got != s.Name() {
					t.Errorf("server %s has the token of %s", s.Name(), got)
				}
			}
		}
	})
}

func TestClientlessAccounts_ShareATokenOnlyIfTheyAreEqual(t *testing.T) {
	account := newFakeProvider(time.Hour)
	m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, clientlessServer("a", account), clientlessServer("b", account))
	expect := func(when, want string) {
		t.Helper()
		if got := provenToken(t, m, "a") + " " + provenToken(t, m, "b"); got != want {
			t.Errorf("%s, the tokens are %s, want %s", when, got, want)
		}
	}
	expect("at first", "tok-1 tok-1")
	setServerOnAll(t, []*Manager{m}, clientlessServer("a", account))
	expect("after a reload", "tok-1 tok-1")
	for _, name := range []string{"alice", "bob"} {
		setServerOnAll(t, []*Manager{m}, clientlessServer("a", &listAccount{name}))
		expect("after a change of one account", name+" tok-1")
	}
	if err := m.RemoveServer("a"); err != nil {
		t.Fatal(err)
	}
	setServerOnAll(t, []*Manager{m}, clientlessServer("a", listAccount{"successor"}))
	expect("after another account has taken the name", "successor tok-1")
}
