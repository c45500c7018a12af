package idptest

import (
	"context"
	"net/http"
	"sync"
	"time"
)

// MarkHeader is the header with which a sender labels a request, to find it in Marks later.
const MarkHeader = "Oauth-Test-Mark"

// MarkedRequest is the record of a request with a MarkHeader that reached the archive.
type MarkedRequest struct {
	Mark    string    `json:"mark"`
	Arrived time.Time `json:"arrived"`
	Over    time.Time `json:"over"` // when its response was sent
}

// Marks records the requests that have a MarkHeader. It is safe for concurrent use.
type Marks struct {
	mu   sync.Mutex
	seen []MarkedRequest
}

// Watch returns a handler that calls next and records the marked requests.
func (m *Marks) Watch(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mark, arrived := r.Header.Get(MarkHeader), time.Now()
		next.ServeHTTP(w, r)
		m.mu.Lock()
		defer m.mu.Unlock()
		if mark != "" && len(m.seen) < maxUses {
			m.seen = append(m.seen, MarkedRequest{mark, arrived, time.Now()})
		}
	})
}

// All returns the completed marked requests, in order of completion.
func (m *Marks) All() []MarkedRequest {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append([]MarkedRequest{}, m.seen...)
}

// Marks returns the marked requests that the archive has completed so far.
func (r Remote) Marks(ctx context.Context) ([]MarkedRequest, error) {
	var out []MarkedRequest
	err := callJSON(ctx, r.httpClient(), r.URL+"/marks", "", "", &out)
	return out, err
}
