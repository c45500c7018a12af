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
func TestRepeatedBytes_AtARefreshKeepTheAcquisition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		born := time.Now()
		p := &idp{}
		p.answer = func(int) (provider.Response, error) {
			if left := time.Hour - time.Since(born); left > 5*time.Minute {
				return grants("first", left.Truncate(time.Second))
			}
			return grants("second", time.Hour)
		}
		w := newWorld(t, p)
		id := w.wants("first").ID()
		for time.Since(born) < 70*time.Minute {
			start := time.Now()
			if tok := w.token(); tok.Reveal() == "first" && tok.ID() != id {
				t.Fatal("another acquisition of the same bytes")
			}
			if time.Since(start) != 0 {
				t.Fatal("a caller waited at the roll-over")
			}
			settle()
			time.Sleep(time.Second)
		}
		w.wants("second")
		gaps := p.gaps()
		for _, g := range gaps {
			if g < repeatedPause {
				t.Errorf("asked again after %v", g)
			}
		}
		if len(gaps) > 4 {
			t.Errorf("%d requests: %v", p.count(), gaps)
		}
	})
}

func TestRepeatedBytes_TakeTheLongerRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &idp{answer: func(n int) (provider.Response, error) {
			return grants("same", []time.Duration{time.Hour, time.Minute}[min(n, 2)-1])
		}}
		w := newWorld(t, p)
		first := w.wants("same")
		expiry := first.Expiry()
		w.source.Accepted(first)
		time.Sleep(55 * time.Minute)
		w.token()
		settle()
		if got := w.token().Expiry(); got.Before(expiry) || p.count() != 2 {
			t.Errorf("ends %v earlier after %d requests", expiry.Sub(got), p.count())
		}
		if !w.source.Status().Accepted {
			t.Error("forgot that the server accepts it")
		}
	})
}

// A managed identity's token, for a day: X refuses it for the whole of it, Y never
// does, and the provider is asked no more often than its pauses say.
func TestRepeatedBytes_AreServedForAsLongAsTheyAreRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		born := time.Now()
		p := &idp{}
		p.answer = func(int) (provider.Response, error) {
			if left := 24*time.Hour - time.Since(born); left > 5*time.Minute {
				return grants("first", left.Truncate(time.Second))
			}
			return grants("second", 24*time.Hour)
		}
		w := newWorld(t, p)
		x, y := w.site("x"), w.site("y")
		x.takes("second")
		for time.Since(born) < 25*time.Hour {
			x.get()
			if r := y.get(); r.status != 200 || r.Replays != 0 {
				t.Fatalf("Y after %v: status %d, %v", time.Since(born), r.status, r.Cause)
			}
			settle()
			time.Sleep(20 * time.Second)
		}
		x.works("second")
		y.works("second")
		// 0.5, 1, ... 8 min, then every 10, beside its own renewals.
		if n := p.count(); n > 5+24*6+6 {
			t.Errorf("%d requests", n)
		}
	})
}

// What a slow answer repeats has the margin of the life that it names, not of what is
// left of it when it comes.
func TestRepeatedBytes_OfASlowProviderEndInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		born := time.Now()
		p := &idp{}
		p.answer = func(n int) (provider.Response, error) {
			left := 30*time.Second - time.Since(born)
			switch n {
			case 1:
				return grants("same", left)
			case 2:
				time.Sleep(8 * time.Second)
				return grants("same", left.Truncate(time.Second))
			}
			return grants("next", time.Minute)
		}
		w := newWorld(t, p)
		w.wants("same")
		time.Sleep(20500 * time.Millisecond)
		w.wants("same") // and is renewed behind
		time.Sleep(8700 * time.Millisecond)
		w.wants("next") // 0.8 s before the end
	})
}

// A cache before the provider repeats a token to its very end, and tells the rest in whole
// seconds. The real client and its budget stand between.
func TestRepeatedBytes_AreNotServedPastTheirEnd(t *testing.T) {
	for name, whole := range map[string]func(float64) float64{"down": math.Floor, "up": math.Ceil, "nearest": math.Round} {
		for _, life := range []time.Duration{20 * time.Second, 100 * time.Second, 10 * time.Minute} {
			t.Run(fmt.Sprint(life, " rounded ", name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { repeatedToTheEnd(t, life, whole) })
			})
		}
	}
}

func repeatedToTheEnd(t *testing.T, life time.Duration, whole func(float64) float64) {
	t.Helper()
	var end time.Time // of the token, which is named after it
	cache := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(30 * time.Millisecond)
		if !time.Now().Before(end) {
			end = time.Now().Add(life)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":%q,"token_type":"Bearer","expires_in":%.0f}`, end.Format(time.RFC3339Nano), whole(time.Until(end).Seconds()))
	})
	cfg, err := Server{Client: provider.Config{
		TokenEndpoint: "https://idp.example/token", ClientID: "a", ClientSecret: secret.New("b"), Transport: idptest.InMemory(cache),
	}, Root: func() []byte { return nil }}.source(nil)
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(t, cfg.Provider)
	for born := time.Now(); time.Since(born) < 5*life; time.Sleep(70 * time.Millisecond) {
		asked := time.Now()
		ends, err := time.Parse(time.RFC3339Nano, w.token().Reveal())
		if err != nil || !time.Now().Before(ends) || time.Since(asked) > 6*time.Second {
			t.Fatalf("after %v: a token that ends in %v, after a wait of %v (%v)", time.Since(born), time.Until(ends), time.Since(asked), err)
		}
	}
}

// That the server took a replacement ends the pause which followed it. It says nothing
// of the pauses that follow the same bytes, granted again.
func TestRepeatedBytes_OfAReplacementArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &idp{answer: func(n int) (provider.Response, error) {
			return grants([]string{"first", "second"}[min(n, 2)-1], time.Hour)
		}}
		x := newWorld(t, p).site("x")
		x.warm("first")
		x.takes("second")
		x.works("second")
		x.takes("none")
		for range 300 {
			x.get()
			time.Sleep(time.Second)
		}
		if n := p.count() - 2; n != 4 { // at once, and after 0.5, 1 and 2 min
			t.Errorf("%d requests in five minutes", n)
		}
	})
}
