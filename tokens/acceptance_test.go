package tokens

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// newRenewedServer returns a server that has accepted tok-1, after the process has renewed it to
// tok-2.
func newRenewedServer(t *testing.T, p *fakeProvider) (*testProcess, *fakeServer) {
	t.Helper()
	proc := newTestProcess(t, p)
	x := proc.addServer("x")
	x.warmUp("tok-1")
	proc.renewTo("tok-2")
	proc.backend.drainWants()
	return proc, x
}

// checkSent checks that a request succeeded and that exactly these tokens were sent.
func (s *fakeServer) checkSent(r exchangeResult, tokens string) {
	s.t.Helper()
	if sent := s.drainTokens(); r.status != http.StatusOK || sent != tokens {
		s.t.Errorf("status %d, cause %v, sent %s, want %s", r.status, r.Cause, sent, tokens)
	}
}

func TestFallback_IsSentUntilTheServerAcceptsTheNewToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc, x := newRenewedServer(t, p)
		x.acceptOnly("tok-1")
		start := time.Now()
		for range 5 {
			x.checkSent(x.get(), "tok-2 tok-1")
			x.checkSent(x.upload(), "tok-1")
		}
		if time.Since(start) != 0 {
			t.Errorf("waited %v", time.Since(start))
		}
		x.acceptOnly("tok-2")
		x.checkSent(x.get(), "tok-2")
		x.checkSent(x.upload(), "tok-2")
		if wants := proc.backend.drainWants(); len(wants) != 0 || p.requestCount() != 2 || len(proc.backend.confirms) != 0 || x.isMarkedRejected() {
			t.Errorf("requested a replacement: %+v, %d acquisitions, %d confirmations", wants, p.requestCount(), len(proc.backend.confirms))
		}
		if n := strings.Count(proc.log.String(), "does not accept the new token yet"); n != 1 {
			t.Errorf("logged %d times", n)
		}
	})
}

// The server accepts tok-1 and rejects the token that superseded it. After a partition, tok-1 may
// have been issued later than that token, and so may have revoked it. In that case the rejected
// token must be replaced without waiting for the cooldown.
func TestFallback_FromAcrossAPartitionResetsTheCooldown(t *testing.T) {
	for name, c := range map[string]struct {
		gen      uint64
		age      time.Duration // tok-1 has the generation 1, and is a minute old
		confirms int
	}{
		"the same generation":                    {1, time.Second, 1},
		"a higher generation, requested earlier": {2, 2 * time.Minute, 1},
		"a higher generation, requested later":   {2, time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				proc := newTestProcess(t, newFakeProvider(time.Hour))
				x := proc.addServer("x")
				x.warmUp("tok-1")
				x.acceptOnly("tok-1")
				time.Sleep(time.Minute)
				var winner backend.Entry
				for token := "other"; !winner.Newer(x.Held().g.stamp); token += "s" { // ids are hashes
					winner = proc.entryFromPeer(token, c.gen)
				}
				winner.Age = c.age
				proc.manager.applyChange(x.Key(), backend.Change{Entry: winner})
				for range 3 {
					x.checkSent(x.get(), x.cachedValue()+" tok-1")
				}
				if got := proc.backend.confirms; len(got) != c.confirms || c.confirms > 0 && got[0].stamp != winner.Stamp {
					t.Errorf("confirmed %+v, want %v %d times", got, winner.Stamp, c.confirms)
				}
			})
		})
	}
}

// The first upload fails, because only its rejection shows that the server lags behind.
func TestFallback_IsUsedByUploadsForAWhileAfterARejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		_, x := newRenewedServer(t, p)
		x.acceptOnly("tok-1")
		if r := x.upload(); !errors.Is(r.Cause, ErrUnrepeatable) || p.requestCount() != 2 {
			t.Errorf("the first: status %d, cause %v, %d acquisitions", r.status, r.Cause, p.requestCount())
		}
		x.drainTokens()
		time.Sleep(fallbackWindow - time.Nanosecond)
		x.checkSent(x.upload(), "tok-1")
		time.Sleep(time.Nanosecond)
		x.acceptOnly("tok-2")
		x.checkSent(x.upload(), "tok-2")
	})
}

func TestFallback_NewTokenIsReplacedIfStillRejectedAfterTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc, x := newRenewedServer(t, p)
		x.acceptOnly("tok-1", "tok-3")
		x.checkSent(x.get(), "tok-2 tok-1")
		time.Sleep(fallbackWindow)
		x.checkSent(x.get(), "tok-2 tok-3")
		if wants := proc.backend.drainWants(); len(wants) != 1 || wants[0].Rejection == nil || !wants[0].Rejection.Accepted || wants[0].Rejection.Ambiguous {
			t.Errorf("asked %+v", wants)
		}
	})
	synctest.Test(t, func(t *testing.T) { // the server accepts no new token at all, so the cooldowns apply
		p := newFakeProvider(time.Hour)
		_, x := newRenewedServer(t, p)
		x.acceptOnly("tok-1")
		for range 120 {
			x.get()
			time.Sleep(time.Second)
		}
		if n := p.requestCount(); n != 2+3 { // after 10, 40 and 100 s
			t.Errorf("%d acquisitions", n)
		}
	})
}

func TestFallback_LastsUntilTheServersClockReachesTheIssueTime(t *testing.T) {
	for _, lag := range []time.Duration{25 * time.Second, 3 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			p := newFakeProvider(time.Hour)
			proc := newTestProcess(t, p)
			x := proc.addServer("x")
			x.warmUp("tok-1")
			issuedAt := time.Now()
			jwt := "h." + base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"nbf": %d}`, issuedAt.Unix())) + ".s"
			p.respond = func(int) (provider.Response, error) { return grantResponse(jwt, time.Hour) }
			if _, _, err := x.Renew(t.Context()); err != nil {
				t.Fatal(err)
			}
			x.header = func(_ int, h http.Header) { h.Set("Date", time.Now().Add(-lag).UTC().Format(http.TimeFormat)) }
			x.acceptOnly("tok-1")
			for ; time.Since(issuedAt) < lag; time.Sleep(time.Second) {
				x.checkSent(x.get(), jwt+" tok-1")
				x.checkSent(x.upload(), "tok-1")
			}
			x.acceptOnly("tok-1", jwt)
			x.checkSent(x.get(), jwt)
			if n := p.requestCount(); n != 2 {
				t.Errorf("%d acquisitions", n)
			}
		})
	}
}

// The server has accepted tok-1. Each case then makes tok-1 unfit as a fallback, and it must never
// be sent again.
func TestFallback_NeverUsesAnInvalidPreviousToken(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(w *testProcess, x *fakeServer)
		never string
	}{
		"rejected before the new token arrived": {func(_ *testProcess, x *fakeServer) {
			x.rejectWith(http.StatusUnauthorized)
			x.get()
			x.checkSent(exchangeResult{status: http.StatusOK}, "tok-1 tok-2")
		}, "tok-1"},
		"rejected once by a login page before the new token arrived": {func(proc *testProcess, x *fakeServer) {
			x.rejectWith(http.StatusForbidden)
			x.get()
			proc.renewTo("tok-2")
		}, "tok-1"},
		"rejected on another node before the new token arrived": {func(proc *testProcess, x *fakeServer) {
			held, c := x.Held().g, x.cred.Load()
			proc.manager.applyChange(c.key, backend.Change{Replacing: backend.Want{Stale: held.stamp, Rejection: &backend.Rejection{Server: c.serverID}}})
			proc.renewTo("tok-2")
		}, "tok-1"},
		"rejected after the new token arrived": {func(proc *testProcess, x *fakeServer) {
			proc.renewTo("tok-2")
			x.rejectWith(http.StatusUnauthorized, "tok-1", "tok-2")
			x.get()
		}, "tok-1"},
		"deleted": {func(proc *testProcess, _ *fakeServer) {
			if _, _, err := proc.source.Invalidate(proc.t.Context()); err != nil {
				proc.t.Fatal(err)
			}
		}, "tok-1"},
		"deleted, with a late notification": {func(proc *testProcess, x *fakeServer) {
			proc.renewTo("tok-2")
			proc.manager.applyChange(x.Key(), backend.Change{Floor: 1})
		}, "tok-1"},
		"expired": {func(proc *testProcess, _ *fakeServer) {
			proc.renewTo("tok-2")
			proc.manager.ageTokens(50 * time.Minute)
		}, "tok-1"},
		"belongs to another credential": {func(proc *testProcess, x *fakeServer) {
			proc.renewTo("tok-2")
			proc.mustSet(SourceConfig{Name: "x", Credential: testCredential("rotated"), Provider: proc.idp, URL: x.url})
		}, "tok-1"},
		"belongs to another credential, and was cached until the new token arrived": {func(proc *testProcess, x *fakeServer) {
			proc.mustSet(SourceConfig{Name: "x", Credential: testCredential("rotated"), Provider: proc.idp, URL: x.url})
			x.get() // starts a background refresh
			waitUntilIdle()
		}, "tok-1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				proc := newTestProcess(t, newFakeProvider(time.Hour))
				x := proc.addServer("x")
				x.warmUp("tok-1")
				time.Sleep(10 * time.Minute)
				c.spoil(proc, x)
				x.drainTokens()
				x.rejectWith(http.StatusUnauthorized)
				for range 30 {
					x.get()
					x.upload()
					time.Sleep(time.Second)
				}
				if sent := x.drainTokens(); sent == "" || strings.Contains(sent, c.never) {
					t.Errorf("sent %s", sent)
				}
			})
		})
	}
}

// Another server's rejection replaces the new token before this server has accepted it.
func TestFallback_OutlivesATokenThatWasNeverAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc, x := newRenewedServer(t, newFakeProvider(time.Hour))
		x.acceptOnly("tok-1")
		x.checkSent(x.get(), "tok-2 tok-1")
		time.Sleep(fallbackWindow)
		proc.renewTo("tok-3")
		x.checkSent(x.get(), "tok-3 tok-1")
		x.checkSent(x.upload(), "tok-1")
	})
}

// The provider keeps one live token per client, so the previous token is revoked. The server does
// not know the new token yet, so it rejects both. The new token must then be replaced as if there
// were no fallback.
func TestFallback_RejectionOfBothTokensRequestsAReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc, x := newRenewedServer(t, p)
		time.Sleep(newTokenAge)
		x.acceptOnly("tok-3")
		x.checkSent(x.get(), "tok-2 tok-1 tok-3")
		wants := proc.backend.drainWants()
		if len(wants) != 1 || wants[0].Rejection == nil || wants[0].Stale.Gen != 2 || len(proc.backend.confirms) != 1 {
			t.Errorf("asked %+v, %d confirmations", wants, len(proc.backend.confirms))
		}
	})
	synctest.Test(t, func(t *testing.T) { // uploads
		p := newFakeProvider(time.Hour)
		_, x := newRenewedServer(t, p)
		time.Sleep(newTokenAge)
		x.acceptOnly("tok-3")
		for _, sent := range []string{"tok-2", "tok-1"} {
			if r := x.upload(); !errors.Is(r.Cause, ErrUnrepeatable) || x.drainTokens() != sent {
				t.Errorf("%s: status %d, cause %v", sent, r.status, r.Cause)
			}
		}
		x.checkSent(x.upload(), "tok-3")
	})
}

// A 403 is usually caused by the request, not by the token.
func TestFallback_AmbiguousRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		_, x := newRenewedServer(t, p)
		x.rejectWith(http.StatusForbidden, "tok-2")
		time.Sleep(newTokenAge)
		x.checkSent(x.get(), "tok-2 tok-3") // no fallback: tok-2 was never accepted, so it is replaced
	})
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		_, x := newRenewedServer(t, p)
		x.status = func(token string) int {
			return map[string]int{"tok-1": http.StatusForbidden, "tok-2": http.StatusUnauthorized}[token]
		}
		if r := x.get(); r.status != http.StatusForbidden || !errors.Is(r.Cause, ErrAccepted) || p.requestCount() != 2 {
			t.Errorf("status %d, cause %v, %d acquisitions", r.status, r.Cause, p.requestCount())
		}
		x.drainTokens()
		time.Sleep(newTokenAge)
		if x.get(); strings.Contains(x.drainTokens(), "tok-1") {
			t.Error("fell back to a rejected token")
		}
	})
}

// The rejection of a slow request arrives after other requests have succeeded with the same token.
func TestFallback_LateRejectionOfATokenAcceptedSince(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc, x := newRenewedServer(t, newFakeProvider(time.Hour))
		x.acceptOnly("tok-1")
		query := x.startDelayed(x.newRequest(t.Context(), http.MethodGet, nil))
		x.acceptOnly("tok-2")
		x.checkSent(x.get(), "tok-2 tok-2")
		x.checkSent(query(), "tok-2")
		if wants := proc.backend.drainWants(); len(wants) != 0 {
			t.Errorf("requested a replacement: %+v", wants)
		}
	})
	synctest.Test(t, func(t *testing.T) { // an upload that is sent with the previous token
		proc, x := newRenewedServer(t, newFakeProvider(time.Hour))
		x.acceptOnly("tok-1")
		x.get()
		x.acceptOnly("tok-2")
		upload := x.startDelayed(x.newRequest(t.Context(), http.MethodPost, struct{ io.Reader }{strings.NewReader("study")}))
		x.get()
		if r := upload(); !errors.Is(r.Cause, ErrUnrepeatable) || len(proc.backend.drainWants()) != 0 {
			t.Errorf("status %d, cause %v, or a replacement was requested", r.status, r.Cause)
		}
	})
}

// startDelayed sends a request and holds back its responses. The returned function releases them
// and returns the result.
func (s *fakeServer) startDelayed(req *http.Request) (end func() exchangeResult) {
	release, done := make(chan struct{}), make(chan exchangeResult, 1)
	go func() { done <- s.exchangeWith(req, &delayedAttempts{clientAttempts{base: s, req: req}, release}) }()
	waitUntilIdle()
	time.Sleep(newTokenAge)
	return func() exchangeResult {
		close(release)
		return <-done
	}
}

// delayedAttempts holds back each response until release is closed.
type delayedAttempts struct {
	clientAttempts
	release <-chan struct{}
}

func (a *delayedAttempts) Send(t Token) (*http.Response, error) {
	resp, err := a.clientAttempts.Send(t)
	<-a.release
	return resp, err
}

func TestFallback_ConcurrentRequestsAndOtherServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x, y := proc.addServer("x"), proc.addServer("y")
		x.warmUp("tok-1")
		y.expectSuccess("tok-1")
		proc.renewTo("tok-2")
		x.acceptOnly("tok-1")
		x.latency = time.Millisecond
		start := time.Now()
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				if r := x.get(); r.status != http.StatusOK || r.Replays != 1 || r.Token.Reveal() != "tok-1" {
					t.Errorf("status %d after %d replays, %v", r.status, r.Replays, r.Cause)
				}
			})
		}
		wg.Wait()
		y.expectSuccess("tok-2")
		if p.requestCount() != 2 || time.Since(start) != 2*x.latency {
			t.Errorf("%d acquisitions, %v", p.requestCount(), time.Since(start))
		}
	})
}

// A token that the provider repeats is not a new token, and is never its own fallback.
func TestFallback_RepeatedTokenDoesNotCountAsNew(t *testing.T) {
	for name, c := range map[string]struct{ granted, sent string }{
		"the same":           {"a a", "a"},
		"the new one's":      {"a b b", "b a"},
		"those of the first": {"a b a", "a"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				granted := strings.Fields(c.granted)
				proc := newTestProcess(t, &fakeProvider{respond: func(n int) (provider.Response, error) {
					return grantResponse(granted[min(n, len(granted))-1], time.Hour)
				}})
				x := proc.addServer("x")
				x.warmUp("a")
				for _, token := range granted[1:] {
					proc.renewTo(token)
				}
				time.Sleep(newTokenAge)
				x.rejectWith(http.StatusUnauthorized)
				x.get().requireCooldown(t)
				if sent := x.drainTokens(); sent != c.sent {
					t.Errorf("sent %s, want %s", sent, c.sent)
				}
			})
		})
	}
}
