package admin

import (
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// maxBuckets bounds the addresses that a rate limiter tracks. When it is reached, all buckets are
// reset. That gives an attacker nothing new, because each new address gets a fresh bucket anyway.
const maxBuckets = 4096

// NewRateLimiter returns a function that allows the given number of requests per window, either in
// total or for each remote address. The function returns 0 for an allowed request, and otherwise
// the time to wait. It ignores X-Forwarded-For, which the caller can forge.
func NewRateLimiter(requests int, window time.Duration, perAddress bool) func(*http.Request) time.Duration {
	every := rate.Every(window / time.Duration(max(requests, 1)))
	var mu sync.Mutex
	buckets := map[string]*rate.Limiter{}
	return func(r *http.Request) time.Duration {
		host := ""
		if perAddress {
			host, _, _ = net.SplitHostPort(r.RemoteAddr)
		}
		mu.Lock()
		defer mu.Unlock()
		if buckets[host] == nil {
			if len(buckets) >= maxBuckets {
				clear(buckets)
			}
			buckets[host] = rate.NewLimiter(every, requests)
		}
		reservation := buckets[host].Reserve()
		delay := reservation.Delay()
		if delay > 0 {
			reservation.Cancel() // A refused request does not use up the allowance.
		}
		return delay
	}
}
