package admin

import "sync"

// threadBudget bounds the callers that wait in all routes together. In the plugin each of them
// holds one of Orthanc's HTTP threads, and without a free thread Orthanc answers nothing at all.
type threadBudget struct {
	total    int
	reserved int // This part of total is not available to routes that wait for a provider or an archive.

	mu    sync.Mutex
	inUse int
}

// newThreadBudget returns a budget of at least two threads, one of which is reserved. The reserve
// lets an operator reload or resend while a monitor polls a silent provider.
func newThreadBudget(maxWaiters int) *threadBudget {
	total := max(maxWaiters, 2)
	return &threadBudget{total: total, reserved: max(total/5, 1)}
}

// tryAcquire takes a thread without waiting. If it succeeds, the caller must call release.
func (b *threadBudget) tryAcquire(mayUseReserve bool) bool {
	limit := b.total
	if !mayUseReserve {
		limit -= b.reserved
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.inUse >= limit {
		return false
	}
	b.inUse++
	return true
}

func (b *threadBudget) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inUse--
}
