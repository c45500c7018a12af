package tokens

import (
	"fmt"
	"math"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/tokens/provider"
)

// A metadata server repeats its token until a few minutes before it expires.
func TestRepeatedToken_KeepsItsIDAtARefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		p := &fakeProvider{}
		p.respond = func(int) (provider.Response, error) {
			if left := time.Hour - time.Since(start); left > 5*time.Minute {
				return grantResponse("first", left.Truncate(time.Second))
			}
			return grantResponse("second", time.Hour)
		}
		proc := newTestProcess(t, p)
		id := proc.expectToken("first").ID()
		for time.Since(start) < 70*time.Minute {
			start := time.Now()
			if tok := proc.mustToken(); tok.Reveal() == "first" && tok.ID() != id {
				t.Fatal("another acquisition of the same bytes")
			}
			if time.Since(start) != 0 {
				t.Fatal("a caller had to wait when the provider switched tokens")
			}
			waitUntilIdle()
			time.Sleep(time.Second)
		}
		proc.expectToken("second")
		gaps := p.requestIntervals()
		for _, g := range gaps {
			if g < repeatedTokenInterval {
				t.Errorf("asked again after %v", g)
			}
		}
		if len(gaps) > 4 {
			t.Errorf("%d requests: %v", p.requestCount(), gaps)
		}
	})
}

func TestRepeatedToken_KeepsTheLaterExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(n int) (provider.Response, error) {
			return grantResponse("same", []time.Duration{time.Hour, time.Minute}[min(n, 2)-1])
		}}
		proc := newTestProcess(t, p)
		first := proc.expectToken("same")
		expiry := first.Expiry()
		proc.source.recordAcceptance(first)
		time.Sleep(55 * time.Minute)
		proc.mustToken()
		waitUntilIdle()
		if got := proc.mustToken().Expiry(); got.Before(expiry) || p.requestCount() != 2 {
			t.Errorf("ends %v earlier after %d requests", expiry.Sub(got), p.requestCount())
		}
		if !proc.source.Status().Accepted {
			t.Error("forgot that the server accepts it")
		}
	})
}

// A managed identity's token lives for a day. Server X rejects it all day, Y never does, and the
// provider gets no more requests than the cooldowns allow.
func TestRepeatedToken_IsServedAsLongAsTheProviderRepeatsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		p := &fakeProvider{}
		p.respond = func(int) (provider.Response, error) {
			if left := 24*time.Hour - time.Since(start); left > 5*time.Minute {
				return grantResponse("first", left.Truncate(time.Second))
			}
			return grantResponse("second", 24*time.Hour)
		}
		proc := newTestProcess(t, p)
		x, y := proc.addServer("x"), proc.addServer("y")
		x.acceptOnly("second")
		for time.Since(start) < 25*time.Hour {
			x.get()
			if r := y.get(); r.status != 200 || r.Replays != 0 {
				t.Fatalf("Y after %v: status %d, %v", time.Since(start), r.status, r.Cause)
			}
			waitUntilIdle()
			time.Sleep(20 * time.Second)
		}
		x.expectSuccess("second")
		y.expectSuccess("second")
		// Cooldowns of 0.5, 1, ... 8 min and then 10 min each, plus the regular renewals.
		if n := p.requestCount(); n > 5+24*6+6 {
			t.Errorf("%d requests", n)
		}
	})
}

// A provider repeats a token in a slow response. The expiry margin must be computed from the
// lifetime that the response states, not from the time that is left when the response arrives.
func TestRepeatedToken_FromASlowProviderExpiresInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		p := &fakeProvider{}
		p.respond = func(n int) (provider.Response, error) {
			left := 30*time.Second - time.Since(start)
			switch n {
			case 1:
				return grantResponse("same", left)
			case 2:
				time.Sleep(8 * time.Second)
				return grantResponse("same", left.Truncate(time.Second))
			}
			return grantResponse("next", time.Minute)
		}
		proc := newTestProcess(t, p)
		proc.expectToken("same")
		time.Sleep(20500 * time.Millisecond)
		proc.expectToken("same") // starts a background refresh
		time.Sleep(8700 * time.Millisecond)
		proc.expectToken("next") // 0.8 s before the first token expires
	})
}

// A cache in front of the provider repeats a token until it expires, and states the remaining
// lifetime in whole seconds. The test uses the real client with its rate limit.
func TestRepeatedToken_IsNotServedAfterItsExpiry(t *testing.T) {
	for name, round := range map[string]func(float64) float64{"down": math.Floor, "up": math.Ceil, "nearest": math.Round} {
		for _, life := range []time.Duration{20 * time.Second, 100 * time.Second, 10 * time.Minute} {
			t.Run(fmt.Sprint(life, " rounded ", name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { checkRepeatedUntilExpiry(t, life, round) })
			})
		}
	}
}

func checkRepeatedUntilExpiry(t *testing.T, life time.Duration, round func(float64) float64) {
	t.Helper()
	var end time.Time // the token's expiry, which is also its value
	cache := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(30 * time.Millisecond)
		if !time.Now().Before(end) {
			end = time.Now().Add(life)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":%q,"token_type":"Bearer","expires_in":%.0f}`, end.Format(time.RFC3339Nano), round(time.Until(end).Seconds()))
	})
	cfg, err := mustOpen(t, Config{Backend: backend.NewMemory(nil)}).sourceConfig(Server{Client: provider.Config{
		TokenEndpoint: "https://idp.example/token", ClientID: "a", ClientSecret: secret.New("b"), Transport: idptest.InMemory(cache),
	}, Root: func() []byte { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	proc := newTestProcess(t, cfg.Provider)
	for start := time.Now(); time.Since(start) < 5*life; time.Sleep(70 * time.Millisecond) {
		calledAt := time.Now()
		ends, err := time.Parse(time.RFC3339Nano, proc.mustToken().Reveal())
		if err != nil || !time.Now().Before(ends) || time.Since(calledAt) > 6*time.Second {
			t.Fatalf("after %v: a token that ends in %v, after a wait of %v (%v)", time.Since(start), time.Until(ends), time.Since(calledAt), err)
		}
	}
}

// The server accepts a replacement, which resets that replacement's cooldown. Later the provider
// repeats the same token, which starts new cooldowns. The old confirmation must not reset those.
func TestRepeatedToken_CooldownAppliesToAConfirmedReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(n int) (provider.Response, error) {
			return grantResponse([]string{"first", "second"}[min(n, 2)-1], time.Hour)
		}}
		x := newTestProcess(t, p).addServer("x")
		x.warmUp("first")
		x.acceptOnly("second")
		x.expectSuccess("second")
		x.acceptOnly("none")
		for range 300 {
			x.get()
			time.Sleep(time.Second)
		}
		if n := p.requestCount() - 2; n != 4 { // at once, and after 0.5, 1 and 2 min
			t.Errorf("%d requests in five minutes", n)
		}
	})
}
