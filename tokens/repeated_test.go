package tokens

import (
	"fmt"
	"math"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/tokens/provider"
)

// A metadata server repeats its token until minutes before its end.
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
		w := newTestProcess(t, p)
		id := w.expectToken("first").ID()
		for time.Since(start) < 70*time.Minute {
			start := time.Now()
			if tok := w.mustToken(); tok.Reveal() == "first" && tok.ID() != id {
				t.Fatal("another acquisition of the same bytes")
			}
			if time.Since(start) != 0 {
				t.Fatal("a caller waited at the roll-over")
			}
			waitUntilIdle()
			time.Sleep(time.Second)
		}
		w.expectToken("second")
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
		w := newTestProcess(t, p)
		first := w.expectToken("same")
		expiry := first.Expiry()
		w.source.Accepted(first)
		time.Sleep(55 * time.Minute)
		w.mustToken()
		waitUntilIdle()
		if got := w.mustToken().Expiry(); got.Before(expiry) || p.requestCount() != 2 {
			t.Errorf("ends %v earlier after %d requests", expiry.Sub(got), p.requestCount())
		}
		if !w.source.Status().Accepted {
			t.Error("forgot that the server accepts it")
		}
	})
}

// A managed identity's token, for a day: X refuses it for the whole of it, Y never
// does, and the provider is asked no more often than its pauses say.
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
		w := newTestProcess(t, p)
		x, y := w.addServer("x"), w.addServer("y")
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
		// 0.5, 1, ... 8 min, then every 10, beside its own renewals.
		if n := p.requestCount(); n > 5+24*6+6 {
			t.Errorf("%d requests", n)
		}
	})
}

// What a slow answer repeats has the margin of the life that it names, not of what is
// left of it when it comes.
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
		w := newTestProcess(t, p)
		w.expectToken("same")
		time.Sleep(20500 * time.Millisecond)
		w.expectToken("same") // and is renewed behind
		time.Sleep(8700 * time.Millisecond)
		w.expectToken("next") // 0.8 s before the end
	})
}

// A cache before the provider repeats a token to its very end, and tells the rest in whole
// seconds. The real client and its budget stand between.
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
	var end time.Time // of the token, which is named after it
	cache := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(30 * time.Millisecond)
		if !time.Now().Before(end) {
			end = time.Now().Add(life)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":%q,"token_type":"Bearer","expires_in":%.0f}`, end.Format(time.RFC3339Nano), round(time.Until(end).Seconds()))
	})
	cfg, err := Server{Client: provider.Config{
		TokenEndpoint: "https://idp.example/token", ClientID: "a", ClientSecret: secret.New("b"), Transport: idptest.InMemory(cache),
	}, Root: func() []byte { return nil }}.sourceConfig(nil)
	if err != nil {
		t.Fatal(err)
	}
	w := newTestProcess(t, cfg.Provider)
	for start := time.Now(); time.Since(start) < 5*life; time.Sleep(70 * time.Millisecond) {
		calledAt := time.Now()
		ends, err := time.Parse(time.RFC3339Nano, w.mustToken().Reveal())
		if err != nil || !time.Now().Before(ends) || time.Since(calledAt) > 6*time.Second {
			t.Fatalf("after %v: a token that ends in %v, after a wait of %v (%v)", time.Since(start), time.Until(ends), time.Since(calledAt), err)
		}
	}
}

// That the server took a replacement ends the pause which followed it. It says nothing
// of the pauses that follow the same bytes, granted again.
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
