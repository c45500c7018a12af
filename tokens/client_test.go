package tokens

import (
	"net/http"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// mockTransport is what a program's test may pass as the base transport.
type mockTransport func(*http.Request) *http.Response

func (respond mockTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	return respond(req), nil
}

func newQuery(t *testing.T, url string) *http.Request {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	return req
}

func replaceWith(t *testing.T, m *Manager, server Server) {
	t.Helper()
	source, err := m.NewSource(server)
	if err == nil {
		err = m.Replace([]*Source{source})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// recordHeaders makes a client send to a mock, and returns a function that makes a request and returns its Authorization.
func recordHeaders(t *testing.T, client *http.Client) func() string {
	t.Helper()
	var header string
	client.Transport.(*bearerTransport).base = mockTransport(func(req *http.Request) *http.Response {
		header = req.Header.Get("Authorization")
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}
	})
	return func() string {
		resp, err := client.Do(newQuery(t, "https://archive.test/studies"))
		if err != nil {
			return err.Error()
		}
		resp.Body.Close()
		return header
	}
}

func TestClient_FollowsItsServer(t *testing.T) {
	oldAccount := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("old", time.Hour) }}
	m := mustOpen(t, Config{Backend: backend.NewMemory(nil)})
	send := recordHeaders(t, m.Client("archive"))
	expect := func(when, want string) {
		t.Helper()
		if got := send(); got != want {
			t.Errorf("%s, the archive gets %q, want %q", when, got, want)
		}
	}
	replaceWith(t, m, serverWithSecret(1, oldAccount))
	expect("after the server is added", "Bearer old")
	replaceWith(t, m, serverWithSecret(2, newFakeProvider(time.Hour)))
	expect("after a new secret", "Bearer tok-1")
	if err := m.Clear(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect("after Clear", "Bearer tok-2")
	if err := m.Replace(nil); err != nil {
		t.Fatal(err)
	}
	expect("after the server is removed", `Get "https://archive.test/studies": token: server "archive": `+errNotConfigured.Error())
	moved := serverWithSecret(2, oldAccount)
	moved.URL = "https://other.test"
	replaceWith(t, m, moved)
	expect("after the server has moved to another origin", "")
}

func TestClient_AllocatesNoMoreThanTheTransportOfItsSource(t *testing.T) {
	m := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, serverWithSecret(1, newFakeProvider(time.Hour)))
	accepted := &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}
	base := mockTransport(func(*http.Request) *http.Response { return accepted })
	req := newQuery(t, "https://archive.test/studies")
	countAllocations := func(transport http.RoundTripper) float64 {
		return testing.AllocsPerRun(100, func() {
			if _, err := transport.RoundTrip(req); err != nil {
				t.Fatal(err)
			}
		})
	}
	source, _ := m.Source("archive")
	named := m.Client("archive").Transport.(*bearerTransport)
	named.base = base
	if got, want := countAllocations(named), countAllocations(source.Transport(base)); got > want {
		t.Errorf("a request costs %v allocations, want %v", got, want)
	}
}
