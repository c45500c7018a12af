package tokens

import (
	"fmt"
	"net/http"
	"sync/atomic"
)

// Client returns an HTTP client that adds the named server's token to its requests; see
// Source.Transport. The client follows later changes of that server, by SetServer or by Replace.
// Its requests fail until there is such a server. If the server is removed, the client keeps the
// source that it has last used.
func (m *Manager) Client(server string) *http.Client {
	t := &namedServerTransport{manager: m, name: server, base: http.DefaultTransport}
	t.currentSource()
	return &http.Client{Transport: t}
}

// namedServerTransport looks up its source for each request, because a source that Replace has
// left out keeps its old secret, and misses deletes.
type namedServerTransport struct {
	manager *Manager
	name    string
	base    http.RoundTripper
	last    atomic.Pointer[Source]
}

// RoundTrip implements http.RoundTripper.
func (t *namedServerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	source := t.currentSource()
	if source == nil {
		if req.Body != nil {
			_ = req.Body.Close() // A RoundTripper always closes the body, and the other error matters more.
		}
		return nil, fmt.Errorf("token: server %q is not configured", t.name)
	}
	bearer := bearerTransport{source: source, base: t.base}
	return bearer.RoundTrip(req)
}

// currentSource returns nil if the transport has never seen a server of its name.
func (t *namedServerTransport) currentSource() *Source {
	last := t.last.Load()
	current, isConfigured := t.manager.Source(t.name)
	if !isConfigured {
		return last
	}
	if current != last {
		t.last.CompareAndSwap(last, current)
	}
	return current
}
