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
func newProcessPair(t *testing.T, p, q Provider) (peer, proc *testProcess) {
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
		proc := newTestProcess(t, p)
		twin := proc.addServer("twin")
		other := proc.mustSet(SourceConfig{Name: "other", Credential: testCredential("x"), Provider: newFakeProvider(time.Hour)})
		proc.expectToken("tok-1")
		if twin.cachedValue() != "tok-1" || other.cachedValue() != "" {
			t.Errorf("the source with the same key holds %q, another key's source %q", twin.cachedValue(), other.cachedValue())
		}
		if n := len(proc.backend.drainWants()); n != 1 {
			t.Errorf("asked %d times", n)
		}
		proc.renewTo("tok-2")
		if twin.cachedValue() != "tok-2" {
			t.Errorf("the source with the same key holds %q", twin.cachedValue())
		}
	})
}

// A process switches to a newer token without waiting for its own token to be rejected or to
// expire.
func TestApplyChange_AnotherProcessUsesTheNewerTokenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, q := newFakeProvider(time.Hour), newFakeProvider(time.Hour)
		peer, proc := newProcessPair(t, p, q)
		xv, xw := peer.addServer("x"), proc.addServer("x")
		xv.warmUp("tok-1")
		xw.expectSuccess("tok-1")
		xv.acceptOnly("tok-2")
		xw.acceptOnly("tok-2")
		if r := xv.get(); r.status != http.StatusOK {
			t.Fatalf("status %d, %v", r.status, r.Cause)
		}
		proc.backend.drainWants()
		if r := xw.upload(); r.status != http.StatusOK || xw.drainTokens() != "tok-2" {
			t.Errorf("the other process: status %d, %v", r.status, r.Cause)
		}
		if n := len(proc.backend.drainWants()); n != 0 || p.requestCount() != 2 || q.requestCount() != 0 {
			t.Errorf("asked %d times, %d and %d acquisitions", n, p.requestCount(), q.requestCount())
		}
	})
}

func TestApplyChange_DeletedTokenIsDroppedEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		peer, proc := newProcessPair(t, p, p)
		twin := proc.addServer("twin")
		peer.expectToken("tok-1")
		proc.expectToken("tok-1")
		if _, err := peer.backend.Delete(t.Context(), peer.source.Key()); err != nil {
			t.Fatal(err)
		}
		for _, s := range []*Source{peer.source, proc.source, twin.Source} {
			if s.cachedValue() != "" || s.Status().HasToken {
				t.Errorf("%s holds %q", s.Name(), s.cachedValue())
			}
		}
		proc.expectToken("tok-2")
		peer.expectToken("tok-2")
		if p.requestCount() != 2 {
			t.Errorf("%d acquisitions", p.requestCount())
		}
	})
}

// Two changes may be delivered in reverse order.
func TestApplyChange_IgnoresOutdatedChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		key := proc.source.Key()
		proc.expectToken("tok-1")
		first, err := proc.backend.Get(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		proc.renewTo("tok-2")
		second, err := proc.backend.Get(t.Context(), key)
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
			{"a floor that deletes it", backend.Change{Floor: second.Gen}, ""},
			{"an earlier change", backend.Change{Entry: second, Floor: first.Gen}, ""},
			{"and before", backend.Change{Entry: first}, ""},
		} {
			if proc.manager.applyChange(key, c.change); proc.source.cachedValue() != c.holds {
				t.Errorf("%s: holds %q, want %q", c.name, proc.source.cachedValue(), c.holds)
			}
		}
		proc.manager.applyChange("of nobody here", backend.Change{Floor: 99})
	})
}

// The backend returns an entry that is known to be deleted.
func TestApplyChange_DeletedEntryIsNotAcceptedFromTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.expectToken("tok-1")
		dead, err := proc.backend.Get(t.Context(), proc.source.Key())
		if err != nil {
			t.Fatal(err)
		}
		proc.manager.applyChange(proc.source.Key(), backend.Change{Floor: dead.Gen})
		late := proc.addServer("late") // a source added later knows about the delete too
		times := 0
		proc.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
			if times++; times == 1 {
				return dead, nil
			}
			return proc.backend.Backend.Fill(ctx, key, want, fill)
		}
		late.expectSuccess("tok-2")
		if n := proc.sumCounter("orthanc_oauth_cache_errors_total", "deleted"); n != 1 || p.requestCount() != 2 {
			t.Errorf("counted %v times, %d acquisitions", n, p.requestCount())
		}
	})
}

// An unusable entry is counted and logged only if a caller requests it.
func TestApplyChange_IgnoresAnUndecryptableEntry(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	proc.expectToken("tok-1")
	proc.manager.applyChange(proc.source.Key(), backend.Change{Entry: backend.Entry{
		Stamp: backend.Stamp{Gen: 9, ID: backend.NewID()}, Value: make([]byte, 100), TTL: time.Hour,
	}})
	proc.expectToken("tok-1")
	if n := proc.sumCounter("orthanc_oauth_cache_errors_total", "foreign"); n != 0 || strings.Contains(proc.log.String(), "cached token unusable") {
		t.Error("counted or logged")
	}
}

// The provider hangs for this process, while another process already has the new token.
func TestApplyChange_ReleasesAWaitingUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		x.acceptOnly("elsewhere")
		hangs := make(chan struct{})
		proc.backend.fill = func(ctx context.Context, _ string, want backend.Want, _ backend.FillFunc) (backend.Entry, error) {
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
		proc.manager.applyChange(x.Key(), backend.Change{Entry: proc.entryFromPeer("elsewhere", 2)})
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
		peer, proc := newProcessPair(t, newFakeProvider(time.Hour), newFakeProvider(time.Hour))
		peer.expectToken("tok-1")
		for _, want := range []string{"tok-2", "tok-3", "tok-4"} {
			tok, repeated, err := peer.source.Invalidate(t.Context())
			if err != nil || repeated || tok.Reveal() != want {
				t.Fatalf("got %q, repeated %v, %v, want %s", tok.Reveal(), repeated, err, want)
			}
			proc.expectToken(want)
			peer.expectToken(want)
		}
	})
}

// Only the provider can revoke a token that it issues again. The token counts as a new acquisition
// and is served.
func TestInvalidate_ReportsARepeatedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProvider{respond: func(int) (provider.Response, error) { return grantResponse("same", time.Hour) }}
		peer, proc := newProcessPair(t, p, p)
		peer.expectToken("same")
		late := joinBackend(t, p, peer.backend.Backend, peer.manager.clock) // has not requested any token yet
		for _, process := range []*testProcess{late, peer, proc} {
			tok, repeated, err := process.source.Invalidate(t.Context())
			if err != nil || !repeated || tok.Reveal() != "same" {
				t.Fatalf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
			}
			peer.expectToken("same")
		}
		if p.requestCount() != 4 {
			t.Errorf("%d acquisitions", p.requestCount())
		}
		p.respond = func(int) (provider.Response, error) { return grantResponse("other", time.Hour) }
		if tok, repeated, err := proc.source.Invalidate(t.Context()); err != nil || repeated || tok.Reveal() != "other" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

// The first attempt deletes the token and fails, so the second has no cached token to compare with.
func TestInvalidateAndRenew_ReportARepeatedTokenAfterAFailedAttempt(t *testing.T) {
	for name, replace := range map[string]func(*Source, context.Context) (Token, bool, error){
		"Invalidate": (*Source).Invalidate,
		"Renew":      (*Source).Renew,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				grantSame := func(int) (provider.Response, error) { return grantResponse("same", time.Hour) }
				p := &fakeProvider{respond: grantSame}
				peer, proc := newProcessPair(t, p, p)
				peer.expectToken("same")
				p.respond = func(int) (provider.Response, error) {
					return refusalResponse(provider.Error{Code: provider.CodeUnavailable})
				}
				if _, _, err := proc.source.Invalidate(t.Context()); err == nil {
					t.Fatal("no error")
				}
				time.Sleep(2 * time.Minute)
				p.respond = grantSame
				if tok, repeated, err := replace(proc.source, t.Context()); err != nil || !repeated || tok.Reveal() != "same" {
					t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
				}
			})
		})
	}
}

func TestInvalidate_WithoutATokenIsNoRepetition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		if tok, repeated, err := proc.source.Invalidate(t.Context()); err != nil || repeated || tok.Reveal() != "tok-1" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

func TestInvalidate_AppliesLocallyIfTheBackendFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		twin := proc.addServer("twin")
		proc.expectToken("tok-1")
		proc.backend.deleteErr = errors.New("backend unreachable")
		tok, repeated, err := proc.source.Invalidate(t.Context())
		if err != nil || repeated || tok.Reveal() != "tok-2" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
		proc.expectToken("tok-2")
		twin.expectSuccess("tok-2")
		if !strings.Contains(proc.log.String(), "cannot delete the token from the shared cache; this instance has discarded it, but others may still use it") {
			t.Error("not logged")
		}
	})
}

// fillForeignEntry returns an entry that this process cannot decrypt.
func fillForeignEntry(_ context.Context, _ string, want backend.Want, _ backend.FillFunc) (backend.Entry, error) {
	return backend.Entry{Gen: want.Stale.Gen + 1, ID: backend.NewID(), Value: make([]byte, 100), TTL: time.Hour}, nil
}

func TestInvalidate_OfATokenThatTheBackendNeverHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		proc := newTestProcess(t, p)
		proc.backend.fill = fillForeignEntry
		proc.expectToken("tok-1")
		tok, repeated, err := proc.source.Invalidate(t.Context())
		if err != nil || repeated || tok.Reveal() != "tok-2" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
		p.respond = func(int) (provider.Response, error) { return grantResponse("tok-2", time.Hour) }
		if tok, repeated, err := proc.source.Invalidate(t.Context()); err != nil || !repeated || tok.Reveal() != "tok-2" || p.requestCount() != 3 {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

func TestInvalidate_IsFinalEvenWithoutAReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		peer, proc := newProcessPair(t, p, p)
		peer.expectToken("tok-1")
		proc.expectToken("tok-1")
		p.respond = func(int) (provider.Response, error) {
			return refusalResponse(provider.Error{Code: provider.CodeUnavailable})
		}
		if _, _, err := peer.source.Invalidate(t.Context()); err == nil {
			t.Fatal("no error")
		}
		for range 100 {
			time.Sleep(time.Second)
			for _, process := range []*testProcess{peer, proc} {
				if tok, err := process.source.Token(t.Context()); err == nil {
					t.Fatalf("served %s", tok.Reveal())
				}
			}
		}
	})
}

func TestInvalidate_CancelledCallKeepsTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		proc.expectToken("tok-1")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, _, err := proc.source.Invalidate(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		proc.expectToken("tok-1")
	})
}

func TestClear_DropsAllTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		peer, proc := newProcessPair(t, p, p)
		other := proc.mustSet(SourceConfig{Name: "other", Credential: testCredential("x"), Provider: newFakeProvider(time.Hour)})
		if _, err := other.Token(t.Context()); err != nil {
			t.Fatal(err)
		}
		peer.expectToken("tok-1")
		proc.expectToken("tok-1")
		if err := peer.manager.Clear(t.Context()); err != nil {
			t.Fatal(err)
		}
		if peer.source.cachedValue()+proc.source.cachedValue()+other.cachedValue() != "" {
			t.Errorf("held: %q, %q and %q", peer.source.cachedValue(), proc.source.cachedValue(), other.cachedValue())
		}
		proc.expectToken("tok-2")
	})
}

// announcePeerReplacement notifies the process that another node is replacing a token that the
// server s rejected.
func (p *testProcess) announcePeerReplacement(s *fakeServer, id backend.ID) {
	p.manager.applyChange(s.Key(), backend.Change{Replacing: backend.Want{
		Stale: backend.Stamp{Gen: 1, ID: id}, Rejection: &backend.Rejection{Server: s.cred.Load().serverID},
	}})
}

// If the end of another node's replacement is never announced, uploads wait for at most
// replacementWaitTimeout, counted from its start.
func TestPeerReplacement_LateUploadWaitsOnlyForTheRemainingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		x.warmUp("tok-1")
		proc.announcePeerReplacement(x, proc.mustToken().ID())
		time.Sleep(replacementWaitTimeout - time.Second)
		start := time.Now()
		if r := x.upload(); r.Token.Reveal() != "tok-1" || time.Since(start) != time.Second {
			t.Errorf("sent %s after %v, want tok-1 after what is left of the flight, 1s", r.Token.Reveal(), time.Since(start))
		}
	})
}

// The provider has granted the rejected token again, and that result overtakes the announcement.
func TestPeerReplacement_AnnouncedAfterItsEndDelaysNoUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFakeProvider(time.Hour)
		grant := p.respond
		p.respond = func(int) (provider.Response, error) { return grant(1) }
		proc := newTestProcess(t, p)
		x := proc.addServer("x")
		x.warmUp("tok-1")
		proc.renewTo("tok-1")
		proc.announcePeerReplacement(x, proc.mustToken().ID())
		start := time.Now()
		if r := x.upload(); r.status != http.StatusOK || time.Since(start) != 0 {
			t.Errorf("status %d after %v", r.status, time.Since(start))
		}
	})
}

// The time for a token request must not be added to the whole wait for a replacement that never
// comes.
func TestPeerReplacement_UploadWaitsOnlyUntilTheTokenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		x.warmUp("tok-1")
		held := x.Held()
		x.setCachedLocked(held.g.withSchedule(held.g.usableUntil, held.g.usableUntil)) // as for a repeated token
		time.Sleep(held.g.usableUntil - proc.manager.now() - time.Second)
		proc.announcePeerReplacement(x, held.ID())
		start := time.Now()
		if r := x.upload(); r.Token.Reveal() != "tok-2" || time.Since(start) != time.Second {
			t.Errorf("sent %s after %v, want tok-2 after 1s", r.Token.Reveal(), time.Since(start))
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
			"until the newer token is there": {func(proc *testProcess) { proc.renewTo("tok-2") }, time.Second, "tok-2"},
			"until the provider refuses": {func(proc *testProcess) {
				proc.manager.applyChange(proc.source.Key(), backend.Change{ReplacementEnded: true})
			}, time.Second, "tok-1"},
			"for no longer than a flight": {func(*testProcess) {}, replacementWaitTimeout, "tok-1"},
			"however often it is announced": {func(proc *testProcess) {
				time.Sleep(time.Second)
				s, _ := proc.manager.Source("x")
				proc.announcePeerReplacement(&fakeServer{Source: s}, proc.source.cached.Load().stamp.ID)
			}, replacementWaitTimeout, "tok-1"},
		} {
			proc := newTestProcess(t, newFakeProvider(time.Hour))
			x, y := proc.addServer("x"), proc.addServer("y")
			x.warmUp("tok-1")
			y.expectSuccess("tok-1")
			proc.announcePeerReplacement(x, proc.mustToken().ID())
			start := time.Now()
			if r := x.get(); r.status != http.StatusOK || time.Since(start) != 0 {
				t.Errorf("%s: a replayable request waited %v", name, time.Since(start))
			}
			if r := y.upload(); r.status != http.StatusOK || time.Since(start) != 0 {
				t.Errorf("%s: another server's upload waited %v", name, time.Since(start))
			}
			sent := make(chan exchangeResult, 1)
			go func() { sent <- x.upload() }()
			time.Sleep(time.Second)
			var ends sync.WaitGroup
			ends.Go(func() { c.ends(proc) })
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
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		x := proc.addServer("x")
		proc.announcePeerReplacement(x, backend.NewID()) // no token is cached yet
		x.warmUp("tok-1")
		first := proc.mustToken().ID()
		proc.renewTo("tok-2")
		proc.announcePeerReplacement(x, first) // a late notification
		proc.announcePeerReplacement(x, backend.NewID())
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
		proc := newTestProcess(t, p)
		for range 5 {
			if _, _, err := proc.source.Invalidate(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(backend.MaxTTL + time.Second)
		restarted := backend.NewMemory(proc.manager.clock)
		t.Cleanup(func() { _ = restarted.Close(context.Background()) })
		proc.backend.Backend = restarted
		proc.expectToken("tok-6")
		if n := p.requestCount(); n != 6 {
			t.Errorf("%d acquisitions, want one more than were deleted", n)
		}
	})
}
