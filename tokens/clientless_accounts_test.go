package tokens

import (
	"cmp"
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

func TestClientlessAccounts_KeepThePlainKeyUntilTheyDiffer(t *testing.T) {
	account := &listAccount{"shared"}
	a := clientlessServer("a", account)
	m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, a, clientlessServer("b", account))
	plain := a.credentialWithoutRoot()
	plain.Root = m.roots.unshared
	want, _ := plain.cacheKey()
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

// Each step is an account and the host of the URL. No archive may get the token of an account that
// was never configured for it.
func TestClientlessAccounts_NewArchiveGetsItsOwnToken(t *testing.T) {
	for _, steps := range [][]string{{"a1", "b2"}, {"a1", "b2", "c3"}, {"a1", "b1", "b2"}, {"a1", "a2", "b2", "c3", "d1"}} {
		withEachBackend(t, func(t *testing.T, _ string, join func() backend.Backend) {
			m := mustOpen(t, Config{Backend: join()})
			accounts, configured := make(map[string]*listAccount), make(map[string]bool)
			for _, step := range steps {
				name, host := step[:1], step[1:]
				accounts[name] = cmp.Or(accounts[name], &listAccount{name})
				server := clientlessServer("archive", accounts[name])
				server.URL = "https://host" + host
				setServerOnAll(t, []*Manager{m}, server)
				configured[step] = true
				if token := provenToken(t, m, "archive"); !configured[token+host] {
					t.Errorf("%v: host %s gets the token of account %s", steps, host, token)
				}
			}
		})
	}
}

// A program may create an equal Account at each reload, or move an archive to another address.
func TestClientlessAccounts_OneChangeKeepsTheKey(t *testing.T) {
	for name, change := range map[string]func(*Server){
		"Account": func(s *Server) { s.Account = &listAccount{"a"} },
		"URL":     func(s *Server) { s.URL = "https://moved.example" },
	} {
		server := clientlessServer("archive", &listAccount{"a"})
		m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, server)
		provenToken(t, m, "archive")
		before := m.cacheKeys()[0]
		change(&server)
		setServerOnAll(t, []*Manager{m}, server)
		if m.cacheKeys()[0] != before {
			t.Errorf("another %s has changed the key", name)
		}
	}
}
