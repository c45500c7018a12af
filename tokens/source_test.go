package tokens

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

func TestToken_ColdCallersShareOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		p.latency = 100 * time.Millisecond
		proc := newTestProcess(t, p)
		start := time.Now()
		var wg sync.WaitGroup
		for range 200 {
			wg.Go(func() { proc.expectToken("tok-1") })
		}
		wg.Wait()
		if took := time.Since(start); p.requestCount() != 1 || took != p.latency {
			t.Errorf("%d requests in %v", p.requestCount(), took)
		}
		proc.expectToken("tok-1")
	})
}

func TestToken_IsRenewedInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.expectToken("tok-1")
		p.latency = 5 * time.Second
		time.Sleep(55 * time.Minute)
		start := time.Now()
		for range 100 {
			proc.expectToken("tok-1")
		}
		if took := time.Since(start); took != 0 {
			t.Errorf("callers waited %v", took)
		}
		time.Sleep(p.latency)
		waitUntilIdle()
		proc.expectToken("tok-2")
		if p.requestCount() != 2 {
			t.Errorf("%d requests", p.requestCount())
		}
	})
}

func TestToken_IsNotRenewedWhileUnused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.expectToken("tok-1")
		time.Sleep(24 * time.Hour)
		if p.requestCount() != 1 {
			t.Errorf("%d requests without a caller", p.requestCount())
		}
		proc.expectToken("tok-2")
	})
}

// A failing refresh does not affect callers while the token is usable, and is retried no more often
// than the refusal allows.
func TestToken_FailingRefreshDoesNotAffectCallersUntilExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.expectToken("tok-1")
		p.respond = func(int) (provider.Response, error) {
			return refusalResponse(provider.Error{Code: provider.CodeUnavailable, Status: 429, RetryAfter: time.Minute})
		}
		usableFor := time.Hour - time.Minute
		for range int(usableFor/time.Second) - 1 {
			time.Sleep(time.Second)
			proc.expectToken("tok-1")
		}
		gaps := p.requestIntervals()
		if len(gaps) < 4 || len(gaps) > 9 {
			t.Errorf("%d refreshes", len(gaps))
		}
		for _, g := range gaps[1:] {
			if g < time.Minute {
				t.Errorf("asked again after %v", g)
			}
		}
		time.Sleep(2 * time.Second)
		_, err := proc.source.Token(t.Context())
		if e := proc.requireError(err); e.Code != provider.CodeUnavailable || e.RetryAfter <= 0 || e.Server != "pacs" {
			t.Errorf("got %+v", e)
		}
		for _, level := range []string{"WARN", "ERROR"} { // one while the token was valid, and one after it expired
			if n := strings.Count(proc.log.String(), `"level":"`+level+`"`); n != 1 {
				t.Errorf("%d times %s, want one per change", n, level)
			}
		}
	})
}

// All log lines of a refresh share one request ID, although no transfer caused it.
func TestToken_LogLinesOfARefreshShareARequestID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		grant := p.respond
		proc := newTestProcess(t, p)
		proc.expectToken("tok-1")
		refresh := func(answer func(int) (provider.Response, error)) (name string, messages []string) {
			p.respond = answer
			before := len(proc.log.String())
			proc.expectToken("tok-1")
			waitUntilIdle()
			for line := range strings.Lines(proc.log.String()[before:]) {
				var record struct{ Msg, Request string }
				if err := json.Unmarshal([]byte(line), &record); err != nil {
					t.Fatal(err)
				}
				if record.Msg == "token available again" {
					continue // this line reports a change of state and belongs to no request
				}
				if name = cmp.Or(name, record.Request); record.Request == "" || record.Request != name {
					t.Errorf("not named %q: %s", name, line)
				}
				messages = append(messages, record.Msg)
			}
			return name, messages
		}
		time.Sleep(55 * time.Minute)
		first, messages := refresh(func(int) (provider.Response, error) {
			return refusalResponse(provider.Error{Code: provider.CodeUnavailable, Status: 503, RetryAfter: time.Second})
		})
		if !slices.Contains(messages, "token refresh failed; transfers continue until the current token expires") {
			t.Errorf("a refresh that fails says %q", messages)
		}
		time.Sleep(2 * time.Minute)
		second, messages := refresh(grant)
		if !slices.Contains(messages, "token acquired") || second == first {
			t.Errorf("a refresh named %s after %s says %q", second, first, messages)
		}
	})
}

// While refreshes are failing, the backend must not be contacted on every call, because it may be
// across a network.
func TestToken_FailingRefreshBacksOffFromTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		proc.expectToken("tok-1")
		fills := 0
		proc.backend.fill = func(context.Context, string, backend.Want, backend.FillFunc) (backend.Entry, error) {
			fills++
			return backend.Entry{}, &backend.Refusal{Code: "AUTH-003", RetryAfter: 10 * time.Second}
		}
		time.Sleep(55 * time.Minute)
		for range 1000 {
			proc.expectToken("tok-1")
			waitUntilIdle()
			time.Sleep(100 * time.Millisecond)
		}
		if fills != 10 {
			t.Errorf("asked %d times in 100 s", fills)
		}
	})
}

// Redis fails permanently while the token is due for renewal but still valid for minutes.
func TestToken_RefreshWaitsForTheBackendForHalfOfItsWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.expectToken("tok-1")
		var waited atomic.Bool
		proc.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
			if want.Patient {
				waited.Store(true)
				return backend.Entry{}, backend.ErrAlone
			}
			return proc.backend.Backend.Fill(ctx, key, want, fill)
		}
		time.Sleep(50 * time.Minute)
		due, began := time.Duration(0), time.Now()
		for p.requestCount() == 1 {
			proc.expectToken("tok-1")
			time.Sleep(time.Second)
			if waitUntilIdle(); due == 0 && waited.Load() { // the renewal wakes at the same instant
				due = time.Since(began)
			}
		}
		proc.expectToken("tok-2")
		left := 10*time.Minute - due
		if wait := time.Since(began) - due; wait < left/3 || wait > left/2+2*time.Second || strings.Contains(proc.log.String(), "WARN") {
			t.Errorf("due %v before its end, waited for %v: %s", left, wait, proc.log.String())
		}
	})
}

// Redis is unreachable. The refresh must still finish in time, even if tokens live for seconds and
// only one request falls into the refresh window.
func TestToken_DelayedRefreshFinishesBeforeExpiry(t *testing.T) {
	for _, life := range []time.Duration{5 * time.Second, 10 * time.Second, 30 * time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			p := newFakeProvider(life)
			proc := newTestProcess(t, p)
			proc.expectToken("tok-1")
			proc.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
				if want.Patient {
					return backend.Entry{}, backend.ErrAlone
				}
				return proc.backend.Backend.Fill(ctx, key, want, fill)
			}
			cached := proc.source.cached.Load()
			time.Sleep(cached.refreshAt - time.Since(cached.base))
			proc.expectToken("tok-1")
			time.Sleep(cached.usableUntil - time.Since(cached.base))
			waitUntilIdle()
			if p.requestCount() != 2 {
				t.Errorf("a token of %v expired, after %d token requests", life, p.requestCount())
			}
		})
	}
}

func TestToken_RecoversAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(n int) (provider.Response, error) {
			if n <= 3 {
				return refusalResponse(provider.Error{Code: provider.CodeConnection, Reach: provider.Unreachable})
			}
			return grantResponse("tok", time.Hour)
		}}
		proc := newTestProcess(t, p)
		for range 300 {
			if _, err := proc.source.Token(t.Context()); err == nil {
				break
			}
			time.Sleep(time.Second)
		}
		proc.expectToken("tok")
		if st := proc.source.Status(); st.LastError != "" || p.requestCount() != 4 {
			t.Errorf("status %+v after %d requests", st, p.requestCount())
		}
	})
}

// The Python plugin made one token request per call if the lifetime was shorter than its refresh
// buffer.
func TestToken_ShortLifetimeDoesNotCauseARequestPerCall(t *testing.T) {
	for _, life := range []time.Duration{time.Second, 2 * time.Second, 5 * time.Second, 9 * time.Second, 30 * time.Second, time.Minute, 5 * time.Minute, time.Hour, 24 * time.Hour} {
		for _, buffer := range []time.Duration{0, time.Second, time.Minute, 48 * time.Hour} {
			t.Run(fmt.Sprint(life, " with buffer ", buffer), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { checkRenewsInTime(t, life, buffer) })
			})
		}
	}
}

func checkRenewsInTime(t *testing.T, life, buffer time.Duration) {
	p := newFakeProvider(life)
	proc := newTestProcess(t, p)
	proc.source = proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("s"), Provider: p, RefreshBuffer: buffer})
	proc.mustToken()
	const calls, rounds = 200, 10
	for range calls * rounds {
		time.Sleep(life / calls)
		start := time.Now()
		proc.mustToken()
		if waited := time.Since(start); waited != 0 {
			t.Fatalf("waited %v", waited)
		}
		waitUntilIdle()
	}
	// A refresh comes after at least 60% of the lifetime.
	if limit := rounds*10/6 + 1; p.requestCount() > limit {
		t.Errorf("%d requests in %d lives", p.requestCount(), rounds)
	}
}

func TestToken_ExpiredOnArrivalIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(2 * time.Second)
		p.latency = 3 * time.Second
		proc := newTestProcess(t, p)
		_, err := proc.source.Token(t.Context())
		if e := proc.requireError(err); e.Code != provider.CodeExpired {
			t.Errorf("got %+v", e)
		}
	})
}

func TestToken_CallerWaitsOnlyUnderItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		p.latency = 5 * time.Second
		proc := newTestProcess(t, p)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		_, err := proc.source.Token(ctx)
		if e := proc.requireError(err); e.Code != provider.CodeTimeout || !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Second {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
		proc.expectToken("tok-1") // the acquisition continued without the caller
		if p.requestCount() != 1 {
			t.Errorf("%d requests", p.requestCount())
		}
	})
}

func TestToken_PanicInAProviderIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		good := p.respond
		p.respond = func(int) (provider.Response, error) { panic("canary") }
		if _, err := proc.source.Token(t.Context()); err == nil {
			t.Fatal("no error")
		}
		p.respond = good
		time.Sleep(time.Minute)
		proc.mustToken()
	})
}

func TestRefresh_PanicInABackendIsCaught(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		proc.expectToken("tok-1")
		proc.backend.fill = func(context.Context, string, backend.Want, backend.FillFunc) (backend.Entry, error) { panic("canary") }
		time.Sleep(55 * time.Minute)
		proc.expectToken("tok-1")
		waitUntilIdle()
		proc.backend.fill = nil
		proc.expectToken("tok-1")
		waitUntilIdle()
		proc.expectToken("tok-2")
		if !strings.Contains(proc.log.String(), "task panicked") {
			t.Error("not logged")
		}
	})
}

// A suspend stops the monotonic clock, but the token keeps aging.
func TestAge_SuspendedTokenIsNotServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var skew atomic.Int64
		clock := backend.NewClock(func() time.Time { return time.Now().Add(time.Duration(skew.Load())) })
		b := backend.NewMemory(clock)
		t.Cleanup(func() { _ = b.Close(context.Background()) })
		p := newFakeProvider(time.Hour)
		proc := joinBackend(t, p, b, clock)
		if err := proc.manager.Start(); err != nil {
			t.Fatal(err)
		}
		proc.expectToken("tok-1")
		time.Sleep(1500 * time.Millisecond)
		skew.Store(int64(58 * time.Minute)) // within the refresh window now
		time.Sleep(time.Second)
		proc.expectToken("tok-1")
		waitUntilIdle()
		proc.expectToken("tok-2")
		skew.Add(int64(2 * time.Hour))
		time.Sleep(time.Second)
		proc.expectToken("tok-3")
		skew.Add(-int64(5 * time.Hour)) // a step back changes nothing
		time.Sleep(time.Second)
		proc.expectToken("tok-3")
	})
}

func TestSource_TwoProcessesShareOneToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := backend.NewClock(nil)
		b := backend.NewMemory(clock)
		t.Cleanup(func() { _ = b.Close(context.Background()) })
		p, q := newFakeProvider(time.Hour), newFakeProvider(time.Hour)
		peer, proc := joinBackend(t, p, b, clock), joinBackend(t, q, b, clock)
		peer.expectToken("tok-1")
		time.Sleep(10 * time.Minute)
		tok := proc.expectToken("tok-1")
		if q.requestCount() != 0 {
			t.Errorf("the second process asked")
		}
		if left := time.Until(tok.Expiry()); left != 49*time.Minute {
			t.Errorf("the copy has %v left", left)
		}
		// Another secret shares nothing.
		proc.source = proc.mustSet(SourceConfig{Name: "other", Credential: testCredential("x"), Provider: q})
		proc.expectToken("tok-1")
		if q.requestCount() != 1 {
			t.Errorf("%d requests", q.requestCount())
		}
	})
}

func TestSource_SharesDespiteWrongWallClocks(t *testing.T) {
	for _, skew := range []time.Duration{10 * time.Minute, -10 * time.Minute, 100 * 24 * time.Hour, -100 * 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			clock := backend.NewClock(nil)
			b := backend.NewMemory(clock)
			t.Cleanup(func() { _ = b.Close(context.Background()) })
			p, q := newFakeProvider(time.Hour), newFakeProvider(time.Hour)
			v := joinBackend(t, p, b, backend.NewClock(func() time.Time { return time.Now().Add(skew) }))
			proc := joinBackend(t, q, b, clock)
			for range 10 {
				v.mustToken()
				proc.mustToken()
				waitUntilIdle()
				time.Sleep(50 * time.Minute)
			}
			// A token that seems far too old is replaced once before it is accepted. That costs an
			// extra request, but never a failure.
			if n := p.requestCount() + q.requestCount(); n > 20 {
				t.Errorf("skew %v: %d requests for 10 lives", skew, n)
			}
		})
	}
}

func TestFill_ForeignEntryIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		if err := proc.backend.Set(t.Context(), proc.source.Key(), []byte("something else"), time.Hour); err != nil {
			t.Fatal(err)
		}
		proc.expectToken("tok-1")
		if p.requestCount() != 1 || proc.sumCounter("orthanc_oauth_cache_errors_total", "foreign") != 1 {
			t.Errorf("%d requests, %v errors", p.requestCount(), proc.sumCounter("orthanc_oauth_cache_errors_total", "foreign"))
		}
	})
}

// Another node seals the key's entries in a way that this process cannot open.
func TestFill_AcquiresLocallyIfNoEntryDecrypts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.backend.fill = fillForeignEntry
		proc.expectToken("tok-1")
		proc.expectToken("tok-1")
		if p.requestCount() != 1 {
			t.Errorf("%d requests", p.requestCount())
		}
	})
}

// Time spent connecting to the provider, which can be 3 s, or on refused requests does not shorten
// the token's lifetime.
func TestToken_LifetimeCountsFromTheSuccessfulRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(0)
		p.latency = 5 * time.Second
		p.respond = func(int) (provider.Response, error) {
			r, err := grantResponse("tok", 20*time.Second)
			r.Sent = time.Now().Add(-time.Second)
			return r, err
		}
		if left := time.Until(newTestProcess(t, p).mustToken().Expiry()); left != 18*time.Second {
			t.Errorf("%v left of a token of 20 s with a margin of 1 s that was asked for 1 s ago", left)
		}
	})
}

func TestTokenFromEntry_BackendCannotExtendTheLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Minute))
		fill := proc.backend.Backend.Fill
		proc.backend.fill = func(ctx context.Context, key string, want backend.Want, f backend.FillFunc) (backend.Entry, error) {
			e, err := fill(ctx, key, want, f)
			e.TTL = 24 * time.Hour
			return e, err
		}
		if left := time.Until(proc.mustToken().Expiry()); left > time.Minute {
			t.Errorf("%v left of a minute", left)
		}
	})
}

func TestSet_RotatedSecretServesTheHeldTokenMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, q := newFakeProvider(time.Hour), &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("new", time.Hour) }}
		proc := newTestProcess(t, p)
		proc.expectToken("tok-1")
		oldKey := proc.source.Key()
		same := proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("rotated"), Provider: q})
		if same != proc.source || proc.source.Key() == oldKey {
			t.Fatal("another handle or the same key")
		}
		if _, ok := (backendCredentials{proc.manager}).Resolve(oldKey); ok {
			t.Error("still resolves the key of the old secret")
		}
		proc.expectToken("tok-1")
		waitUntilIdle()
		proc.expectToken("new")
		if p.requestCount() != 1 || q.requestCount() != 1 {
			t.Errorf("%d and %d requests", p.requestCount(), q.requestCount())
		}
	})
}

func TestSet_WrongNewSecretLeavesTheHeldTokenInService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		proc.expectToken("tok-1")
		q := &fakeProvider{respond: func(int) (provider.Response, error) {
			return refusalResponse(provider.Error{Code: provider.CodeCredentials, RetryAfter: 30 * time.Second})
		}}
		proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("rotated"), Provider: q})
		for range 30 * 60 {
			time.Sleep(time.Second)
			proc.expectToken("tok-1")
		}
		if st := proc.source.Status(); st.LastError != provider.CodeCredentials || q.requestCount() > 61 {
			t.Errorf("status %+v after %d requests", st, q.requestCount())
		}
		if _, err := proc.source.Proven(t.Context()); err == nil {
			t.Error("Proven succeeded with the wrong secret")
		}
		proc.expectToken("tok-1")
		proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("fresh"), Provider: &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("new", time.Hour) }}})
		if got, err := proc.source.Proven(t.Context()); err != nil || got.Reveal() != "new" {
			t.Errorf("the right one: %v", err)
		}
	})
}

func TestSet_AnotherClientNeverGetsTheHeldToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		proc.expectToken("tok-1")
		c := testCredential("s")
		c.Scope = "other"
		proc.mustSet(SourceConfig{Name: "pacs", Credential: c, Provider: &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("other", time.Hour) }}})
		proc.expectToken("other")
	})
}

func TestSet_SameCredentialKeepsTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		proc.expectToken("tok-1")
		q := newFakeProvider(time.Hour)
		proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("s"), Provider: q, RefreshBuffer: time.Minute})
		proc.expectToken("tok-1")
		if q.requestCount() != 0 {
			t.Error("asked again")
		}
	})
}

func TestSet_RefusesWhatCannotWork(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	good := SourceConfig{Name: "x", Credential: testCredential("s"), Provider: newFakeProvider(time.Hour)}
	for name, change := range map[string]func(*SourceConfig){
		"no name":     func(c *SourceConfig) { c.Name = "" },
		"no provider": func(c *SourceConfig) { c.Provider = nil },
		"no root":     func(c *SourceConfig) { c.Credential.Root = nil },
		"no url":      func(c *SourceConfig) { c.URL = "pacs.example" },
	} {
		cfg := good
		change(&cfg)
		if _, err := proc.manager.Set(cfg); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if _, err := New(Config{}); err == nil {
		t.Error("no backend: accepted")
	}
}

func TestManager_NamesItsSourcesAndKeys(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	proc.mustSet(SourceConfig{Name: "archive", Credential: testCredential("a"), Provider: newFakeProvider(time.Hour)})
	proc.mustSet(SourceConfig{Name: "twin", Credential: testCredential("a"), Provider: newFakeProvider(time.Hour)})
	var names []string
	for _, s := range proc.manager.Sources() {
		names = append(names, s.Name())
	}
	if got := strings.Join(names, " "); got != "archive pacs twin" || len(proc.manager.cacheKeys()) != 2 {
		t.Errorf("%s, %d keys", got, len(proc.manager.cacheKeys()))
	}
	if _, ok := proc.manager.Source("nobody"); ok {
		t.Error("found a source for an unknown name")
	}
	fill, ok := (backendCredentials{proc.manager}).Resolve(proc.source.Key())
	if !ok {
		t.Fatal("own key unknown")
	}
	seal, err := fill(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, gen := range []uint64{7, 8} { // a token is sealed again if a delete covers its first generation
		if e := seal(gen); e.Gen != gen || (backendCredentials{proc.manager}).Vet(proc.source.Key(), e) != nil {
			t.Errorf("sealed as %v, want generation %d", e.Stamp, gen)
		}
	}
}

func TestVet_ChecksOnlyEntriesOfConfiguredKeys(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	proc.mustToken()
	key := proc.source.Key()
	e, err := proc.backend.Get(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	if err := (backendCredentials{proc.manager}).Vet(key, e); err != nil {
		t.Errorf("own entry: %v", err)
	}
	e.Gen++
	if (backendCredentials{proc.manager}).Vet(key, e) == nil {
		t.Error("forged entry: accepted")
	}
}

func TestStatus_DescribesTheCachedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		if st := proc.source.Status(); st.HasToken || st.Valid || len(st.Key) != 8 || st.Name != "pacs" {
			t.Errorf("cold: %+v", st)
		}
		proc.mustToken()
		time.Sleep(9 * time.Minute)
		st := proc.source.Status()
		if !st.Valid || st.ExpiresIn != 50*time.Minute || st.Origin != backend.FromIdP || st.Fills != 1 || st.RefreshIn <= 0 {
			t.Errorf("fresh: %+v", st)
		}
		time.Sleep(51 * time.Minute)
		if st := proc.source.Status(); !st.HasToken || st.Valid || st.ExpiresIn != 0 || st.RefreshIn != 0 {
			t.Errorf("expired: %+v", st)
		}
	})
}

func TestClose_CancelsRefreshesAndStaysClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.expectToken("tok-1")
		p.latency = time.Hour
		time.Sleep(55 * time.Minute)
		proc.expectToken("tok-1") // a refresh hangs now
		waitUntilIdle()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		_ = proc.backend.Close(ctx)
		for range 2 {
			if err := proc.manager.Close(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took != 0 {
			t.Errorf("took %v", took)
		}
		proc.expectToken("tok-1") // cached tokens stay readable
		time.Sleep(time.Hour)
		if _, err := proc.source.Token(t.Context()); !errors.Is(err, backend.ErrClosed) {
			t.Errorf("after Close and the token's expiry: got %v, want ErrClosed", err)
		}
		if _, err := proc.manager.Set(SourceConfig{Name: "y", Credential: testCredential("s"), Provider: p}); err == nil {
			t.Error("set after Close")
		}
	})
}

// A configuration reload may have fixed the cause of the outage, so the backoff is ignored once.
func TestSource_ChangedServerIgnoresTheOutageBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(n int) (provider.Response, error) {
			if n == 1 {
				return refusalResponse(provider.Error{Code: provider.CodeUnavailable, Reach: provider.Unanswered, RetryAfter: time.Minute})
			}
			return grantResponse("tok", time.Hour)
		}}
		proc := newTestProcess(t, p)
		for range 2 {
			if _, err := proc.source.Token(t.Context()); err == nil {
				t.Fatal("the backoff was ignored")
			}
		}
		proc.source.replaceCredential(proc.source.cred.Load())
		proc.expectToken("tok")
	})
}
