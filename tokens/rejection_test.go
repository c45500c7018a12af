package tokens

import (
	"context"
	"errors"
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

// requireCooldown fails the test unless the replacement was denied by a cooldown, and returns the
// remaining cooldown.
func (r exchangeResult) requireCooldown(t *testing.T) time.Duration {
	t.Helper()
	e, ok := errors.AsType[*Error](r.Cause)
	if !ok || !r.Refused || !errors.Is(e, ErrCooldown) || e.Code != provider.CodeValidation {
		t.Fatalf("status %d, cause %v, %v, want a cooldown", r.status, r.Cause, r.err)
	}
	return e.RetryAfter
}

func TestRejection_FiftyRejectedRequestsCostOneAcquisition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.acceptOnly("tok-2")
		p.latency = time.Second
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				if r := x.get(); r.status != http.StatusOK || r.Replays != 1 || r.Token.Reveal() != "tok-2" {
					t.Errorf("status %d after %d replays, %v", r.status, r.Replays, r.Cause)
				}
			})
		}
		wg.Wait()
		if p.requestCount() != 2 {
			t.Errorf("%d acquisitions", p.requestCount())
		}
		if n := strings.Count(proc.log.String(), "rejected token replaced"); n != 1 {
			t.Errorf("logged %d times", n)
		}
	})
}

// The rejection arrives long after the token has been replaced.
func TestRejection_LateRejectionUsesTheExistingReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x, y := proc.addServer("x"), proc.addServer("y")
		x.warmUp("tok-1")
		x.acceptOnly("tok-2")
		x.latency = 10 * time.Minute
		late := make(chan exchangeResult, 1)
		go func() { late <- x.get() }()
		time.Sleep(time.Minute)
		y.acceptOnly("tok-2")
		y.expectSuccess("tok-2")
		proc.backend.drainWants()
		if r := <-late; r.status != http.StatusOK || r.Token.Reveal() != "tok-2" || r.Replays != 1 {
			t.Errorf("status %d with %s, %v", r.status, r.Token.Reveal(), r.Cause)
		}
		if wants := proc.backend.drainWants(); len(wants) != 0 || p.requestCount() != 2 {
			t.Errorf("requested a replacement although one existed: %+v, %d acquisitions", wants, p.requestCount())
		}
	})
}

// Archive A cannot reach the provider either, and responds with 401.
func TestRejection_OtherServersKeepWorkingWhileProviderIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		a, b := proc.addServer("a"), proc.addServer("b")
		a.warmUp("tok-1")
		b.expectSuccess("tok-1")
		up := p.respond
		p.respond = func(int) (provider.Response, error) {
			return refusalResponse(provider.Error{Code: provider.CodeUnavailable, RetryAfter: 20 * time.Second})
		}
		a.rejectWith(http.StatusUnauthorized)
		for range 120 {
			r := a.get()
			e, ok := errors.AsType[*Error](r.Cause)
			if !ok || r.status != http.StatusUnauthorized || !r.Refused || e.Code != provider.CodeUnavailable || e.RetryAfter <= 0 {
				t.Fatalf("A: status %d, cause %v", r.status, r.Cause)
			}
			b.expectSuccess("tok-1")
			time.Sleep(time.Second)
		}
		if n := p.requestCount(); n != 1+6 {
			t.Errorf("%d requests to the provider in 2 min, want the first and one each 20 s", n)
		}
		if st := a.Status(); st.LastError != provider.CodeUnavailable || !st.Valid {
			t.Errorf("status %+v", st)
		}
		p.respond = up
		a.acceptOnly("tok-8")
		time.Sleep(20 * time.Second)
		a.expectSuccess("tok-8")
		b.expectSuccess("tok-8")
		for _, s := range []*fakeServer{a, b} {
			if st := s.Status(); st.LastError != "" {
				t.Errorf("%s: %+v", st.Name, st)
			}
		}
	})
}

// The provider returns the same token every time, and server A rejects it.
func TestRejection_OtherServersKeepWorkingWhileProviderRepeatsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("same", time.Hour) }}
		proc := newTestProcess(t, p)
		a, b := proc.addServer("a"), proc.addServer("b")
		a.warmUp("same")
		b.expectSuccess("same")
		a.rejectWith(http.StatusUnauthorized)
		last, pause := time.Duration(0), time.Duration(0)
		for range 6 * 60 {
			left := a.get().requireCooldown(t)
			if left > last {
				if pause = max(2*pause, backend.MinCooldown); left != pause {
					t.Fatalf("cooldown of %v, want %v", left, pause)
				}
			}
			last = left
			b.expectSuccess("same")
			time.Sleep(time.Second)
		}
		// At 0, 0.5, 1.5 and 3.5 min.
		if n := p.requestCount(); n != 1+4 {
			t.Errorf("%d requests", n)
		}
		for _, s := range []*fakeServer{a, b} {
			if st := s.Status(); st.LastError != "" || !st.Valid {
				t.Errorf("an error or a backoff: %+v", st)
			}
		}
		p.respond = func(int) (provider.Response, error) { return grantResponse("other", time.Hour) }
		a.acceptOnly("other")
		time.Sleep(4 * time.Minute)
		a.expectSuccess("other")
		b.expectSuccess("other")
	})
}

// The provider alternates between two tokens, like two caching replicas behind a load balancer.
// Server X treats both as revoked, while Y accepts any token.
func TestRejection_OtherServersKeepWorkingWhileProviderAlternatesTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(n int) (provider.Response, error) { return grantResponse([]string{"b", "a"}[n%2], time.Hour) }}
		proc := newTestProcess(t, p)
		x, y := proc.addServer("x"), proc.addServer("y")
		x.warmUp("a")
		y.expectSuccess("a")
		x.acceptOnly("c")
		for range 120 {
			if r := x.get(); r.status != http.StatusUnauthorized || !r.Refused {
				t.Fatalf("X: status %d", r.status)
			}
			if r := y.get(); r.status != http.StatusOK || r.Replays != 0 {
				t.Fatalf("Y: status %d after %d replays", r.status, r.Replays)
			}
			if r := y.upload(); r.status != http.StatusOK {
				t.Fatalf("Y: status %d of an upload", r.status)
			}
			time.Sleep(time.Second)
		}
		// Token b at 0, a at 0.5 and b at 1.5 min: each differed from the one before.
		if n := p.requestCount(); n != 1+3 {
			t.Errorf("%d requests", n)
		}
		if st := x.Status(); st.LastError != "" {
			t.Errorf("a backoff: %+v", st)
		}
		p.respond = func(int) (provider.Response, error) { return grantResponse("c", time.Hour) }
		time.Sleep(3 * time.Minute)
		x.expectSuccess("c")
		y.expectSuccess("c")
	})
}

// Y has always accepted tokens, so its rejection does not share X's cooldown.
func TestRejection_ServerThatRejectsEverythingDelaysNoOtherServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(2 * time.Hour)
		proc := newTestProcess(t, p)
		x, y := proc.addServer("x"), proc.addServer("y")
		y.warmUp("tok-1")
		x.rejectWith(http.StatusUnauthorized)
		for range 20 * 60 {
			if r := x.get(); r.status != http.StatusUnauthorized || !r.Refused {
				t.Fatalf("X: status %d", r.status)
			}
			if r := y.get(); r.status != http.StatusOK || r.Replays != 0 {
				t.Fatalf("Y: status %d after %d replays", r.status, r.Replays)
			}
			time.Sleep(time.Second)
		}
		// At 0, 0.5, 1.5, 3.5, 7.5 and 15.5 min.
		if n := p.requestCount(); n != 1+6 {
			t.Errorf("%d acquisitions, want 7", n)
		}
		x.get().requireCooldown(t)
		y.acceptOnly("tok-8") // the provider revokes all current tokens
		p.latency = 300 * time.Millisecond
		start := time.Now()
		if r := y.get(); r.status != http.StatusOK || r.Token.Reveal() != "tok-8" || time.Since(start) != p.latency {
			t.Errorf("Y: status %d, cause %v, after %v", r.status, r.Cause, time.Since(start))
		}
		if p.requestCount() != 8 {
			t.Errorf("%d acquisitions", p.requestCount())
		}
		p.latency = 0
		if r := x.get(); r.status != http.StatusUnauthorized || !errors.Is(r.Cause, ErrCooldown) {
			t.Errorf("X: status %d, cause %v", r.status, r.Cause)
		}
		y.expectSuccess("tok-8")
	})
}

func TestRejection_CooldownIsAtMostTenMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(24 * time.Hour)
		x := newTestProcess(t, p).addServer("x")
		x.warmUp("tok-1")
		x.rejectWith(http.StatusUnauthorized)
		for range 3600 {
			if r := x.get(); !r.Refused || r.Replays > 1 {
				t.Fatalf("status %d after %d replays", r.status, r.Replays)
			}
			time.Sleep(time.Second)
		}
		// At 0, 0.5, 1.5, 3.5, 7.5 and 15.5 min, then every 10 min.
		if n := p.requestCount(); n != 1+6+4 {
			t.Errorf("%d acquisitions in an hour of refusals", n)
		}
	})
}

// A refresh is running when the provider revokes all tokens. Its token is rejected too, but was not
// acquired because of the rejection, so it is replaced as well.
func TestRejection_TokenFromConcurrentRefreshIsReplacedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		x := newTestProcess(t, p).addServer("x")
		x.warmUp("tok-1")
		time.Sleep(56 * time.Minute)
		p.latency = 5 * time.Second
		if r := x.get(); r.status != http.StatusOK { // and starts the refresh
			t.Fatal(r.status)
		}
		time.Sleep(2500 * time.Millisecond)
		x.acceptOnly("tok-3")
		x.drainTokens()
		r := x.get()
		if got := x.drainTokens(); r.status != http.StatusOK || r.Replays != 2 || got != "tok-1 tok-2 tok-3" || p.requestCount() != 3 {
			t.Fatalf("status %d, sent %s, %d acquisitions, %v", r.status, got, p.requestCount(), r.Cause)
		}
		x.acceptOnly("tok-4") // once more: the accepted replay has reset the cooldown
		time.Sleep(newTokenAge)
		x.expectSuccess("tok-4")
	})
}

// The backend decides from the rejection report which cooldowns apply.
func TestRejection_ReportDescribesTheServersHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x, y := proc.addServer("x"), proc.addServer("y")
		x.warmUp("tok-1")
		stamp := proc.mustToken().g.stamp
		proc.backend.drainWants()
		serverID := x.cred.Load().serverID
		checkReport := func(what string, want backend.Rejection) {
			t.Helper()
			wants := slices.DeleteFunc(proc.backend.drainWants(), func(w backend.Want) bool { return w.Rejection == nil })
			if len(wants) != 1 || wants[0].Rejection == nil || *wants[0].Rejection != want || wants[0].Stale != stamp {
				t.Fatalf("%s: asked %+v, want %+v about %v", what, wants, want, stamp)
			}
			stamp = proc.mustToken().g.stamp
		}
		x.acceptOnly("tok-2")
		x.get()
		checkReport("a server that took it", backend.Rejection{Server: serverID, Accepted: true})
		time.Sleep(newTokenAge)
		x.acceptOnly("tok-3")
		x.get()
		checkReport("one that took the replay", backend.Rejection{Server: serverID, Accepted: true, Confirmed: true})
		time.Sleep(newTokenAge)
		y.acceptOnly("tok-4")
		y.get()
		checkReport("another one, for the first time", backend.Rejection{Server: y.cred.Load().serverID})
		time.Sleep(newTokenAge)
		x.rejectWith(http.StatusForbidden, "tok-4")
		x.get() // x has not seen this token yet
		checkReport("a 403", backend.Rejection{Server: serverID, Accepted: true, Ambiguous: true})
		x.rejectWith(http.StatusUnauthorized, "tok-5")
		time.Sleep(57 * time.Minute)
		proc.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
			if want.Rejection == nil { // a background refresh
				return backend.Entry{}, &backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}
			}
			return proc.backend.Backend.Fill(ctx, key, want, fill)
		}
		x.get()
		checkReport("one that is due", backend.Rejection{Server: serverID, Accepted: true, Confirmed: true, Due: true})
		if serverID == y.cred.Load().serverID {
			t.Error("two servers have the same ID")
		}
	})
}

// The report describes the server's last response before it began to reject the token, however
// often it has rejected it since.
func TestRejection_ReportSaysAcceptedUntilTheNextTokenIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		good := p.respond
		p.respond = func(int) (provider.Response, error) {
			return refusalResponse(provider.Error{Code: provider.CodeUnavailable, RetryAfter: time.Second})
		}
		x.rejectWith(http.StatusUnauthorized)
		proc.backend.drainWants()
		for range 5 {
			x.get()
			time.Sleep(time.Second)
		}
		p.respond = good
		x.get() // the token is replaced, and the replacement is rejected too
		time.Sleep(backend.MinCooldown)
		x.get()
		wants := proc.backend.drainWants()
		if len(wants) != 7 {
			t.Fatalf("asked %d times", len(wants))
		}
		for i, want := range wants {
			if accepted := i < 6; want.Rejection == nil || want.Rejection.Accepted != accepted {
				t.Errorf("rejection report %d: %+v", i, want.Rejection)
			}
		}
	})
}

func TestRejectedMark_IsPerServerAndToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("same", time.Hour) }}
		proc := newTestProcess(t, p)
		x, y := proc.addServer("x"), proc.addServer("y")
		x.warmUp("same")
		y.expectSuccess("same")
		x.rejectWith(http.StatusUnauthorized)
		x.get().requireCooldown(t)
		if !x.isMarkedRejected() || y.isMarkedRejected() {
			t.Fatal("the mark is not on the server that rejected the token")
		}
		p.respond = func(int) (provider.Response, error) { return grantResponse("other", time.Hour) }
		time.Sleep(backend.MinCooldown)
		x.acceptOnly("other")
		x.expectSuccess("other")
		if x.isMarkedRejected() {
			t.Error("a mark of a token that has been replaced")
		}
	})
}

// A proxy in front of X restarted and rejected requests for a moment.
func TestRejectedMark_IsClearedByAcceptance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("same", time.Hour) }}
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("same")
		x.rejectWith(http.StatusUnauthorized)
		x.get().requireCooldown(t)
		x.acceptOnly("same")
		x.expectSuccess("same")
		if x.isMarkedRejected() || !x.Status().Accepted {
			t.Error("the mark outlives an acceptance")
		}
		proc.backend.drainWants()
		x.rejectWith(http.StatusUnauthorized)
		x.get().requireCooldown(t)
		wants := proc.backend.drainWants()
		if len(wants) != 1 || !wants[0].Rejection.Accepted {
			t.Errorf("the next rejection report: %+v", wants)
		}
	})
}

// A rejection of a token that has already been replaced sets no mark. Such a mark would interfere
// with later acceptances and with the replacement's own mark.
func TestRejectedMark_IsNotSetForAReplacedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		x.warmUp("tok-1")
		old := proc.mustToken().g
		x.acceptOnly("tok-2")
		x.expectSuccess("tok-2")
		x.markRejected(old, false)
		if g, err := x.requestReplacement(t.Context(), old, false, 0); err != nil || (Token{g}).Reveal() != "tok-2" {
			t.Errorf("replacement of the old token: %v", err)
		}
		if x.isMarkedRejected() {
			t.Error("marked")
		}
	})
}

func TestIsReplacementFor_RequiresADifferentValidNewerToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		rejected := proc.mustToken().g
		grantOf := func(gen uint64, id byte) *grantedToken {
			g := *rejected
			g.stamp = backend.Stamp{Gen: gen, ID: backend.ID{id}}
			return &g
		}
		rejected = grantOf(5, 5)
		expired, foreign, older := grantOf(6, 6), grantOf(4, 4), grantOf(4, 4)
		expired.usableUntil = 0
		foreign.cred = &activeCredential{key: "another"}
		for _, c := range []struct {
			name string
			held *grantedToken
			want bool
		}{
			{"none", nil, false},
			{"itself", grantOf(5, 5), false},
			{"the same token again", grantOf(6, 5), false},
			{"an older one", older, false},
			{"a newer one", grantOf(6, 6), true},
			{"the same generation, a greater id", grantOf(5, 6), true},
			{"an expired one", expired, false},
			{"one of another credential", foreign, true},
		} {
			if got := c.held.isReplacementFor(rejected, proc.source.manager.now()); got != c.want {
				t.Errorf("%s: %v", c.name, got)
			}
		}
	})
}

// The rejection arrives after both the rejected token and its replacement have expired.
func TestRejection_LateRejectionSkipsAnExpiredReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.acceptOnly("tok-3")
		x.latency = 3 * time.Hour
		late := make(chan exchangeResult, 1)
		go func() { late <- x.get() }()
		time.Sleep(time.Minute)
		proc.renewTo("tok-2")
		if r := <-late; r.status != http.StatusOK || r.Token.Reveal() != "tok-3" || p.requestCount() != 3 {
			t.Errorf("status %d with %s, %d acquisitions", r.status, r.Token.Reveal(), p.requestCount())
		}
	})
}

// The backend returns unusable entries, so the process acquires locally and gets the rejected token
// again.
func TestRejection_RepeatedTokenStartsCooldownWithoutTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("same", time.Hour) }}
		proc := newTestProcess(t, p)
		proc.backend.fill = fillForeignEntry
		x := proc.addServer("x")
		x.warmUp("same")
		x.rejectWith(http.StatusUnauthorized)
		x.get().requireCooldown(t)
		if got := x.drainTokens(); got != "same" {
			t.Errorf("sent %s", got)
		}
	})
}

// Two replacement requests are pending. The first fails, and the second yields a token.
func TestRejection_UploadWaitsForTheLastReplacementRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.acceptOnly("tok-2")
		calls := 0
		proc.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
			if calls++; calls == 1 {
				time.Sleep(time.Second)
				return backend.Entry{}, backend.ErrMiss
			}
			time.Sleep(2 * time.Second)
			return proc.backend.Backend.Fill(ctx, key, want, fill)
		}
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() { x.get() })
			waitUntilIdle()
		}
		start := time.Now()
		if r := x.upload(); r.status != http.StatusOK || time.Since(start) != 2*time.Second {
			t.Errorf("status %d after %v, %v", r.status, time.Since(start), r.Cause)
		}
		wg.Wait()
	})
}

// During a cooldown, the backend is not contacted for every request.
func TestRejection_CooldownErrorIsCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.rejectWith(http.StatusUnauthorized)
		x.get() // the token is replaced, and the replacement is rejected too
		proc.backend.drainWants()
		time.Sleep(newTokenAge)
		for range 100 {
			x.get().requireCooldown(t)
			time.Sleep(100 * time.Millisecond)
		}
		if n := len(proc.backend.drainWants()); n != 10 {
			t.Errorf("asked %d times in 10 s", n)
		}
	})
}

func TestConfirm_CarriesStampAndServerAndResetsTheCooldown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x, y := proc.addServer("x"), proc.addServer("y")
		x.warmUp("tok-1")
		x.acceptOnly("tok-2")
		if r := x.get(); r.status != http.StatusOK {
			t.Fatal(r.status)
		}
		want := confirmCall{proc.mustToken().g.stamp, x.cred.Load().serverID}
		y.get() // y accepts without an earlier rejection
		if got := proc.backend.confirms; len(got) != 1 || got[0] != want {
			t.Errorf("confirmed %+v, want %+v", got, want)
		}
		time.Sleep(newTokenAge)
		x.acceptOnly("tok-3")
		x.expectSuccess("tok-3") // would fall into the cooldown without the confirmation
		if p.requestCount() != 3 {
			t.Errorf("%d acquisitions", p.requestCount())
		}
	})
}

func TestConfirm_IsRepeatedInTheNextRejectionReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.backend.dropConfirms = true
		x := proc.addServer("x")
		x.warmUp("tok-1")
		for _, next := range []string{"tok-2", "tok-3", "tok-4"} {
			x.acceptOnly(next)
			if r := x.get(); r.status != http.StatusOK {
				t.Fatalf("%s: status %d, %v", next, r.status, r.Cause)
			}
			time.Sleep(newTokenAge)
		}
		if p.requestCount() != 4 || len(proc.backend.confirms) != 3 {
			t.Errorf("%d acquisitions, %d confirmations", p.requestCount(), len(proc.backend.confirms))
		}
	})
}

// The caller that requested the replacement gives up. A later caller and a waiting upload depend on
// the same replacement.
func TestRejection_CancelledCallerDoesNotAffectOthers(t *testing.T) {
	for name, withEnd := range map[string]func(context.Context) (context.Context, context.CancelFunc){
		"cancelled": context.WithCancel,
		"too slow": func(ctx context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(ctx, time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFakeProvider(time.Hour)
				proc := newTestProcess(t, p)
				x, y := proc.addServer("x"), proc.addServer("y")
				x.warmUp("tok-1")
				y.expectSuccess("tok-1")
				p.latency = 2 * time.Second
				x.acceptOnly("tok-2")
				ctx, cancel := withEnd(t.Context())
				defer cancel()
				var wg sync.WaitGroup
				wg.Go(func() {
					r := x.exchange(x.newRequest(ctx, http.MethodGet, nil))
					if r.status != http.StatusUnauthorized || !errors.Is(r.Cause, ctx.Err()) || r.Replays != 0 {
						t.Errorf("the cancelled caller: status %d, cause %v", r.status, r.Cause)
					}
				})
				waitUntilIdle()
				x.drainTokens()
				wg.Go(func() {
					if r := x.upload(); r.status != http.StatusOK {
						t.Errorf("an upload that waits: status %d, %v", r.status, r.Cause)
					}
				})
				wg.Go(func() {
					time.Sleep(1500 * time.Millisecond)
					if r := x.get(); r.status != http.StatusOK {
						t.Errorf("a later one: status %d, %v", r.status, r.Cause)
					}
				})
				time.Sleep(time.Second)
				cancel()
				y.expectSuccess("tok-1")
				wg.Wait()
				if got := x.drainTokens(); p.requestCount() != 2 || got != "tok-1 tok-2 tok-2" && got != "tok-1 tok-2 tok-2 tok-2" {
					t.Errorf("sent %s, %d acquisitions", got, p.requestCount())
				}
				if log := proc.log.String(); strings.Contains(log, "WARN") || strings.Contains(log, "ERROR") {
					t.Error("logged as a failure: " + log)
				}
			})
		})
	}
}

func TestRejection_PanicIsReportedAsTheCause(t *testing.T) {
	for name, breaks := range map[string]func(p *fakeProvider, b *spyBackend){
		"provider": func(p *fakeProvider, _ *spyBackend) {
			p.respond = func(int) (provider.Response, error) { panic("canary") }
		},
		"backend": func(_ *fakeProvider, b *spyBackend) {
			b.fill = func(context.Context, string, backend.Want, backend.FillFunc) (backend.Entry, error) { panic("canary") }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFakeProvider(time.Hour)
				proc := newTestProcess(t, p)
				x := proc.addServer("x")
				x.warmUp("tok-1")
				good := p.respond
				breaks(p, proc.backend)
				x.rejectWith(http.StatusUnauthorized, "tok-1")
				r := x.get()
				if e := proc.requireError(r.Cause); r.status != http.StatusUnauthorized || !r.Refused || e.Code != provider.CodeInternal {
					t.Fatalf("status %d, cause %v", r.status, r.Cause)
				}
				start := time.Now()
				if r := x.upload(); r.status != http.StatusUnauthorized || time.Since(start) != 0 {
					t.Errorf("an upload waited %v for a replacement request that has ended", time.Since(start))
				}
				if strings.Contains(proc.log.String(), "canary") {
					t.Error("the panic value is in the log")
				}
				p.respond, proc.backend.fill = good, nil
				time.Sleep(time.Minute)
				if r := x.get(); r.status != http.StatusOK {
					t.Errorf("the next: status %d, %v", r.status, r.Cause)
				}
			})
		})
	}
}

func TestRejection_AfterCloseReportsErrClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.rejectWith(http.StatusUnauthorized)
		if err := proc.manager.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if r := x.get(); r.status != http.StatusUnauthorized || !errors.Is(r.Cause, backend.ErrClosed) {
			t.Errorf("status %d, cause %v", r.status, r.Cause)
		}
		start := time.Now()
		if x.upload(); time.Since(start) != 0 {
			t.Error("waited for a replacement that never began")
		}
	})
}

// Close cancels a replacement request that hangs.
func TestRejection_CloseCancelsTheReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		p.latency = time.Hour
		x.rejectWith(http.StatusUnauthorized)
		done := make(chan exchangeResult, 1)
		go func() { done <- x.get() }()
		waitUntilIdle()
		start := time.Now()
		if err := proc.manager.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if r := <-done; r.Cause == nil || time.Since(start) != 0 {
			t.Errorf("cause %v after %v", r.Cause, time.Since(start))
		}
	})
}

// After a secret rotation, the cached token still belongs to the old secret.
func TestRejection_OfAnOldCredentialsTokenRequestsAnyToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, q := newFakeProvider(time.Hour), &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("new", time.Hour) }}
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		q.latency = time.Minute // the background refresh does not finish
		proc.mustSet(SourceConfig{Name: "x", Credential: testCredential("rotated"), Provider: q, URL: x.url})
		x.acceptOnly("new")
		proc.backend.drainWants()
		q.latency = time.Second
		r := x.get()
		if r.status != http.StatusOK || q.requestCount() != 1 {
			t.Errorf("status %d, cause %v, after %d requests", r.status, r.Cause, q.requestCount())
		}
		for _, want := range proc.backend.drainWants() {
			if want.Rejection != nil || !want.Stale.IsZero() {
				t.Errorf("asked %+v", want)
			}
		}
	})
}

// Another process has replaced a rejected token, which started the cooldown. This process cannot
// use the resulting entry. It must get another token at once, because no server has rejected that
// entry.
func TestRejection_UnusableReplacementIsReplacedDespiteCooldown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := backend.NewClock(nil)
		b := backend.NewMemory(clock)
		t.Cleanup(func() { _ = b.Close(context.Background()) })
		p := newFakeProvider(time.Hour)
		v := joinBackend(t, p, b, backend.NewClock(func() time.Time { return time.Now().Add(-100 * 24 * time.Hour) }))
		proc := joinBackend(t, p, b, clock)
		v.backend.dropConfirms = true // otherwise the confirmation would reset the cooldown
		xv, xw := v.addServer("x"), proc.addServer("x")
		xw.warmUp("tok-1")
		xv.acceptOnly("tok-2", "tok-3")
		xw.acceptOnly("tok-2", "tok-3")
		if r := xv.get(); r.status != http.StatusOK {
			t.Fatalf("status %d, %v", r.status, r.Cause)
		}
		if proc.mustToken().Reveal() != "tok-1" {
			t.Fatal("adopted a token that looks replayed")
		}
		if r := xw.get(); r.status != http.StatusOK {
			t.Errorf("status %d, cause %v", r.status, r.Cause)
		}
	})
}
