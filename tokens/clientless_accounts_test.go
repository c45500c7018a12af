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
	return Server{Name: name, Account: account, EncryptionKey: []byte("key"), Root: func() []byte { return make([]byte, keySize) }}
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

// Processes of every release look for the token under the plain key.
func TestClientlessAccounts_KeepThePlainKeyUntilTheyDiffer(t *testing.T) {
	account := &listAccount{"shared"}
	a := clientlessServer("a", account)
	plain := a.credentialWithoutRoot()
	plain.Root = a.Root()
	want, _ := plain.cacheKey()
	m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, a, clientlessServer("b", account))
	for _, s := range m.Sources() {
		if provenToken(t, m, s.Name()); s.Key() != want {
			t.Errorf("server %s has the key %s, want %s", s.Name(), s.Key(), want)
		}
	}
	m.SetServer(clientlessServer("a", &listAccount{"own"}))
	if got := provenToken(t, m, "a") + " " + provenToken(t, m, "b"); got != "own shared" {
		t.Errorf("after a change of one account, the tokens are %s", got)
	}
}
