package provider

import (
	"net/http"
	"sync"
	"time"
)

// Quiet is what one client was asked for by a 429, at one token endpoint. A provider
// throttles a client and not its scopes, so all Resilients of the client share one.
// It is safe for concurrent use; the zero value asks for nothing.
type Quiet struct {
	mu    sync.Mutex
	until time.Time
	cause *Error
}

// recordThrottle remembers a 429 that names a time.
func (q *Quiet) recordThrottle(e *Error) {
	if q == nil || e.Status != http.StatusTooManyRequests || e.RetryAfter <= 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if until := time.Now().Add(e.RetryAfter); until.After(q.until) {
		q.until, q.cause = until, e
	}
}

// activeThrottle returns the 429 with what is left of its time, or nil.
func (q *Quiet) activeThrottle() *Error {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	left := time.Until(q.until)
	if left <= 0 {
		return nil
	}
	e := *q.cause
	e.RetryAfter, e.Requests, e.unsent = left, 0, true
	return &e
}
