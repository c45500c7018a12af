package gossip

import (
	"maps"
	"sync"
	"time"

	"orthanc-oauth/backend"
)

// pruneInterval is the shortest time between two searches of a map for expired elements. A search at
// each insertion would take quadratic time if all keys are inserted at once.
const pruneInterval = time.Second

// expiringSet is a set whose elements expire. It is safe for concurrent use.
type expiringSet[K comparable] struct {
	clock   *backend.Clock
	mu      sync.Mutex
	until   map[K]time.Duration
	pruneAt time.Duration
}

func newExpiringSet[K comparable](clock *backend.Clock) *expiringSet[K] {
	return &expiringSet[K]{clock: clock, until: make(map[K]time.Duration)}
}

// add keeps k in the set for at least d, and reports whether k is new.
func (s *expiringSet[K]) add(k K, d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock.Now()
	if now >= s.pruneAt {
		s.pruneAt = now + pruneInterval
		maps.DeleteFunc(s.until, func(_ K, until time.Duration) bool { return now >= until })
	}
	already := now < s.until[k]
	s.until[k] = max(s.until[k], now+d)
	return !already
}

func (s *expiringSet[K]) has(k K) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.clock.Now() < s.until[k]
}

func (s *expiringSet[K]) remove(k K) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.until, k)
}
