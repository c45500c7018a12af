package gossip

import (
	"maps"
	"sync"
	"time"

	"orthanc-oauth/backend"
)

// expiringSet is a set whose elements expire. It is safe for concurrent use.
type expiringSet[K comparable] struct {
	clock *backend.Clock
	mu    sync.Mutex
	until map[K]time.Duration
}

func newExpiringSet[K comparable](clock *backend.Clock) *expiringSet[K] {
	return &expiringSet[K]{clock: clock, until: make(map[K]time.Duration)}
}

// add keeps k in the set for at least d, and reports whether k is new.
func (r *expiringSet[K]) add(k K, d time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.clock.Now()
	maps.DeleteFunc(r.until, func(_ K, until time.Duration) bool { return now >= until })
	_, already := r.until[k]
	r.until[k] = max(r.until[k], now+d)
	return !already
}

func (r *expiringSet[K]) has(k K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.clock.Now() < r.until[k]
}

func (r *expiringSet[K]) remove(k K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.until, k)
}
