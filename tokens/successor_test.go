package tokens

import (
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

// tenantAt returns the server "archive" at https://HOST. Its tokens are HOST.SECRET.N.
func tenantAt(host string, secret byte) Server {
	server := serverWithSecret(secret, &fakeProvider{respond: func(n int) (provider.Response, error) {
		return grantResponse(fmt.Sprintf("%s.%d.%d", host, secret, n), time.Hour)
	}})
	server.URL = "https://" + host
	server.Client.ClientID = host
	return server
}

// withEachChange runs a test with both ways to change a server, in virtual time.
func withEachChange(t *testing.T, test func(t *testing.T, m *Manager, change func(Server))) {
	t.Helper()
	for name, change := range map[string]func(*testing.T, *Manager, Server){
		"Replace":   replaceWith,
		"SetServer": func(t *testing.T, m *Manager, s Server) { t.Helper(); setServerOnAll(t, []*Manager{m}, s) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, tenantAt("old", 1))
				test(t, m, func(s Server) { change(t, m, s) })
			})
		})
	}
}

// tokenCalls returns every call of a source that yields a token.
func tokenCalls(t *testing.T, s *Source) map[string]func() (string, error) {
	t.Helper()
	adapter := s.OAuth2()
	reveal := func(token Token, err error) (string, error) { return token.Reveal(), err }
	revealNew := func(token Token, _ bool, err error) (string, error) { return token.Reveal(), err }
	return map[string]func() (string, error){
		"Token":      func() (string, error) { return reveal(s.Token(t.Context())) },
		"Proven":     func() (string, error) { return reveal(s.Proven(t.Context())) },
		"Renew":      func() (string, error) { return revealNew(s.Renew(t.Context())) },
		"Invalidate": func() (string, error) { return revealNew(s.Invalidate(t.Context())) },
		"OAuth2": func() (string, error) {
			token, err := adapter.Token()
			if err != nil {
				return "", err
			}
			return token.AccessToken, nil
		},
	}
}

func requireNoToken(t *testing.T, s *Source, want error) {
	t.Helper()
	for name, call := range tokenCalls(t, s) {
		if token, err := call(); !errors.Is(err, want) || !errors.As(err, new(*Error)) {
			t.Errorf("%s returns %q, %v; want %v", name, token, err, want)
		}
	}
	if s.Held().Valid() || s.Status().Valid {
		t.Error("the source still has a valid token")
	}
}

func requireTokensWithPrefix(t *testing.T, s *Source, prefix string) {
	t.Helper()
	for name, call := range tokenCalls(t, s) {
		if token, err := call(); !strings.HasPrefix(token, prefix) {
			t.Errorf("%s returns %q, %v; want %s...", name, token, err, prefix)
		}
	}
}

// echoToken responds with the token that it got as the status text.
var echoToken = mockTransport(func(req *http.Request) *http.Response {
	return &http.Response{StatusCode: http.StatusOK, Status: strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer "), Body: http.NoBody}
})

func tokenSentTo(t *testing.T, transport http.RoundTripper, host string) (string, error) {
	t.Helper()
	resp, err := transport.RoundTrip(newQuery(t, "https://"+host+"/studies"))
	if err != nil {
		return "", err
	}
	return resp.Status, resp.Body.Close()
}

func TestRemovedServer_FailsUntilItIsConfiguredAgain(t *testing.T) {
	for name, remove := range map[string]func(*Manager) error{
		"RemoveServer": func(m *Manager) error { return m.RemoveServer("archive") },
		"Replace":      func(m *Manager) error { return m.Replace(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			withEachChange(t, func(t *testing.T, m *Manager, change func(Server)) {
				source, _ := m.Source("archive")
				transport := source.Transport(echoToken)
				if token, err := tokenSentTo(t, transport, "old"); token != "old.1.1" {
					t.Fatal(token, err)
				}
				if err := remove(m); err != nil {
					t.Fatal(err)
				}
				requireNoToken(t, source, errNotConfigured)
				if token, err := tokenSentTo(t, transport, "old"); !errors.Is(err, errNotConfigured) {
					t.Errorf("the transport sends %q, %v", token, err)
				}
				if err := m.RemoveServer("archive"); !errors.Is(err, errNotConfigured) {
					t.Errorf("the removal of an unknown server returns %v", err)
				}
				change(tenantAt("old", 2))
				if token, err := tokenSentTo(t, transport, "old"); token != "old.2.1" {
					t.Errorf("the transport sends %q, %v", token, err)
				}
				requireTokensWithPrefix(t, source, "old.2.")
			})
		})
	}
}

func TestSourceThatIsPutBack_HasForgottenItsToken(t *testing.T) {
	withEachBackend(t, func(t *testing.T, _ string, join func() backend.Backend) {
		m := mustOpen(t, Config{Backend: join()}, tenantAt("old", 1))
		source, _ := m.Source("archive")
		deleted := provenToken(t, m, "archive")
		if err := errors.Join(m.RemoveServer("archive"), m.Clear(t.Context()), m.Replace([]*Source{source})); err != nil {
			t.Fatal(err)
		}
		if token, err := source.Token(t.Context()); err != nil || token.Reveal() == deleted {
			t.Errorf("got %s, %v", token.Reveal(), err)
		}
	})
}

func TestSource_FollowsItsNameOnlyWithinItsOrigin(t *testing.T) {
	withEachChange(t, func(t *testing.T, m *Manager, change func(Server)) {
		source, _ := m.Source("archive")
		transport := source.Transport(echoToken)
		respelled := tenantAt("old", 2)
		respelled.URL = "https://OLD:443/other/path"
		change(respelled)
		requireTokensWithPrefix(t, source, "old.2.")

		change(tenantAt("new", 3))
		requireNoToken(t, source, errMoved)
		for host, want := range map[string]string{"old": "", "new": "new.3.1"} {
			if token, err := tokenSentTo(t, transport, host); token != want || err != nil {
				t.Errorf("the transport sends %q to %s, want %q; error: %v", token, host, want, err)
			}
		}
	})
}

// sendDuring makes a request to the old origin, runs change while it is under way, and rejects its
// first token. It returns the tokens that the origin got.
func sendDuring(t *testing.T, m *Manager, change func()) (sent []string) {
	t.Helper()
	source, _ := m.Source("archive")
	provenToken(t, m, "archive")
	time.Sleep(time.Minute) // A very new token would be tried again.
	accepted, err := tokenSentTo(t, source.Transport(mockTransport(func(req *http.Request) *http.Response {
		resp := echoToken(req)
		if sent = append(sent, resp.Status); len(sent) == 1 {
			change()
			resp.StatusCode = http.StatusUnauthorized
		}
		return resp
	})), "old")
	if err != nil || accepted == sent[0] {
		t.Errorf("the request ends with %q, %v", accepted, err)
	}
	return sent
}

func TestReplay_StaysWithItsOrigin(t *testing.T) {
	withEachChange(t, func(t *testing.T, m *Manager, change func(Server)) {
		sent := sendDuring(t, m, func() {
			change(tenantAt("new", 2))
			provenToken(t, m, "archive")
		})
		if !slices.Equal(sent, []string{"old.1.1", "old.1.2"}) {
			t.Errorf("the old origin got %q", sent)
		}
	})
}

func TestReplay_GetsARotatedSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, tenantAt("old", 1))
		sent := sendDuring(t, m, func() { setServerOnAll(t, []*Manager{m}, tenantAt("old", 2)) })
		if !slices.Equal(sent, []string{"old.1.1", "old.2.1"}) {
			t.Errorf("the server got %q", sent)
		}
	})
}

func TestReplay_OutlastsTheRemovalOfItsServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mustOpen(t, Config{Backend: newGossipFleet(t)()}, tenantAt("old", 1))
		sent := sendDuring(t, m, func() {
			if err := m.RemoveServer("archive"); err != nil {
				t.Error(err)
			}
		})
		if !slices.Equal(sent, []string{"old.1.1", "old.1.2"}) {
			t.Errorf("the server got %q", sent)
		}
	})
}

func TestConcurrentChanges_LoseNoServerAndMisdirectNoToken(t *testing.T) {
	m := mustOpen(t, Config{Backend: backend.NewMemory(nil)})
	var tenants sync.WaitGroup
	for i := range 4 {
		name := fmt.Sprint("tenant", i)
		transport := &bearerTransport{manager: m, name: name, base: echoToken}
		tenants.Go(func() {
			for round := range 60 {
				server := tenantAt(fmt.Sprint(name, "-", round%2), 1)
				server.Name = name
				_, err := m.SetServer(server)
				if err == nil && round%3 == 0 {
					err = m.RemoveServer(name)
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
		tenants.Go(func() {
			for range 300 {
				if token, _ := tokenSentTo(t, transport, name+"-0"); token != "" && !strings.HasPrefix(token, name+"-0.") {
					t.Errorf("%s-0 got the token %s", name, token)
				}
			}
		})
	}
	tenants.Wait()
	if got := len(m.Sources()); got != 4 {
		t.Errorf("%d servers are left, want 4", got)
	}
}
