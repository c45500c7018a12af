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

// pair starts two processes over one backend.
func pair(t *testing.T, p, q Provider) (v, w *world) {
	t.Helper()
	clock := backend.NewClock(nil)
	b := backend.NewMemory(clock)
	t.Cleanup(func() { _ = b.Close(context.Background()) })
	return join(t, p, b, clock), join(t, q, b, clock)
}

// elsewhere returns a token that another process has acquired.
func (w *world) elsewhere(token string, gen uint64) backend.Entry {
	w.t.Helper()
	peer := &idp{answer: func(int) (provider.Response, error) { return grants(token, time.Hour) }}
	c := credential{manager: w.manager, provider: peer, past: newPast(), tally: usage.New(time.Now), sealer: w.source.cred.Load().sealer}
	seal, err := c.fill(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	return seal(gen)
}

// held returns what a source would send, without asking.
func (s *Source) held() string {
	if g := s.near.Load(); g != nil {
		return Token{g}.Reveal()
	}
	return ""
}

func TestLearn_EverySourceOfTheKeyAdoptsWhatTheBackendLearns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		twin := w.site("twin")
		other := w.set(SourceConfig{Name: "other", Credential: credentialOf("x"), Provider: fresh(time.Hour)})
		w.wants("tok-1")
		if twin.held() != "tok-1" || other.held() != "" {
			t.Errorf("the twin holds %q, another key's source %q", twin.held(), other.held())
		}
		if n := len(w.backend.asked()); n != 1 {
			t.Errorf("asked %d times", n)
		}
		w.adopts("tok-2")
		if twin.held() != "tok-2" {
			t.Errorf("the twin holds %q", twin.held())
		}
	})
}

// A near cache used to change only when it was refused itself, or aged.
func TestLearn_AnotherProcessGoesOnWithTheNewerTokenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, q := fresh(time.Hour), fresh(time.Hour)
		v, w := pair(t, p, q)
		xv, xw := v.site("x"), w.site("x")
		xv.warm("tok-1")
		xw.works("tok-1")
		xv.takes("tok-2")
		xw.takes("tok-2")
		if r := xv.get(); r.status != http.StatusOK {
			t.Fatalf("status %d, %v", r.status, r.Cause)
		}
		w.backend.asked()
		if r := xw.upload(); r.status != http.StatusOK || xw.tokens() != "tok-2" {
			t.Errorf("the other process: status %d, %v", r.status, r.Cause)
		}
		if n := len(w.backend.asked()); n != 0 || p.count() != 2 || q.count() != 0 {
			t.Errorf("asked %d times, %d and %d acquisitions", n, p.count(), q.count())
		}
	})
}

func TestLearn_DeletedTokenIsDroppedEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		v, w := pair(t, p, p)
		twin := w.site("twin")
		v.wants("tok-1")
		w.wants("tok-1")
		if _, err := v.backend.Delete(t.Context(), v.source.Key()); err != nil {
			t.Fatal(err)
		}
		for _, s := range []*Source{v.source, w.source, twin.Source} {
			if s.held() != "" || s.Status().HasToken {
				t.Errorf("%s holds %q", s.Name(), s.held())
			}
		}
		w.wants("tok-2")
		v.wants("tok-2")
		if p.count() != 2 {
			t.Errorf("%d acquisitions", p.count())
		}
	})
}

// Of two changes the second may be told first.
func TestLearn_NothingGoesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, fresh(time.Hour))
		key := w.source.Key()
		w.wants("tok-1")
		first, err := w.backend.Get(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		w.adopts("tok-2")
		second, err := w.backend.Get(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			what   string
			change backend.Change
			holds  string
		}{
			{"an older one", backend.Change{Entry: first}, "tok-2"},
			{"the same", backend.Change{Entry: second}, "tok-2"},
			{"a floor below it", backend.Change{Entry: second, Floor: first.Gen}, "tok-2"},
			{"its end", backend.Change{Floor: second.Gen}, ""},
			{"what was told before that", backend.Change{Entry: second, Floor: first.Gen}, ""},
			{"and before", backend.Change{Entry: first}, ""},
		} {
			if w.manager.learn(key, c.change); w.source.held() != c.holds {
				t.Errorf("%s: holds %q, want %q", c.what, w.source.held(), c.holds)
			}
		}
		w.manager.learn("of nobody here", backend.Change{Floor: 99})
	})
}

// A backend that returns what it has been told to be dead.
func TestLearn_WhatLiesBelowTheFloorIsNotTakenFromTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		w.wants("tok-1")
		dead, err := w.backend.Get(t.Context(), w.source.Key())
		if err != nil {
			t.Fatal(err)
		}
		w.manager.learn(w.source.Key(), backend.Change{Floor: dead.Gen})
		late := w.site("late") // one key, one past
		times := 0
		w.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
			if times++; times == 1 {
				return dead, nil
			}
			return w.backend.Backend.Fill(ctx, key, want, fill)
		}
		late.works("tok-2")
		if n := w.metric("orthanc_oauth_cache_errors_total", "deleted"); n != 1 || p.count() != 2 {
			t.Errorf("counted %v times, %d acquisitions", n, p.count())
		}
	})
}

// What cannot be used is said by whoever asks for it.
func TestLearn_WhatDoesNotOpenIsPassedOver(t *testing.T) {
	w := newWorld(t, fresh(time.Hour))
	w.wants("tok-1")
	w.manager.learn(w.source.Key(), backend.Change{Entry: backend.Entry{
		Stamp: backend.Stamp{Gen: 9, ID: backend.NewID()}, Value: make([]byte, 100), TTL: time.Hour,
	}})
	w.wants("tok-1")
	if n := w.metric("orthanc_oauth_cache_errors_total", "foreign"); n != 0 || strings.Contains(w.log.String(), "not usable") {
		t.Error("counted or logged")
	}
}

// The provider hangs for this process, and another one has the new token.
func TestLearn_UploadThatWaitsGoesOnWithWhatIsLearned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		x := w.site("x")
		x.warm("tok-1")
		x.takes("elsewhere")
		hangs := make(chan struct{})
		w.backend.fill = func(ctx context.Context, _ string, want backend.Want, _ backend.FillFunc) (backend.Entry, error) {
			<-hangs
			return backend.Entry{}, context.DeadlineExceeded
		}
		refused := make(chan result, 1)
		go func() { refused <- x.get() }()
		settle()
		start := time.Now()
		sent := make(chan result, 1)
		go func() { sent <- x.upload() }()
		time.Sleep(time.Second)
		w.manager.learn(x.Key(), backend.Change{Entry: w.elsewhere("elsewhere", 2)})
		if r := <-sent; r.status != http.StatusOK || time.Since(start) != time.Second {
			t.Errorf("status %d after %v, %v", r.status, time.Since(start), r.Cause)
		}
		close(hangs)
		if r := <-refused; !errors.Is(r.Cause, context.DeadlineExceeded) {
			t.Errorf("who complained: status %d, %v", r.status, r.Cause)
		}
		x.works("elsewhere")
	})
}

func TestInvalidate_IsNotPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, w := pair(t, fresh(time.Hour), fresh(time.Hour))
		v.wants("tok-1")
		for _, want := range []string{"tok-2", "tok-3", "tok-4"} {
			tok, repeated, err := v.source.Invalidate(t.Context())
			if err != nil || repeated || tok.Reveal() != want {
				t.Fatalf("got %q, repeated %v, %v, want %s", tok.Reveal(), repeated, err, want)
			}
			w.wants(want)
			v.wants(want)
		}
	})
}

// Only the provider can end what it grants again. It is a new acquisition, and
// served.
func TestInvalidate_TellsThatTheProviderGrantedTheSameBytesAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &idp{answer: func(int) (provider.Response, error) { return grants("same", time.Hour) }}
		v, w := pair(t, p, p)
		v.wants("same")
		late := join(t, p, v.backend.Backend, v.manager.clock) // has not asked for any token yet
		for _, by := range []*world{late, v, w} {
			tok, repeated, err := by.source.Invalidate(t.Context())
			if err != nil || !repeated || tok.Reveal() != "same" {
				t.Fatalf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
			}
			v.wants("same")
		}
		if p.count() != 4 {
			t.Errorf("%d acquisitions", p.count())
		}
		p.answer = func(int) (provider.Response, error) { return grants("other", time.Hour) }
		if tok, repeated, err := w.source.Invalidate(t.Context()); err != nil || repeated || tok.Reveal() != "other" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

func TestInvalidate_WithoutATokenIsNoRepetition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, fresh(time.Hour))
		if tok, repeated, err := w.source.Invalidate(t.Context()); err != nil || repeated || tok.Reveal() != "tok-1" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

func TestInvalidate_HoldsHereWhereItCannotBeShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, fresh(time.Hour))
		twin := w.site("twin")
		w.wants("tok-1")
		w.backend.deleted = errors.New("backend unreachable")
		tok, repeated, err := w.source.Invalidate(t.Context())
		if err != nil || repeated || tok.Reveal() != "tok-2" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
		w.wants("tok-2")
		twin.works("tok-2")
		if !strings.Contains(w.log.String(), "token deleted on this instance only, others not reached") {
			t.Error("not logged")
		}
	})
}

// foreign answers with what does not open here.
func foreign(_ context.Context, _ string, want backend.Want, _ backend.FillFunc) (backend.Entry, error) {
	return backend.Entry{Stamp: backend.Stamp{Gen: want.Stale.Gen + 1, ID: backend.NewID()}, Value: make([]byte, 100), TTL: time.Hour}, nil
}

func TestInvalidate_OfATokenThatTheBackendNeverHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		w.backend.fill = foreign
		w.wants("tok-1")
		tok, repeated, err := w.source.Invalidate(t.Context())
		if err != nil || repeated || tok.Reveal() != "tok-2" {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
		p.answer = func(int) (provider.Response, error) { return grants("tok-2", time.Hour) }
		if tok, repeated, err := w.source.Invalidate(t.Context()); err != nil || !repeated || tok.Reveal() != "tok-2" || p.count() != 3 {
			t.Errorf("got %q, repeated %v, %v", tok.Reveal(), repeated, err)
		}
	})
}

func TestInvalidate_IsFinalThoughNothingReplacesTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		v, w := pair(t, p, p)
		v.wants("tok-1")
		w.wants("tok-1")
		p.answer = func(int) (provider.Response, error) { return refuses(provider.Error{Code: provider.CodeUnavailable}) }
		if _, _, err := v.source.Invalidate(t.Context()); err == nil {
			t.Fatal("no error")
		}
		for range 100 {
			time.Sleep(time.Second)
			for _, by := range []*world{v, w} {
				if tok, err := by.source.Token(t.Context()); err == nil {
					t.Fatalf("served %s", tok.Reveal())
				}
			}
		}
	})
}

func TestInvalidate_OfACallerThatLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, fresh(time.Hour))
		w.wants("tok-1")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, _, err := w.source.Invalidate(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		w.wants("tok-1")
	})
}

func TestClear_LetsEverythingGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		v, w := pair(t, p, p)
		other := w.set(SourceConfig{Name: "other", Credential: credentialOf("x"), Provider: fresh(time.Hour)})
		if _, err := other.Token(t.Context()); err != nil {
			t.Fatal(err)
		}
		v.wants("tok-1")
		w.wants("tok-1")
		if err := v.manager.Clear(t.Context()); err != nil {
			t.Fatal(err)
		}
		if v.source.held()+w.source.held()+other.held() != "" {
			t.Errorf("held: %q, %q and %q", v.source.held(), w.source.held(), other.held())
		}
		w.wants("tok-2")
	})
}

// replacing tells of a complaint by another node to the server of s.
func (w *world) replacing(s *site, id backend.ID) {
	w.manager.learn(s.Key(), backend.Change{Replacing: backend.Want{
		Stale: backend.Stamp{Gen: 1, ID: id}, Refused: &backend.Complaint{Server: s.cred.Load().tag},
	}})
}

// A complaint that nobody reports the end of holds uploads for as long as a flight
// may take, counted from its beginning.
func TestHold_LateUploadDoesNotWaitForAFlightThatIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, fresh(time.Hour))
		x := w.site("x")
		x.warm("tok-1")
		w.replacing(x, w.token().ID())
		time.Sleep(holdFor - time.Second)
		start := time.Now()
		if r := x.upload(); r.Token.Reveal() != "tok-1" || time.Since(start) != time.Second {
			t.Errorf("sent %s after %v, want tok-1 after what is left of the flight, 1s", r.Token.Reveal(), time.Since(start))
		}
	})
}

// The provider ended the token, and another node is having it replaced.
func TestHold_UploadsToTheSameServerWaitForAnotherNodesComplaint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			ends  func(w *world)
			waits time.Duration
			token string
		}{
			"until the newer token is there": {func(w *world) { w.adopts("tok-2") }, time.Second, "tok-2"},
			"until the provider refuses":     {func(w *world) { w.manager.learn(w.source.Key(), backend.Change{Refused: true}) }, time.Second, "tok-1"},
			"for no longer than a flight":    {func(*world) {}, holdFor, "tok-1"},
			"however often it is told": {func(w *world) {
				time.Sleep(time.Second)
				s, _ := w.manager.Source("x")
				w.replacing(&site{Source: s}, w.source.near.Load().stamp.ID)
			}, holdFor, "tok-1"},
		} {
			w := newWorld(t, fresh(time.Hour))
			x, y := w.site("x"), w.site("y")
			x.warm("tok-1")
			y.works("tok-1")
			w.replacing(x, w.token().ID())
			start := time.Now()
			if r := x.get(); r.status != http.StatusOK || time.Since(start) != 0 {
				t.Errorf("%s: what can be repeated waited %v", name, time.Since(start))
			}
			if r := y.upload(); r.status != http.StatusOK || time.Since(start) != 0 {
				t.Errorf("%s: another server's upload waited %v", name, time.Since(start))
			}
			sent := make(chan result, 1)
			go func() { sent <- x.upload() }()
			time.Sleep(time.Second)
			var ends sync.WaitGroup
			ends.Go(func() { c.ends(w) })
			if r := <-sent; r.Token.Reveal() != c.token || time.Since(start) != c.waits {
				t.Errorf("%s: sent %s after %v, want %s after %v", name, r.Token.Reveal(), time.Since(start), c.token, c.waits)
			}
			ends.Wait()
			start = time.Now()
			x.works(c.token)
			if waited := time.Since(start); waited != 0 {
				t.Errorf("%s: the next waited %v", name, waited)
			}
		}
	})
}

func TestHold_IsOfTheTokenThatIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, fresh(time.Hour))
		x := w.site("x")
		w.replacing(x, backend.NewID()) // nothing is held
		x.warm("tok-1")
		first := w.token().ID()
		w.adopts("tok-2")
		w.replacing(x, first) // told late
		w.replacing(x, backend.NewID())
		start := time.Now()
		x.works("tok-2")
		if waited := time.Since(start); waited != 0 {
			t.Errorf("waited %v", waited)
		}
	})
}

// A key has been deleted many times, and then nobody has used it for longer than a
// floor is remembered. Whoever leads has been restarted since, and begins with the
// first generation.
func TestLearn_GenerationsMayBeginAnewWhereNobodyRemembersThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		for range 5 {
			if _, _, err := w.source.Invalidate(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(backend.MaxTTL + time.Second)
		restarted := backend.NewMemory(w.manager.clock)
		t.Cleanup(func() { _ = restarted.Close(context.Background()) })
		w.backend.Backend = restarted
		w.wants("tok-6")
		if n := p.count(); n != 6 {
			t.Errorf("%d acquisitions, want one more than were deleted", n)
		}
	})
}
