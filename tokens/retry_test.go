package tokens

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// The server's clock is behind the provider's, or a replica does not know the token yet. A second
// later the token is accepted.
func TestNewToken_IsRetriedOnceBeforeItIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		start := time.Now()
		x.status = func(string) int {
			if time.Since(start) < 500*time.Millisecond {
				return http.StatusUnauthorized
			}
			return http.StatusOK
		}
		r := x.get()
		if r.status != http.StatusOK || r.Replays != 0 || r.Token.Reveal() != "tok-1" || time.Since(start) != newTokenRetryDelay {
			t.Errorf("status %d after %v and %d replays, %v", r.status, time.Since(start), r.Replays, r.Cause)
		}
		if got := x.drainTokens(); got != "tok-1 tok-1" || p.requestCount() != 1 || len(proc.backend.confirms) != 0 {
			t.Errorf("sent %s, %d acquisitions, %d confirmations", got, p.requestCount(), len(proc.backend.confirms))
		}
		if x.isMarkedRejected() {
			t.Error("the token is still marked as rejected")
		}
	})
}

func TestNewToken_IsReplacedIfRejectedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			age    time.Duration
			sent   string
			waited time.Duration
		}{
			{0, "tok-1 tok-1 tok-2", newTokenRetryDelay},
			{newTokenAge - time.Millisecond, "tok-1 tok-1 tok-2", newTokenRetryDelay},
			{newTokenAge, "tok-1 tok-2", 0},
		} {
			p := newFakeProvider(time.Hour)
			proc := newTestProcess(t, p)
			x := proc.addServer("x")
			x.acceptOnly("tok-1")
			x.expectSuccess("tok-1")
			time.Sleep(c.age)
			x.acceptOnly("tok-2")
			start := time.Now()
			r := x.get()
			if got := x.drainTokens(); r.status != http.StatusOK || r.Replays != 1 || got != c.sent || time.Since(start) != c.waited || p.requestCount() != 2 {
				t.Errorf("%v old: status %d, sent %s, after %v, %d acquisitions", c.age, r.status, got, time.Since(start), p.requestCount())
			}
		}
	})
}

// During the delay, another request replaces the token or an operator deletes it. The retry uses
// the token that is cached by then.
func TestNewToken_RetryUsesTheTokenCachedAfterTheDelay(t *testing.T) {
	for name, meanwhile := range map[string]func(w *testProcess){
		"replaced": func(proc *testProcess) { proc.renewTo("tok-2") },
		"deleted":  func(proc *testProcess) { _, _ = proc.backend.Delete(proc.t.Context(), proc.source.Key()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newFakeProvider(time.Hour)
			proc := newTestProcess(t, p)
			x := proc.addServer("x")
			x.expectSuccess("tok-1")
			x.acceptOnly("tok-2")
			done := make(chan exchangeResult, 1)
			go func() { done <- x.get() }()
			time.Sleep(newTokenRetryDelay / 2)
			meanwhile(proc)
			if r, sent := <-done, x.drainTokens(); r.status != http.StatusOK || sent != "tok-1 tok-2" || p.requestCount() != 2 {
				t.Errorf("%s: status %d, sent %s, %d acquisitions", name, r.status, sent, p.requestCount())
			}
		})
	}
}

// renewTo makes the process renew its token, and checks the new one.
func (p *testProcess) renewTo(token string) {
	p.t.Helper()
	g := p.mustToken().g
	if _, err := p.source.obtainToken(p.t.Context(), g, backend.Want{}); err != nil {
		p.t.Fatal(err)
	}
	p.expectToken(token)
}

// An upload cannot be retried. Its token is replaced after the retry delay, unless the server
// accepts it meanwhile, so that the next upload succeeds.
func TestNewToken_IsReplacedAfterARejectedUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		x := newTestProcess(t, p).addServer("x")
		x.acceptOnly("tok-2")
		first := make(chan exchangeResult, 1)
		go func() { first <- x.upload() }()
		waitUntilIdle()
		start := time.Now()
		if r := x.upload(); r.status != http.StatusOK || r.Token.Reveal() != "tok-2" || time.Since(start) != newTokenRetryDelay {
			t.Errorf("the next: status %d with %s after %v, %v", r.status, r.Token.Reveal(), time.Since(start), r.Cause)
		}
		if r := <-first; r.status != http.StatusUnauthorized || !r.Refused || !errors.Is(r.Cause, ErrUnrepeatable) {
			t.Errorf("the first: status %d, cause %v", r.status, r.Cause)
		}
		if got := x.drainTokens(); got != "tok-1 tok-2" || p.requestCount() != 2 {
			t.Errorf("sent %s, %d acquisitions", got, p.requestCount())
		}
	})
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		x := newTestProcess(t, p).addServer("x")
		x.rejectWith(http.StatusUnauthorized)
		first := make(chan exchangeResult, 1)
		go func() { first <- x.upload() }()
		waitUntilIdle()
		time.Sleep(newTokenRetryDelay / 2)
		x.acceptOnly("tok-1")
		if r := x.get(); r.status != http.StatusOK {
			t.Errorf("accepted during the delay: status %d", r.status)
		}
		if r := <-first; !errors.Is(r.Cause, ErrUnrepeatable) || p.requestCount() != 1 {
			t.Errorf("cause %v, %d acquisitions", r.Cause, p.requestCount())
		}
	})
}

func TestNewToken_RejectedUploadReportsAmbiguity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden} {
			proc := newTestProcess(t, newFakeProvider(time.Hour))
			x := proc.addServer("x")
			x.rejectWith(status)
			x.upload()
			wants := proc.backend.drainWants()
			if last := wants[len(wants)-1]; last.Rejection == nil || last.Rejection.Ambiguous != (status == http.StatusForbidden) {
				t.Errorf("%d: %+v", status, last)
			}
		}
	})
}

// A token that the provider returns again keeps its original age.
func TestNewToken_RepeatedTokenDoesNotCountAsNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("same", time.Hour) }}
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("same")
		proc.renewTo("same")
		x.rejectWith(http.StatusUnauthorized)
		start := time.Now()
		x.get().requireCooldown(t)
		if time.Since(start) != 0 || x.drainTokens() != "same" {
			t.Errorf("waited %v", time.Since(start))
		}
	})
}

func TestUpload_RejectedUploadFailsAndTheNextSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		x := newTestProcess(t, p).addServer("x")
		x.warmUp("tok-1")
		x.acceptOnly("tok-2")
		r := x.upload()
		if r.status != http.StatusUnauthorized || !r.Refused || !errors.Is(r.Cause, ErrUnrepeatable) || r.Replays != 0 {
			t.Errorf("status %d after %d replays, cause %v", r.status, r.Replays, r.Cause)
		}
		x.drainTokens()
		x.expectSuccess("tok-2")
		if p.requestCount() != 2 {
			t.Errorf("%d acquisitions", p.requestCount())
		}
	})
}

// There are only uploads, and the provider revokes its tokens every five minutes. No replay can
// confirm a replacement.
func TestUpload_EachRevokedTokenCostsOneUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(24 * time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		lost, ended := 0, 0
		for i := range 2*3600 + 60 {
			if i%300 == 299 {
				ended++
				x.acceptOnly(fmt.Sprintf("tok-%d", ended+1))
			}
			if r := x.upload(); r.status != http.StatusOK {
				lost++
			}
			time.Sleep(time.Second)
		}
		if lost != ended || p.requestCount() != 1+ended || len(proc.backend.confirms) != ended {
			t.Errorf("%d uploads were lost to %d revoked tokens, %d acquisitions, %d confirmations", lost, ended, p.requestCount(), len(proc.backend.confirms))
		}
	})
}

// The server responds with 401 or 403 if a user lacks a permission. Other requests succeed with the
// replacement, but that does not confirm it.
func TestConfirm_IsNotSentIfTheReplacementWasRejectedToo(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		send   func(x *fakeServer) exchangeResult
	}{
		"401":               {http.StatusUnauthorized, (*fakeServer).get},
		"403":               {http.StatusForbidden, (*fakeServer).get},
		"403 for an upload": {http.StatusForbidden, (*fakeServer).upload},
		"401 for an upload": {http.StatusUnauthorized, (*fakeServer).upload}, // uploads need a scope that is missing
		"401 for some": {http.StatusUnauthorized, func(x *fakeServer) exchangeResult {
			x.status = nil
			x.upload() // this upload is accepted
			x.rejectWith(http.StatusUnauthorized)
			return x.upload()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFakeProvider(24 * time.Hour)
				proc := newTestProcess(t, p)
				x := proc.addServer("x")
				x.warmUp("tok-1")
				for range 3600 / 5 {
					x.rejectWith(c.status)
					for range ambiguousRejectionThreshold {
						if r := c.send(x); r.status != c.status {
							t.Fatalf("status %d", r.status)
						}
					}
					x.status = nil
					if r := x.get(); r.status != http.StatusOK {
						t.Fatalf("others: status %d", r.status)
					}
					time.Sleep(5 * time.Second)
				}
				if n := p.requestCount(); n > 1+6+4 || len(proc.backend.confirms) != 0 {
					t.Errorf("%d acquisitions and %d confirmations in an hour", n, len(proc.backend.confirms))
				}
			})
		})
	}
}

// Uploads need a scope that is missing, and the server responds to them with 401. Successful
// queries do not show that the replacement helped.
func TestConfirm_IsNotSentForQueriesAfterARejectedUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(24 * time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		for i := range 3600 / 5 {
			if i%12 == 0 {
				x.rejectWith(http.StatusUnauthorized)
				x.upload()
				x.status = nil
			}
			if r := x.get(); r.status != http.StatusOK {
				t.Fatalf("status %d", r.status)
			}
			time.Sleep(5 * time.Second)
		}
		if n := p.requestCount(); n > 1+6+4 || len(proc.backend.confirms) != 0 {
			t.Errorf("%d acquisitions and %d confirmations in an hour", n, len(proc.backend.confirms))
		}
	})
}

// Ten uploads are in flight when the provider revokes the token, and they fail. An upload that
// starts during the replacement waits for it.
func TestUpload_WaitsForAPendingReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			took, waits time.Duration
			status      int
		}{
			{2 * time.Second, 2 * time.Second, http.StatusOK},
			{replacementWaitTimeout - time.Second, replacementWaitTimeout - time.Second, http.StatusOK},
			{2 * replacementWaitTimeout, replacementWaitTimeout, http.StatusUnauthorized},
		} {
			p := newFakeProvider(time.Hour)
			proc := newTestProcess(t, p)
			x, y := proc.addServer("x"), proc.addServer("y")
			x.warmUp("tok-1")
			y.expectSuccess("tok-1")
			proc.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
				time.Sleep(c.took)
				return proc.backend.Backend.Fill(ctx, key, want, fill)
			}
			x.acceptOnly("tok-2")
			x.latency = time.Millisecond
			var wg sync.WaitGroup
			for range 10 {
				wg.Go(func() {
					if r := x.upload(); !errors.Is(r.Cause, ErrUnrepeatable) {
						t.Errorf("status %d, cause %v", r.status, r.Cause)
					}
				})
			}
			time.Sleep(x.latency) // all ten have been rejected now
			waitUntilIdle()
			start := time.Now()
			wg.Go(func() {
				if r := x.upload(); r.status != c.status {
					t.Errorf("an upload that waited: status %d, cause %v", r.status, r.Cause)
				}
			})
			wg.Go(func() {
				if r := x.get(); r.status != http.StatusOK || r.Replays != 1 {
					t.Errorf("replayable request: status %d after %d replays", r.status, r.Replays)
				}
			})
			wg.Go(func() { // an empty body counts as no body
				r := x.exchange(x.newRequest(t.Context(), http.MethodDelete, http.NoBody))
				if r.status != http.StatusOK || r.Replays != 1 {
					t.Errorf("without a body: status %d after %d replays", r.status, r.Replays)
				}
			})
			wg.Go(func() {
				if r := y.upload(); r.status != http.StatusOK || time.Since(start) != 0 {
					t.Errorf("another server's: status %d after %v", r.status, time.Since(start))
				}
			})
			time.Sleep(c.waits - time.Nanosecond)
			if n := strings.Count(x.drainTokens(), "tok"); n != 10+2 {
				t.Errorf("%d requests were sent before the replacement ended, want 12", n)
			}
			wg.Wait()
			if p.requestCount() != 2 {
				t.Errorf("%d acquisitions", p.requestCount())
			}
			if c.status == http.StatusOK {
				start = time.Now()
				x.latency = 0
				x.expectSuccess("tok-2")
				if waited := time.Since(start); waited != 0 {
					t.Errorf("waited %v without a pending replacement", waited)
				}
			}
		}
	})
}

// A replacement request that failed does not delay later uploads.
func TestUpload_DoesNotWaitForAFailedReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		x := newTestProcess(t, p).addServer("x")
		x.warmUp("tok-1")
		x.rejectWith(http.StatusUnauthorized)
		x.get() // the token is replaced, and the replacement is rejected too
		x.get().requireCooldown(t)
		start := time.Now()
		if r := x.upload(); !errors.Is(r.Cause, ErrCooldown) || time.Since(start) > newTokenRetryDelay {
			t.Errorf("cause %v after %v", r.Cause, time.Since(start))
		}
	})
}

func TestUpload_WaitsOnlyUnderItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		x := newTestProcess(t, p).addServer("x")
		x.warmUp("tok-1")
		x.latency = 10 * time.Millisecond
		p.latency = 2 * time.Second
		x.rejectWith(http.StatusUnauthorized)
		go x.get()
		time.Sleep(time.Second)
		ctx, cancel := contextWithin(t, time.Second/2)
		defer cancel()
		start := time.Now()
		r := x.exchange(x.newRequest(ctx, http.MethodPost, struct{ io.Reader }{strings.NewReader("study")}))
		if r.err == nil || time.Since(start) != time.Second/2 {
			t.Errorf("%v after %v", r.err, time.Since(start))
		}
		time.Sleep(time.Minute)
	})
}

// Three tokens are rejected in a row. None of them was acquired for this request.
func TestExchange_ReplaysTwiceAtTheMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.rejectWith(http.StatusUnauthorized)
		x.latency = time.Second
		var others sync.WaitGroup
		others.Go(func() { // renewals that are unrelated to the request
			for _, next := range []string{"tok-2", "tok-3", "tok-4"} {
				time.Sleep(900 * time.Millisecond)
				proc.renewTo(next)
			}
		})
		r := x.get()
		others.Wait()
		if got := x.drainTokens(); r.status != http.StatusUnauthorized || r.Replays != maxReplays || got != "tok-1 tok-2 tok-3" {
			t.Errorf("status %d after %d replays, sent %s", r.status, r.Replays, got)
		}
		if !r.Refused || r.Cause != nil || r.Token.Reveal() != "tok-3" {
			t.Errorf("outcome %+v", r.Outcome)
		}
	})
}

// If the token acquired for this very request is rejected too, a stale token is not the cause.
func TestExchange_RejectionOfTheReplacementIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.rejectWith(http.StatusUnauthorized)
		proc.backend.drainWants()
		start := time.Now()
		r := x.get()
		if r.status != http.StatusUnauthorized || !r.Refused || r.Cause != nil || r.Replays != 1 || time.Since(start) != 0 {
			t.Errorf("status %d after %d replays and %v, cause %v", r.status, r.Replays, time.Since(start), r.Cause)
		}
		if n := len(proc.backend.drainWants()); n != 1 || len(proc.backend.confirms) != 0 {
			t.Errorf("%d replacement requests, %d confirmations", n, len(proc.backend.confirms))
		}
	})
}

func TestExchange_ResponseUnrelatedToTheTokenIsPassedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		proc.expectToken("tok-1")
		for _, status := range []int{429, 500, 503, 407} {
			x.rejectWith(status)
			if r := x.get(); r.status != status || r.Refused || r.Replays != 0 {
				t.Errorf("%d: status %d, %+v", status, r.status, r.Outcome)
			}
		}
		if x.Status().Accepted || x.lastAccepted {
			t.Error("counted as an acceptance")
		}
	})
}

// ambiguousRejections lists the forms in which a server can reject a request without a 401.
var ambiguousRejections = map[string]func(x *fakeServer){
	"403": func(x *fakeServer) { x.rejectWith(http.StatusForbidden) },
	"302": func(x *fakeServer) {
		x.rejectWith(http.StatusFound)
		x.header = func(status int, h http.Header) {
			if status == http.StatusFound {
				h.Set("Location", "https://login.example/")
			}
		}
	},
	"html": func(x *fakeServer) {
		x.header = func(_ int, h http.Header) { h.Set("Content-Type", "text/html") }
	},
	"html of a 403": func(x *fakeServer) {
		x.rejectWith(http.StatusForbidden)
		x.header = func(_ int, h http.Header) { h.Set("Content-Type", "text/html") }
	},
}

// noRedirectAttempts reports every 302 as a redirect that will not be followed.
type noRedirectAttempts struct{ *clientAttempts }

func (noRedirectAttempts) Strays(resp *http.Response) bool {
	return resp.StatusCode == http.StatusFound
}

// queryJSON sends a request that accepts only DICOM JSON.
func (s *fakeServer) queryJSON(method string) exchangeResult {
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("study")
	}
	req := s.newRequest(s.t.Context(), method, body)
	req.Header.Set("Accept", "application/dicom+json")
	return s.exchangeWith(req, noRedirectAttempts{&clientAttempts{base: s, req: req}})
}

// An authenticating proxy that returns its login page, or a redirect to it, does not recognize the
// token, even if it accepted it before.
func TestLoginPage_ReplacesAnAcceptedTokenAtOnce(t *testing.T) {
	for name, begins := range ambiguousRejections {
		if name == "403" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				proc := newTestProcess(t, newFakeProvider(time.Hour))
				x := proc.addServer("x")
				x.warmUp("tok-1")
				begins(x)
				refused := x.header
				x.header = func(status int, h http.Header) {
					if x.sent[len(x.sent)-1] == "tok-1" {
						refused(status, h)
					}
				}
				if x.status != nil {
					x.rejectWith(x.status(""), "tok-1")
				}
				if r := x.queryJSON(http.MethodGet); r.status != http.StatusOK || r.Refused || r.Replays != 1 {
					t.Errorf("status %d, %+v", r.status, r.Outcome)
				}
				if wants := proc.backend.drainWants(); !wants[len(wants)-1].Rejection.Ambiguous {
					t.Error("the rejection was not reported as ambiguous")
				}
			})
		})
	}
}

func TestAmbiguousRejection_ThirdInARowReplacesAnAcceptedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		for range 4 { // never three in a row
			x.rejectWith(http.StatusForbidden)
			for range ambiguousRejectionThreshold - 1 {
				if r := x.queryJSON(http.MethodGet); !r.Refused || !errors.Is(r.Cause, ErrAccepted) || r.Replays != 0 {
					t.Fatalf("status %d, %+v", r.status, r.Outcome)
				}
			}
			x.status = nil
			x.expectSuccess("tok-1")
		}
		if p.requestCount() != 1 {
			t.Fatalf("%d acquisitions", p.requestCount())
		}
		proc.backend.drainWants()
		x.rejectWith(http.StatusForbidden)
		for n := range ambiguousRejectionThreshold {
			r := x.queryJSON(http.MethodGet)
			if last := n == ambiguousRejectionThreshold-1; !r.Refused || (r.Replays == 1) != last || errors.Is(r.Cause, ErrAccepted) == last {
				t.Errorf("rejection %d in a row: %+v", n+1, r.Outcome)
			}
		}
		if wants := proc.backend.drainWants(); len(wants) != 1 || wants[0].Rejection == nil || !wants[0].Rejection.Ambiguous || p.requestCount() != 2 {
			t.Errorf("asked %+v, %d acquisitions", wants, p.requestCount())
		}
		x.status = nil
		x.expectSuccess("tok-2")
	})
}

// A replay can be the first rejection of a token that the server has just accepted for other
// requests.
func TestAmbiguousRejection_RejectedReplayCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTestProcess(t, newFakeProvider(time.Hour)).addServer("x")
		x.warmUp("tok-1")
		x.status = func(token string) int {
			if token == "tok-1" {
				return http.StatusUnauthorized
			}
			if !slices.Contains(x.sent[:len(x.sent)-1], token) {
				x.recordAcceptance(Token{x.cached.Load()}) // by another request, a moment before
			}
			return http.StatusForbidden
		}
		if r := x.get(); !r.Refused || r.Replays != 1 {
			t.Fatalf("%+v", r.Outcome)
		}
		for range ambiguousRejectionThreshold - 2 {
			if r := x.get(); !errors.Is(r.Cause, ErrAccepted) {
				t.Fatalf("%+v", r.Outcome)
			}
		}
		if r := x.get(); errors.Is(r.Cause, ErrAccepted) {
			t.Errorf("the third rejection in a row requested no replacement: %+v", r.Outcome)
		}
	})
}

// A token that this server has never accepted is replaced without waiting for a third rejection. If
// the replacement works, the request succeeds.
func TestAmbiguousRejection_ReplacesANeverAcceptedTokenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		proc.expectToken("tok-1")
		time.Sleep(newTokenAge)
		x.rejectWith(http.StatusForbidden, "tok-1")
		if r := x.get(); r.status != http.StatusOK || r.Replays != 1 || len(proc.backend.confirms) != 1 {
			t.Errorf("status %d, %+v", r.status, r.Outcome)
		}
	})
}

// Rejections are counted per token. The count is kept when the token is aged after a suspend, and
// starts again with the next token.
func TestAmbiguousRejection_CountIsPerTokenAndSurvivesASuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.rejectWith(http.StatusForbidden)
		for range ambiguousRejectionThreshold - 1 {
			if r := x.get(); !errors.Is(r.Cause, ErrAccepted) {
				t.Fatalf("%+v", r.Outcome)
			}
		}
		proc.manager.ageTokens(time.Minute)
		x.rejectWith(http.StatusForbidden, "tok-1")
		if r := x.get(); r.status != http.StatusOK || r.Replays != 1 {
			t.Errorf("the third, after a suspend: status %d, %+v", r.status, r.Outcome)
		}
		x.rejectWith(http.StatusForbidden)
		if r := x.get(); !errors.Is(r.Cause, ErrAccepted) {
			t.Errorf("the first of the next token: %+v", r.Outcome)
		}
	})
}

// A 403 right after a renewal is passed on as quickly as any other.
func TestAmbiguousRejection_IsNotDelayedForANewToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTestProcess(t, newFakeProvider(time.Hour)).addServer("x")
		x.expectSuccess("tok-1")
		x.rejectWith(http.StatusForbidden)
		start := time.Now()
		if r := x.get(); !errors.Is(r.Cause, ErrAccepted) || time.Since(start) != 0 || x.drainTokens() != "tok-1" {
			t.Errorf("%+v after %v", r.Outcome, time.Since(start))
		}
	})
}

// Ten hours of a user who may see some studies and not others.
func TestAmbiguousRejection_PerStudyPermissionsCostOneAcquisitionPerRenewal(t *testing.T) {
	acquisitions := func(t *testing.T, forbidden func(x *fakeServer)) (n int) {
		synctest.Test(t, func(t *testing.T) {
			p := newFakeProvider(time.Hour)
			x := newTestProcess(t, p).addServer("x")
			for range 10 * 60 {
				for range 5 {
					if forbidden != nil {
						forbidden(x)
					}
					x.queryJSON(http.MethodGet)
				}
				x.status, x.header = nil, nil
				if r := x.get(); r.status != http.StatusOK {
					t.Fatalf("status %d", r.status)
				}
				waitUntilIdle()
				time.Sleep(time.Minute)
			}
			n = p.requestCount()
		})
		return n
	}
	own := acquisitions(t, nil)
	for name, forbidden := range ambiguousRejections {
		n := acquisitions(t, forbidden)
		t.Logf("%s: %d acquisitions in ten hours, %d without", name, n, own)
		// After cooldowns of 0.5, 1, ... 32 min, there is one replacement per renewal.
		if n > 7+2*own {
			t.Errorf("%s: %d acquisitions, %d without", name, n, own)
		}
	}
}

// A request that the server may have processed is not sent twice, but its token is still replaced.
func TestReplay_AfterA2xxOr303OnlyOfGetAndHead(t *testing.T) {
	for _, c := range []struct {
		status   int
		method   string
		replayed bool
	}{
		{200, http.MethodGet, true},
		{200, http.MethodPost, false},
		{200, http.MethodDelete, false},
		{303, http.MethodGet, true},
		{303, http.MethodPost, false},
		{302, http.MethodPost, true},
		{307, http.MethodPost, true},
		{403, http.MethodPost, true},
		{401, http.MethodPost, true},
		{401, http.MethodDelete, true},
	} {
		t.Run(fmt.Sprintf("%s %d", c.method, c.status), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFakeProvider(time.Hour)
				proc := newTestProcess(t, p)
				x := proc.addServer("x")
				proc.expectToken("tok-1")
				time.Sleep(newTokenAge)
				x.status = func(token string) int {
					if token == "tok-1" {
						return c.status
					}
					return http.StatusNoContent
				}
				x.header = func(status int, h http.Header) {
					if status == c.status {
						h.Set("Location", "https://login.example/")
						h.Set("Content-Type", "text/html")
					}
				}
				r := x.queryJSON(c.method)
				sent := x.drainTokens()
				if c.replayed && (r.status != http.StatusNoContent || r.Replays != 1 || sent != "tok-1 tok-2") {
					t.Errorf("status %d, %+v, sent %s", r.status, r.Outcome, sent)
				}
				if !c.replayed && (r.status != c.status || !errors.Is(r.Cause, ErrUnrepeatable) || sent != "tok-1") {
					t.Errorf("status %d, %+v, sent %s", r.status, r.Outcome, sent)
				}
				if p.requestCount() != 2 {
					t.Errorf("%d acquisitions", p.requestCount())
				}
				if r := x.queryJSON(http.MethodPost); r.status != http.StatusNoContent {
					t.Errorf("the next: status %d", r.status)
				}
			})
		})
	}
}

// failingTransport fails one attempt with a network error.
type failingTransport struct {
	*fakeServer
	failAt int // the attempt that fails
}

func (f *failingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if f.failAt--; f.failAt == 0 {
		return nil, errors.New("connection reset")
	}
	return f.fakeServer.RoundTrip(req)
}

func TestExchange_ReturnsTheErrorOfAFailedAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTestProcess(t, newFakeProvider(time.Hour)).addServer("x")
		x.warmUp("tok-1")
		x.acceptOnly("tok-2")
		for at := range 2 {
			req := x.newRequest(t.Context(), http.MethodGet, nil)
			resp, out, err := x.Exchange(req, &clientAttempts{base: &failingTransport{x, at + 1}, req: req})
			if resp != nil || err == nil || out.Replays != at || out.Refused {
				t.Errorf("attempt %d: %v, %+v", at+1, err, out)
			}
		}
		x.expectSuccess("tok-2")
	})
}

// This test runs everything at once for the race detector: servers that alternately reject and
// accept, uploads, cancelled callers, renewals, deletes and secret rotations.
func TestExchange_Storm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(20 * time.Second)
		p.latency = 30 * time.Millisecond
		proc := newTestProcess(t, p)
		sites := []*fakeServer{proc.addServer("x"), proc.addServer("y"), proc.addServer("z")}
		for i, s := range sites {
			s.latency = time.Duration(i+1) * 7 * time.Millisecond
			s.status = func(token string) int {
				statuses := []int{200, 200, 401, 200, 403, 200, 500, 200}
				return statuses[(int(time.Since(s.base)/time.Second)+i*len(token))%len(statuses)]
			}
		}
		end := time.Now().Add(20 * time.Second)
		var wg sync.WaitGroup
		repeat := func(pause time.Duration, f func(n int)) {
			wg.Go(func() {
				for n := 0; time.Now().Before(end); n++ {
					f(n)
					time.Sleep(pause)
				}
			})
		}
		for _, s := range sites {
			for i := range 8 {
				pause := time.Duration(20+i) * time.Millisecond
				repeat(pause, func(int) { s.get() })
				repeat(pause, func(int) { s.upload() })
				repeat(pause, func(n int) {
					ctx, cancel := contextWithin(t, time.Duration(n%40)*time.Millisecond)
					defer cancel()
					s.exchange(s.newRequest(ctx, http.MethodGet, nil))
				})
			}
			repeat(time.Second, func(int) { s.Status() })
		}
		repeat(7*time.Second, func(int) { _, _, _ = proc.source.Invalidate(t.Context()) })
		repeat(5*time.Second, func(int) { _ = proc.manager.Clear(t.Context()) })
		repeat(4*time.Second, func(n int) {
			proc.mustSet(SourceConfig{Name: "z", Credential: testCredential(string(rune('a' + n))), Provider: p, URL: sites[2].url})
		})
		repeat(3*time.Second, func(int) { proc.manager.ageTokens(time.Millisecond) })
		wg.Wait()
		for _, s := range sites {
			s.status, s.latency = nil, 0
			if r := s.get(); r.status != http.StatusOK || s.isMarkedRejected() {
				t.Errorf("in the end: status %d, %v, %v", r.status, r.Cause, r.err)
			}
			start := time.Now()
			if r := s.upload(); r.status != http.StatusOK || time.Since(start) != 0 {
				t.Errorf("an upload: status %d after %v", r.status, time.Since(start))
			}
		}
	})
}
