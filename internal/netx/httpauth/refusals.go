package httpauth

import (
	"log/slog"
	"net/http"
	"sync"

	"golang.org/x/time/rate"
)

// How many refusals are logged: as many at once as tell somebody who tries passwords from
// somebody who mistyped one, and then one a minute, so that strangers fill no disk.
const (
	denialBurst = 20
	denialRate  = rate.Limit(1.0 / 60) // a second
)

// Refusals logs who was turned away, as an event of the security log. The zero value is
// ready.
type Refusals struct {
	mu       sync.Mutex
	limit    *rate.Limiter
	unlogged int
}

// Note logs that a request was refused, and why. It tells no name that was tried: people
// type passwords there.
func (r *Refusals) Note(log *slog.Logger, req *http.Request, reason string) {
	r.mu.Lock()
	if r.limit == nil {
		r.limit = rate.NewLimiter(denialRate, denialBurst)
	}
	if !r.limit.Allow() {
		r.unlogged++
		r.mu.Unlock()
		return
	}
	unlogged := r.unlogged
	r.unlogged = 0
	r.mu.Unlock()
	log.Warn("credentials refused", "event", "credentials_refused", "address", Address(req), "reason", reason, "unlogged", unlogged)
}
