package admin

import (
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"orthanc-oauth/internal/app/problem"
)

func tooManyWaitersProblem() *problem.Trouble {
	f := problem.Own(http.StatusServiceUnavailable, problem.CodeRequest,
		"too many admin requests are already waiting for a result",
		"try again in a few seconds; if a monitor polls this route, let it poll "+routePrefix+"status, which never waits")
	f.RetryAfter = 5 * time.Second
	return f
}

// maxBuckets bounds the addresses a Limit remembers; beyond that all are
// forgotten, which a caller with that many addresses could have had anyway.
const maxBuckets = 4096

// NewLimit returns a check that lets a number of requests through per window:
// all together, or each remote address for itself. It returns 0, or how long to wait.
// X-Forwarded-For does not count: it is the caller's own word.
func NewLimit(requests int, window time.Duration, perAddress bool) func(*http.Request) time.Duration {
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
			reservation.Cancel() // who is turned away takes nobody's turn
		}
		return delay
	}
}
