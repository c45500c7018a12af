package tokens

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/internal/usage"
	"orthanc-oauth/tokens/provider"
)

// newProcessPair starts two processes that share one backend.
func newProcessPair(t *testing.T, p, q Provider) (v, w *testProcess) {
	t.Helper()
	clock := backend.NewClock(nil)
	b := backend.NewMemory(clock)
	t.Cleanup(func() { _ = b.Close(context.Background()) })
	return joinBackend(t, p, b, clock), joinBackend(t, q, b, clock)
}

// entryFromPeer returns a sealed token as if another process had acquired it.
func (p *testProcess) entryFromPeer(token string, gen uint64) backend.Entry {
	p.t.Helper()
	peer := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse(token, time.Hour) }}
	c := activeCredential{manager: p.manager, provider: peer, history: newTokenHistory(), usage: usage.New(time.Now), tokenSealer: p.source.cred.Load().tokenSealer}
	seal, err := c.fill(p.t.Context())
	if err != nil {
		p.t.Fatal(err)
	}
	return seal(gen)
}

// cachedValue returns the cached token, or "", without requesting one.
func (s *Source) cachedValue() string {
	if g := s.cached.Load(); g != nil {
		return Token{g}.Reveal()
	}
	return ""
}

func TestApplyChange_EverySourceOfTheKeyAdoptsTheNewToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		w := newTestProcess(t, p)
		twin := w.addServer("twin")
		other := w.mustSet(SourceConfig{Name: "other", Credential: testCredential("x"), Provider: newFakeProvider(time.Hour)})
		w.expectToken("tok-1")
		if twin.cachedValue() != "tok-1" || other.cachedValue() != "" {
			t.Errorf("the twin holds %q, another key's source %q", twin.cachedValue(), other.cachedValue())
		}
		if n := len(w.backend.drainWants()); n != 1 {
			t.Errorf("asked %d times", n)
		}
		w.renewTo("tok-2")
		if twin.cachedValue() != "tok-2" {
			t.Errorf("the twin holds %q", twin.cachedValue())
		}
	})
}

// A process switches to a newer token without waiting for its own token to be rejected or to
// expire.
func TestApplyChange_AnotherProcessUsesTheNewerTokenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, q := newFakeProvider(time.Hour), newFakeProvider(time.Hour)
		v, w := newProcessPair(t, p, q)
		xv, xw := v.addServer("x"), w.addServer("x")
		xv.warmUp("tok-1")
		xw.expectSuccess("tok-1")
		xv.acceptOnly("tok-2")
		xw.acceptOnly("tok-2")
		if r := xv.get(); r.status != http.StatusOK {
			t.Fatalf("status %d, %v", r.status, r.Cause)
		}
		w.backend.drainWants()
		if r := xw.upload(); r.status != http.StatusOK || xw.drainTokens() != "tok-2" {
			t.Errorf("the other process: status %d, %v", r.status, r.Cause)
		}
		if n := len(w.backend.drainWants()); n != 0 || p.requestCount() != 2 || q.requestCount() != 0 {
			t.Errorf("asked %d times, %d and %d acquisitions", n, p.requestCount(), q.requestCount())
		}
	})
}

func TestApplyChange_DeletedTokenIsDroppedEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		v, w := newProcessPair(t, p, p)
		twin := w.addServer("twin")
		v.expectToken("tok-1")
		w.expectToken("tok-1")
		if _, err := v.backend.Delete(t.Context(), v.source.Key()); err != nil {
			t.Fatal(err)
		}
		for _, s := range []*Source{v.source, w.source, twin.Source} {
			if s.cachedValue() != "" || s.Status().HasToken {
				t.Errorf("%s holds %q", s.Name(), s.cachedValue())
			}
		}
		w.expectToken("tok-2")
		v.expectToken("tok-2")
		if p.requestCount() != 2 {
			t.Errorf("%d acquisitions", p.requestCount())
		}
	})
}

// Two changes may be delivered in reverse order.
func TestApplyChange_IgnoresOutdatedChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestProcess(t, newFakeProvider(time.Hour))
		key := w.source.Key()
		w.expectToken("tok-1")
		first, err := w.backend.Get(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		w.renewTo("tok-2")
		second, err := w.backend.Get(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			name   string
			change backend.Change
			holds  string
		}{
			{"an older one", backend.Change{Entry: first}, "tok-2"},
			{"the same", backend.Change{Entry: second}, "tok-2"},
			{"a floor below it", backend.Change{Entry: second, Floor: first.Gen}, "tok-2"},
			{"its end", backend.Change{Floor: second.Gen}, ""},
			{"an earlier change", backend.Change{Entry: second, Floor: first.Gen}, ""},
			{"and before", backend.Change{Entry: first}, ""},
		} {
			if w.manager.applyChange(key, c.change); w.source.cachedValue() != c.holds {
				t.Errorf("%s: holds %q, want %q", c.name, w.source.cachedValue(), c.holds)
			}
		}
		w.manager.applyChange("of nobody here", backend.Change{Floor: 99})
	})
}

// The backend returns an entry that is known to be deleted.
func TestApplyChange_DeletedEntryIsNotAcceptedFromTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		w := newTestProcess(t, p)
		w.expectToken("tok-1")
		dead, err := w.backend.Get(t.Context(), w.source.Key())
		if err != nil {
			t.Fatal(err)
		}
		w.manager.applyChange(w.source.Key(), backend.Change{Floor: dead.Gen})
		late := w.addServer("late") // a source added later knows about the delete too
		times := 0
		w.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
			if times++; times == 1 {
				return dead, nil
			}
			return w.backend.Backend.Fill(ctx, key, want, fill)
		}
		late.expectSuccess("tok-2")
		if n := w.sumCounter("orthanc_oauth_cache_errors_total", "deleted"); n != 1 || p.requestCount() != 2 {
			t.Errorf("counted %v times, %d acquisitions", n, p.requestCount())
		}
	})
}

// An unusable entry is counted and logged only if a caller requests it.
func TestApplyChange_IgnoresAnUndecryptableEntry(t *testing.T) {
	w := newTestProcess(t, newFakeProvider(time.Hour))
	w.expectToken("tok-1")
	w.manager.applyChange(w.source.Key(), backend.Change{Entry: backend.Entry{
		Stamp: backend.Stamp{Gen: 9, ID: backend.NewID()}, Value: make([]byte, 100), TTL: time.Hour,
	}})
	w.expectToken("tok-1")
	if n := w.sumCounter("orthanc_oauth_cache_errors_total", "foreign"); n != 0 || strings.Contains(w.log.String(), "cached token unusable") {
		t.Error("counted or logged")
	}
}

// The provider hangs for this process, while another process already has the new token.
func TestApplyChange_ReleasesAWaitingUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		w := newTestProcess(t, p)
		x := w.addServer("x")
		x.warmUp("tok-1")
		x.acceptOnly("elsewhere")
		hangs := make(chan struct{})
		w.backend.fill = func(ctx context.Context, _ string, want backend.Want, _ backend.FillFunc) (backend.Entry, error) {
			<-hangs
			return backend.Entry{}, context.DeadlineExceeded
		}
		refused := make(chan exchangeResult, 1)
		go func() { refused <- x.get() }()
		waitUntilIdle()
		start := time.Now()
		sent := make(chan exchangeResult, 1)
		go func() { sent <- x.upload() }()
		time.Sleep(time.Second)
		w.manager.applyChange(x.Key(), backend.Change{Entry: w.entryFromPeer("elsewhere", 2)})
		if r := <-sent; r.status != http.StatusOK || time.Since(start) != time.Second {
			t.Errorf("status %d after %v, %v", r.status, time.Since(start), r.Cause)
		}
		close(hangs)
		if r := <-refused; !errors.Is(r.Cause, context.DeadlineExceeded) {
			t.Errorf("the rejected request: status %d, %v", r.status, r.Cause)
		}
		x.expectSuccess("elsewhere")
	})
}

func TestInvalidate_HasNoCooldown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, w := newProcessPair(t, newFakeProvider(time.Hour), newFakeProvider(time.Hour))
		v.expectToken("tok-1")
		for _, want := range []string{"tok-2", "tok-3", "tok-4"} {
			tok, repeated, err := v.source.Invalidate(t.Context())
			if err != nil || repeated || tok.Reveal() != want {
				t.Fatalf("got %q, repeated %v, %v, want %s", tok.Reveal(), repeated, err, want)
			}
			w.expectToken(want)
			v.expectToken(want)
		}
	})
}

// Only the provider can revoke a token that it issues again. The token counts as a new acquisition
// and is served.
func TestInvalidate_ReportsARepeatedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("same", time.Hour) }}
		v, w := newProcessPair(t, p, p)
		v.expectToken("same")
		late := joinBackend(t, p, v.backend.Backend, v.manager.clock) // has not requested any token yet
		for _, process := range []*testProcess{late, v, w} {
			tok, repeated, err := process.source.Invalidate(t.Context())
			if err != nil || !repeated || tok.Reveal() != "same" {
				t.Fatalf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
			}
			v.expectToken("same")
		}
		if p.requestCount() != 4 {
			t.Errorf("%d acquisitions", p.requestCount())
		}
		p.respond = func(int) (provider.Response, error) { return grantResponse("other", time.Hour) }
		if tok, repeated, err := w.source.Invalidate(t.Context()); err != nil || repeated || tok.Reveal() != "other" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

func TestInvalidate_WithoutATokenIsNoRepetition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestProcess(t, newFakeProvider(time.Hour))
		if tok, repeated, err := w.source.Invalidate(t.Context()); err != nil || repeated || tok.Reveal() != "tok-1" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

func TestInvalidate_AppliesLocallyIfTheBackendFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestProcess(t, newFakeProvider(time.Hour))
		twin := w.addServer("twin")
		w.expectToken("tok-1")
		w.backend.deleteErr = errors.New("backend unreachable")
		tok, repeated, err := w.source.Invalidate(t.Context())
		if err != nil || repeated || tok.Reveal() != "tok-2" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
		w.expectToken("tok-2")
		twin.expectSuccess("tok-2")
		if !strings.Contains(w.log.String(), "token deleted on this instance only, could not reach the others") {
			t.Error("not logged")
		}
	})
}

// fillForeignEntry returns an entry that this process cannot decrypt.
func fillForeignEntry(_ context.Context, _ string, want backend.Want, _ backend.FillFunc) (backend.Entry, error) {
	return backend.Entry{Stamp: backend.Stamp{Gen: want.Stale.Gen + 1, ID: backend.NewID()}, Value: make([]byte, 100), TTL: time.Hour}, nil
}

func TestInvalidate_OfATokenThatTheBackendNeverHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		w := newTestProcess(t, p)
		w.backend.fill = fillForeignEntry
		w.expectToken("tok-1")
		tok, repeated, err := w.source.Invalidate(t.Context())
		if err != nil || repeated || tok.Reveal() != "tok-2" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
		p.respond = func(int) (provider.Response, error) { return grantResponse("tok-2", time.Hour) }
		if tok, repeated, err := w.source.Invalidate(t.Context()); err != nil || !repeated || tok.Reveal() != "tok-2" || p.requestCount() != 3 {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

func TestInvalidate_IsFinalEvenWithoutAReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		v, w := newProcessPair(t, p, p)
		v.expectToken("tok-1")
		w.expectToken("tok-1")
		p.respond = func(int) (provider.Response, error) {
			return refusalResponse(provider.Error{Code: provider.CodeUnavailable})
		}
		if _, _, err := v.source.Invalidate(t.Context()); err == nil {
			t.Fatal("no error")
		}
		for range 100 {
			time.Sleep(time.Second)
			for _, process := range []*testProcess{v, w} {
				if tok, err := process.source.Token(t.Context()); err == nil {
					t.Fatalf("served %s", tok.Reveal())
				}
			}
		}
	})
}

func TestInvalidate_CancelledCallKeepsTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestProcess(t, newFakeProvider(time.Hour))
		w.expectToken("tok-1")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, _, err := w.source.Invalidate(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		w.expectToken("tok-1")
	})
}

func TestClear_DropsAllTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		v, w := newProcessPair(t, p, p)
		other := w.mustSet(SourceConfig{Name: "other", Credential: testCredential("x"), Provider: newFakeProvider(time.Hour)})
		if _, err := other.Token(t.Context()); err != nil {
			t.Fatal(err)
		}
		v.expectToken("tok-1")
		w.expectToken("tok-1")
		if err := v.manager.Clear(t.Context()); err != nil {
			t.Fatal(err)
		}
		if v.source.cachedValue()+w.source.cachedValue()+other.cachedValue() != "" {
			t.Errorf("held: %q, %q and %q", v.source.cachedValue(), w.source.cachedValue(), other.cachedValue())
		}
		w.expectToken("tok-2")
	})
}

// announcePeerReplacement notifies the process that another node is replacing a token that the
// server s rejected.
func (p *testProcess) announcePeerReplacement(s *fakeServer, id backend.ID) {
	p.manager.applyChange(s.Key(), backend.Change{Replacing: backend.Want{
		Stale: backend.Stamp{Gen: 1, ID: id}, Refused: &backend.Rejection{Server: s.cred.Load().serverID},
	}})
}

// If the end of another node's replacement is never announced, uploads wait for at most
// replacementWaitTimeout, counted from its start.
func TestPeerReplacement_LateUploadWaitsOnlyForTheRemainingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestProcess(t, newFakeProvider(time.Hour))
		x := w.addServer("x")
		x.warmUp("tok-1")
		w.announcePeerReplacement(x, w.mustToken().ID())
		time.Sleep(replacementWaitTimeout - time.Second)
		start := time.Now()
		if r := x.upload(); r.Token.Reveal() != "tok-1" || time.Since(start) != time.Second {
			t.Errorf("sent %s after %v, want tok-1 after what is left of the flight, 1s", r.Token.Reveal(), time.Since(start))
		}
	})
}

// The provider has revoked the token, and another node is replacing it.
func TestPeerReplacement_UploadsToTheSameServerWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			ends  func(w *testProcess)
			waits time.Duration
			token string
		}{
			"until the newer token is there": {func(w *testProcess) { w.renewTo("tok-2") }, time.Second, "tok-2"},
			"until the provider refuses":     {func(w *testProcess) { w.manager.applyChange(w.source.Key(), backend.Change{Refused: true}) }, time.Second, "tok-1"},
			"for no longer than a flight":    {func(*testProcess) {}, replacementWaitTimeout, "tok-1"},
			"however often it is announced": {func(w *testProcess) {
				time.Sleep(time.Second)
				s, _ := w.manager.Source("x")
				w.announcePeerReplacement(&fakeServer{Source: s}, w.source.cached.Load().stamp.ID)
			}, replacementWaitTimeout, "tok-1"},
		} {
			w := newTestProcess(t, newFakeProvider(time.Hour))
			x, y := w.addServer("x"), w.addServer("y")
			x.warmUp("tok-1")
			y.expectSuccess("tok-1")
			w.announcePeerReplacement(x, w.mustToken().ID())
			start := time.Now()
			if r := x.get(); r.status != http.StatusOK || time.Since(start) != 0 {
				t.Errorf("%s: what can be repeated waited %v", name, time.Since(start))
			}
			if r := y.upload(); r.status != http.StatusOK || time.Since(start) != 0 {
				t.Errorf("%s: another server's upload waited %v", name, time.Since(start))
			}
			sent := make(chan exchangeResult, 1)
			go func() { sent <- x.upload() }()
			time.Sleep(time.Second)
			var ends sync.WaitGroup
			ends.Go(func() { c.ends(w) })
			if r := <-sent; r.Token.Reveal() != c.token || time.Since(start) != c.waits {
				t.Errorf("%s: sent %s after %v, want %s after %v", name, r.Token.Reveal(), time.Since(start), c.token, c.waits)
			}
			ends.Wait()
			start = time.Now()
			x.expectSuccess(c.token)
			if waited := time.Since(start); waited != 0 {
				t.Errorf("%s: the next waited %v", name, waited)
			}
		}
	})
}

func TestPeerReplacement_OfAnotherTokenDelaysNoUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestProcess(t, newFakeProvider(time.Hour))
		x := w.addServer("x")
		w.announcePeerReplacement(x, backend.NewID()) // no token is cached yet
		x.warmUp("tok-1")
		first := w.mustToken().ID()
		w.renewTo("tok-2")
		w.announcePeerReplacement(x, first) // a late notification
		w.announcePeerReplacement(x, backend.NewID())
		start := time.Now()
		x.expectSuccess("tok-2")
		if waited := time.Since(start); waited != 0 {
			t.Errorf("waited %v", waited)
		}
	})
}

// A key has been deleted many times, and then stays unused for longer than its floor (delete
// tombstone) is remembered. The leader has restarted since, and begins again with the first
// generation.
func TestApplyChange_GenerationsMayRestartAfterTheFloorExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		w := newTestProcess(t, p)
		for range 5 {
			if _, _, err := w.source.Invalidate(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(backend.MaxTTL + time.Second)
		restarted := backend.NewMemory(w.manager.clock)
		t.Cleanup(func() { _ = restarted.Close(context.Background()) })
		w.backend.Backend = restarted
		w.expectToken("tok-6")
		if n := p.requestCount(); n != 6 {
			t.Errorf("%d acquisitions, want one more than were deleted", n)
		}
	})
}
