package tokens

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/tokens/provider"
)

// checkEarlyExpiryWarning checks that the process logged the warning exactly once, or not at all if
// want is false.
func (p *testProcess) checkEarlyExpiryWarning(want bool) {
	p.t.Helper()
	n := strings.Count(p.log.String(), "archive repeatedly rejects tokens before they expire")
	if want && n != 1 || !want && n != 0 {
		p.t.Errorf("logged %d times, want %v", n, want)
	}
}

// acceptOnlyNewest makes the server accept only the provider's latest token, as if the provider
// kept one live token per client.
func (s *fakeServer) acceptOnlyNewest(p *fakeProvider) {
	s.status = func(token string) int {
		if token == fmt.Sprintf("tok-%d", p.requestCount()) {
			return http.StatusOK
		}
		return http.StatusUnauthorized
	}
}

// Two processes that do not share revoke each other's tokens. Neither knows about the other.
func TestEndsEarly_WarnsIfProcessesDoNotShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		peer, proc := newTestProcess(t, p), newTestProcess(t, p)
		x, y := peer.addServer("x"), proc.addServer("x")
		x.acceptOnlyNewest(p)
		y.acceptOnlyNewest(p)
		x.latency, y.latency = time.Millisecond, time.Millisecond
		for n := range 2 * 20 {
			var wg sync.WaitGroup
			for range 3 {
				wg.Go(func() {
					if r := []*fakeServer{x, y}[n%2].get(); r.status != http.StatusOK {
						t.Errorf("request %d: status %d, %v", n, r.status, r.Cause)
					}
				})
			}
			wg.Wait()
			if n == earlyExpiryThreshold && (x.EndsEarly() || y.EndsEarly()) {
				t.Error("reported after too few tokens")
			}
			time.Sleep(time.Minute)
		}
		if !x.EndsEarly() || !y.EndsEarly() {
			t.Errorf("%v, %v", x.EndsEarly(), y.EndsEarly())
		}
		peer.checkEarlyExpiryWarning(true)
		proc.checkEarlyExpiryWarning(true)
		// One of the two is stopped.
		for range 65 {
			x.get()
			time.Sleep(time.Minute)
		}
		if x.EndsEarly() {
			t.Error("reported for longer than a token's lifetime")
		}
	})
}

// These situations resemble early expiry for a while, but have other causes.
func TestEndsEarly_NoFalseAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		status      func(p *fakeProvider, x *fakeServer) func(token string) int
		every       time.Duration // interval between requests
		maxRequests int           // token requests per day; one-hour tokens are renewed after 52 to 55 min
	}{
		"one of three replicas rejects every token":           {rejectPeriodically(3, 0), 10 * time.Second, 3 * 24},
		"replicas reject at random, sometimes twice in a row": {rejectPeriodically(13, 3, 7, 8), 10 * time.Second, 24 * 60},
		"some requests are not allowed": {func(*fakeProvider, *fakeServer) func(string) int {
			return func(string) int { return []int{200, 401, 403}[time.Now().Minute()%3] }
		}, 10 * time.Second, 24 * 10},
		"an operator revokes one token per hour": {func(p *fakeProvider, _ *fakeServer) func(string) int {
			dead := ""
			return func(token string) int {
				if time.Now().Minute() == 30 && dead == "" {
					dead = token
				}
				if time.Now().Minute() == 0 {
					dead = ""
				}
				if token == dead {
					return http.StatusUnauthorized
				}
				return http.StatusOK
			}
		}, 10 * time.Second, 2 * 27},
		"short tokens without a stated lifetime": {func(p *fakeProvider, _ *fakeServer) func(string) int {
			p.respond = func(n int) (provider.Response, error) {
				r, err := grantResponse(fmt.Sprintf("tok-%d", n), time.Hour)
				r.Assumed = true
				return r, err
			}
			return p.acceptForDuration(5 * time.Minute)
		}, 10 * time.Second, 24 * 12},
		"the server's clock is ahead, and requests are rare": {func(p *fakeProvider, _ *fakeServer) func(string) int {
			return p.acceptForDuration(56 * time.Minute)
		}, 57 * time.Minute, 27},
		"the provider keeps one live token, and no other process requests any": {func(p *fakeProvider, x *fakeServer) func(string) int {
			x.acceptOnlyNewest(p)
			return x.status
		}, 10 * time.Second, 28},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFakeProvider(time.Hour)
				proc := newTestProcess(t, p)
				x := proc.addServer("x")
				x.status = c.status(p, x)
				for range int(24 * time.Hour / c.every) {
					x.get()
					time.Sleep(c.every)
				}
				if n := p.requestCount(); n < 20 || n > c.maxRequests {
					t.Errorf("%d acquisitions", n)
				}
				if x.EndsEarly() {
					t.Error("EndsEarly is still true")
				}
				proc.checkEarlyExpiryWarning(false)
			})
		})
	}
}

// rejectPeriodically makes a server reject the given positions in each cycle of requests, whatever
// the token.
func rejectPeriodically(every int, rejected ...int) func(*fakeProvider, *fakeServer) func(string) int {
	return func(*fakeProvider, *fakeServer) func(string) int {
		requests := 0
		return func(string) int {
			if requests++; slices.Contains(rejected, requests%every) {
				return http.StatusUnauthorized
			}
			return http.StatusOK
		}
	}
}

// acceptForDuration returns a status function that accepts tokens only for d after the last token
// request.
func (p *fakeProvider) acceptForDuration(d time.Duration) func(string) int {
	return func(string) int {
		p.mu.Lock()
		defer p.mu.Unlock()
		if time.Since(p.calls[len(p.calls)-1]) < d {
			return http.StatusOK
		}
		return http.StatusUnauthorized
	}
}

// The warning advises sharing tokens, so it must not appear if the processes already share them.
// Here one process renews early, which revokes the token that the other's running requests use.
func TestEndsEarly_DoesNotWarnIfProcessesShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Minute)
		p.latency = 100 * time.Millisecond
		peer, proc := newProcessPair(t, p, p)
		x, y := peer.addServer("x"), proc.addServer("x")
		proc.mustSet(SourceConfig{Name: "x", Credential: testCredential("s"), Provider: p, URL: y.url, RefreshBuffer: time.Second})
		for _, s := range []*fakeServer{x, y} {
			s.acceptOnlyNewest(p)
			s.latency = 50 * time.Millisecond
			s.get()
		}
		var requests sync.WaitGroup
		for range 10 * 60 * 20 {
			for _, s := range []*fakeServer{x, y} {
				requests.Go(func() {
					if r := s.get(); r.status != http.StatusOK {
						t.Errorf("status %d, %v, cause %v", r.status, r.err, r.Cause)
					}
				})
			}
			time.Sleep(50 * time.Millisecond)
		}
		requests.Wait()
		if n := p.requestCount(); n < 10 || n > 15 {
			t.Errorf("%d acquisitions in 10 minutes", n)
		}
		peer.checkEarlyExpiryWarning(false)
		proc.checkEarlyExpiryWarning(false)
	})
}
