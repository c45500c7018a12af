package provider

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

// scriptedFetcher performs one step per call, and repeats the last step forever.
type scriptedFetcher struct {
	steps []scriptStep
	calls []time.Time
}

type scriptStep struct {
	err  *Error
	life time.Duration
	took time.Duration
}

func (s *scriptedFetcher) Fetch(context.Context) (Response, error) {
	st := s.steps[min(len(s.calls), len(s.steps)-1)]
	s.calls = append(s.calls, time.Now())
	time.Sleep(st.took) // nonzero only in virtual time
	if st.err != nil {
		e := *st.err
		return Response{}, &e
	}
	life := st.life
	if life == 0 {
		life = time.Hour
	}
	return Response{AccessToken: NewSecret("tok"), Scheme: "Bearer", Lifetime: life}, nil
}

func (s *scriptedFetcher) Probe(context.Context) error { return nil }

func newTestResilient(t *testing.T, s *scriptedFetcher, cfg ResilienceConfig) *Resilient {
	t.Helper()
	cfg.Server = "pacs"
	cfg.BreakerState = prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "state"}, []string{"server"})
	cfg.BreakerRejections = prometheus.NewCounterVec(prometheus.CounterOpts{Name: "rejections"}, []string{"server"})
	cfg.Retries = prometheus.NewCounterVec(prometheus.CounterOpts{Name: "retries"}, []string{"server"})
	r, err := NewResilient(s, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// flightContext returns a context like that of a backend's flight (singleflight call).
func flightContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	t.Cleanup(cancel)
	return ctx
}

var unavailable = scriptStep{err: &Error{Code: CodeUnavailable, Status: 503, Retryable: true}}

func TestResilient_RetriesRetryableErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedFetcher{steps: []scriptStep{unavailable, unavailable, {}}}
		r := newTestResilient(t, s, ResilienceConfig{})
		if _, err := r.Fetch(flightContext(t)); err != nil {
			t.Fatal(err)
		}
		if len(s.calls) != 3 {
			t.Fatalf("%d calls", len(s.calls))
		}
		first, second := s.calls[1].Sub(s.calls[0]), s.calls[2].Sub(s.calls[1])
		if first < minRetryDelay || second < 2*minRetryDelay {
			t.Errorf("pauses %v and %v", first, second)
		}
		if got := testutil.ToFloat64(r.cfg.Retries.WithLabelValues("pacs")); got != 2 {
			t.Errorf("%v retries counted", got)
		}
	})
}

func TestResilient_DoesNotRetryOtherErrors(t *testing.T) {
	for _, e := range []*Error{
		{Code: CodeUnavailable, Status: 429},
		{Code: CodeUnavailable, Status: 503, RetryAfter: time.Second},
		{Code: CodeCredentials, Status: 401, RetryAfter: configErrorBackoff},
		{Code: CodeTLS, Reach: Unreachable},
		{Code: CodeResponse, Status: 200, RetryAfter: badResponseBackoff},
		{Code: CodeConnection, Reach: Unreachable},
		{Code: CodeUnavailable, Status: 502, Reach: Unanswered},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &scriptedFetcher{steps: []scriptStep{{err: e}}}
			r := newTestResilient(t, s, ResilienceConfig{})
			if _, err := r.Fetch(flightContext(t)); err == nil || len(s.calls) != 1 {
				t.Errorf("%v: %d calls, %v", e, len(s.calls), err)
			}
		})
	}
}

func TestResilient_ConfigurationOnlyTightens(t *testing.T) {
	for _, c := range []struct {
		name     string
		cfg      ResilienceConfig
		calls    int
		shortest time.Duration
	}{
		{"default", ResilienceConfig{}, 3, minRetryDelay},
		{"more attempts are ignored", ResilienceConfig{RetryMaxAttempts: 50}, 3, minRetryDelay},
		{"fewer attempts are honoured", ResilienceConfig{RetryMaxAttempts: 2}, 2, minRetryDelay},
		{"none", ResilienceConfig{RetryMaxAttempts: 1}, 1, 0},
		{"shorter pauses are ignored", ResilienceConfig{RetryInitialDelay: time.Millisecond, RetryStrategy: RetryFixed}, 3, minRetryDelay},
		{"longer pauses are honoured", ResilienceConfig{RetryInitialDelay: 2 * time.Second, RetryStrategy: RetryFixed}, 3, 2 * time.Second},
		{"linear", ResilienceConfig{RetryInitialDelay: time.Second, RetryIncrement: 2 * time.Second, RetryStrategy: RetryLinear}, 3, time.Second},
		{"delays beyond the deadline end the retries", ResilienceConfig{RetryInitialDelay: time.Minute}, 1, 0},
		{"RetryMaxDelay limits the delays", ResilienceConfig{RetryInitialDelay: time.Minute, RetryMaxDelay: time.Second}, 3, time.Second},
		{"a huge multiplier ends the retries", ResilienceConfig{RetryMultiplier: 1e300}, 2, minRetryDelay},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &scriptedFetcher{steps: []scriptStep{unavailable}}
				r := newTestResilient(t, s, c.cfg)
				if _, err := r.Fetch(flightContext(t)); err == nil {
					t.Fatal("no error")
				}
				if len(s.calls) != c.calls {
					t.Fatalf("%d calls, want %d", len(s.calls), c.calls)
				}
				if c.calls > 1 && s.calls[1].Sub(s.calls[0]) < c.shortest {
					t.Errorf("pause %v, want at least %v", s.calls[1].Sub(s.calls[0]), c.shortest)
				}
			})
		})
	}
	if _, err := NewResilient(&scriptedFetcher{}, ResilienceConfig{RetryStrategy: "fibonacci"}); err == nil {
		t.Error("unknown strategy: accepted")
	}
}

func TestResilient_BudgetLimitsAnyCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedFetcher{steps: []scriptStep{unavailable}}
		r := newTestResilient(t, s, ResilienceConfig{})
		for range 600 { // for ten minutes, a caller ignores RetryAfter
			if _, err := r.Fetch(flightContext(t)); err == nil {
				t.Fatal("no error")
			}
			time.Sleep(time.Second)
		}
		took := s.calls[len(s.calls)-1].Sub(s.calls[0])
		if limit := budgetBurst + int(took/budgetInterval); len(s.calls) > limit {
			t.Errorf("%d requests in %v, want at most %d", len(s.calls), took, limit)
		}
	})
}

func TestResilient_SpentBudgetSetsRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedFetcher{steps: []scriptStep{{}}}
		r := newTestResilient(t, s, ResilienceConfig{})
		for range budgetBurst {
			if _, err := r.Fetch(flightContext(t)); err != nil {
				t.Fatal(err)
			}
		}
		_, err := r.Fetch(flightContext(t))
		e, ok := errors.AsType[*Error](err)
		if !ok || e.Code != CodeUnavailable || e.RetryAfter <= 0 || e.RetryAfter > budgetInterval || e.Reach == Unreachable {
			t.Fatalf("got %+v", err)
		}
		time.Sleep(e.RetryAfter)
		if _, err := r.Fetch(flightContext(t)); err != nil {
			t.Errorf("after the pause: %v", err)
		}
	})
}

func TestResilient_SpentBudgetReportsTheLastFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedFetcher{steps: []scriptStep{{err: &Error{Code: CodeConnection, Reach: Unreachable, Err: errors.New("connection refused")}}}}
		r := newTestResilient(t, s, ResilienceConfig{})
		for range budgetBurst {
			if _, err := r.Fetch(flightContext(t)); err == nil {
				t.Fatal("no error")
			}
		}
		_, err := r.Fetch(flightContext(t))
		e, ok := errors.AsType[*Error](err)
		if !ok || e.Code != CodeConnection || e.Reach != Unreachable || e.RetryAfter <= 0 || !errors.Is(err, errBudget) {
			t.Errorf("got %+v, want the refused connection and when to ask again", err)
		}
	})
}

func TestResilient_BudgetCountsEveryRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedFetcher{steps: []scriptStep{{err: &Error{Code: CodeCredentials, Requests: 2}}}}
		r := newTestResilient(t, s, ResilienceConfig{})
		for range 2 {
			_, _ = r.Fetch(flightContext(t))
		}
		_, err := r.Fetch(flightContext(t)) // four requests have been charged against a burst of three
		if e, ok := errors.AsType[*Error](err); !ok || e.RetryAfter < budgetInterval {
			t.Errorf("got %v", err)
		}
	})
}

func TestResilient_ShortTokensGetOneRequestPerHalfLife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedFetcher{steps: []scriptStep{{life: 2 * time.Second}}}
		r := newTestResilient(t, s, ResilienceConfig{})
		for i := range 20 {
			if _, err := r.Fetch(flightContext(t)); err != nil {
				t.Fatalf("request %d: %v", i, err)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestResilient_BreakerOpensAndLetsOneThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := scriptStep{err: &Error{Code: CodeUnavailable}, took: 5 * time.Second}
		s := &scriptedFetcher{steps: []scriptStep{{err: &Error{Code: CodeUnavailable}}, {err: &Error{Code: CodeCredentials, Hint: "the secret has expired"}}, slow, {}}}
		r := newTestResilient(t, s, ResilienceConfig{BreakerEnabled: true, BreakerThreshold: 2, BreakerTimeout: time.Minute})
		state := r.cfg.BreakerState.WithLabelValues("pacs")
		for range 2 {
			_, _ = r.Fetch(flightContext(t))
			time.Sleep(10 * time.Second)
		}
		_, err := r.Fetch(flightContext(t))
		if e, ok := errors.AsType[*Error](err); !ok || e.Hint != "the secret has expired" || e.RetryAfter != 50*time.Second || len(s.calls) != 2 || testutil.ToFloat64(state) != 1 {
			t.Fatalf("open: %v after %d calls, state %v", err, len(s.calls), testutil.ToFloat64(state))
		}
		time.Sleep(51 * time.Second)
		for range 5 { // half-open: one call gets through, and the others fail at once
			go func() { _, _ = r.Fetch(flightContext(t)) }()
		}
		synctest.Wait()
		if len(s.calls) != 3 || testutil.ToFloat64(state) != 2 {
			t.Fatalf("half-open: %d calls, state %v", len(s.calls), testutil.ToFloat64(state))
		}
		time.Sleep(70 * time.Second) // the probe failed; the next succeeds
		if _, err := r.Fetch(flightContext(t)); err != nil || testutil.ToFloat64(state) != 0 {
			t.Errorf("closed again: %v, state %v", err, testutil.ToFloat64(state))
		}
		if got := testutil.ToFloat64(r.cfg.BreakerRejections.WithLabelValues("pacs")); got != 5 {
			t.Errorf("%v rejections", got)
		}
	})
}

func TestResilient_CancellationDoesNotOpenTheBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scriptedFetcher{steps: []scriptStep{{err: &Error{Code: CodeConnection, Err: context.Canceled}}}}
		r := newTestResilient(t, s, ResilienceConfig{BreakerEnabled: true, BreakerThreshold: 1})
		for range 3 {
			_, _ = r.Fetch(flightContext(t))
		}
		if len(s.calls) != 3 {
			t.Errorf("%d calls", len(s.calls))
		}
	})
}

// A provider throttles a client, not its individual scopes.
func TestResilient_A429HoldsForAllServersOfTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quiet := new(Quiet)
		throttled := &scriptedFetcher{steps: []scriptStep{{err: &Error{Code: CodeUnavailable, Status: 429, RetryAfter: 7 * time.Second}}, {}}}
		other := &scriptedFetcher{steps: []scriptStep{{}, {}}}
		a, b := newTestResilient(t, throttled, ResilienceConfig{Quiet: quiet}), newTestResilient(t, other, ResilienceConfig{Quiet: quiet})
		if _, err := b.Fetch(flightContext(t)); err != nil {
			t.Fatal(err)
		}
		if _, err := a.Fetch(flightContext(t)); err == nil {
			t.Fatal("granted")
		}
		time.Sleep(2 * time.Second)
		_, err := b.Fetch(flightContext(t))
		if e, ok := errors.AsType[*Error](err); !ok || e.Status != 429 || e.RetryAfter != 5*time.Second || len(other.calls) != 1 {
			t.Errorf("the other scope: %v after %d calls", err, len(other.calls))
		}
		time.Sleep(5 * time.Second)
		if _, err := b.Fetch(flightContext(t)); err != nil {
			t.Errorf("after the pause: %v", err)
		}
	})
}
