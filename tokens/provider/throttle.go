package provider

import (
	"net/http"
	"sync"
	"time"
)

// Quiet holds the backoff that a token endpoint has imposed on one client with a 429. A provider
// throttles a client, not its individual scopes, so all Resilients of the client should share one
// Quiet. It is safe for concurrent use, and the zero value has no backoff.
type Quiet struct {
	mu    sync.Mutex
	until time.Time
	cause *Error
}

// recordThrottle remembers e if it is a 429 with a retry delay.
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

// activeThrottle returns a copy of the 429 with its remaining delay, or nil if the backoff is over.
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
