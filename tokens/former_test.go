package tokens

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// renewed returns a server that took tok-1 and is now sent tok-2.
func renewed(t *testing.T, p *idp) (*world, *site) {
	t.Helper()
	w := newWorld(t, p)
	x := w.site("x")
	x.warm("tok-1")
	w.adopts("tok-2")
	w.backend.asked()
	return w, x
}

// sends demands that a request is taken, at once, after these tokens were sent.
func (s *site) sends(r result, tokens string) {
	s.t.Helper()
	if sent := s.tokens(); r.status != http.StatusOK || sent != tokens {
		s.t.Errorf("status %d, cause %v, sent %s, want %s", r.status, r.Cause, sent, tokens)
	}
}

func TestFormer_IsSentUntilTheServerTakesTheNewToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w, x := renewed(t, p)
		x.takes("tok-1")
		start := time.Now()
		for range 5 {
			x.sends(x.get(), "tok-2 tok-1")
			x.sends(x.upload(), "tok-1")
		}
		if time.Since(start) != 0 {
			t.Errorf("waited %v", time.Since(start))
		}
		x.takes("tok-2")
		x.sends(x.get(), "tok-2")
		x.sends(x.upload(), "tok-2")
		if asked := w.backend.asked(); len(asked) != 0 || p.count() != 2 || len(w.backend.confirms) != 0 || x.marked() {
			t.Errorf("complained: %+v, %d acquisitions, %d confirmations", asked, p.count(), len(w.backend.confirms))
		}
		if n := strings.Count(w.log.String(), "does not take the new token yet"); n != 1 {
			t.Errorf("said %d times", n)
		}
	})
}

// The server takes tok-1 and refuses what has won against it. If tok-1 can be the later of
// the two, the provider may have ended the winner, and its replacement must not wait.
func TestFormer_OfTheOtherSideOfADividedFleetEndsThePace(t *testing.T) {
	for name, c := range map[string]struct {
		gen      uint64
		age      time.Duration // tok-1 has the generation 1, and is a minute old
		confirms int
	}{
		"the same generation":           {1, time.Second, 1},
		"a higher one, asked before":    {2, 2 * time.Minute, 1},
		"a higher one, asked afterward": {2, time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, fresh(time.Hour))
				x := w.site("x")
				x.warm("tok-1")
				x.takes("tok-1")
				time.Sleep(time.Minute)
				var winner backend.Entry
				for token := "other"; !winner.Newer(x.Held().g.stamp); token += "s" { // ids are hashes
					winner = w.elsewhere(token, c.gen)
				}
				winner.Age = c.age
				w.manager.learn(x.Key(), backend.Change{Entry: winner})
				for range 3 {
					x.sends(x.get(), x.held()+" tok-1")
				}
				if got := w.backend.confirms; len(got) != c.confirms || c.confirms > 0 && got[0].stamp != winner.Stamp {
					t.Errorf("confirmed %+v, want %v %d times", got, winner.Stamp, c.confirms)
				}
			})
		})
	}
}

// The first upload is lost: only its refusal tells that the server is behind.
func TestFormer_UploadsUseItForAWhileAfterARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		_, x := renewed(t, p)
		x.takes("tok-1")
		if r := x.upload(); !errors.Is(r.Cause, ErrUnrepeatable) || p.count() != 2 {
			t.Errorf("the first: status %d, cause %v, %d acquisitions", r.status, r.Cause, p.count())
		}
		x.tokens()
		time.Sleep(backFor - time.Nanosecond)
		x.sends(x.upload(), "tok-1")
		time.Sleep(time.Nanosecond)
		x.takes("tok-2")
		x.sends(x.upload(), "tok-2")
	})
}

func TestFormer_ServerThatStillRefusesTheNewTokenIsComplainedAbout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w, x := renewed(t, p)
		x.takes("tok-1", "tok-3")
		x.sends(x.get(), "tok-2 tok-1")
		time.Sleep(backFor)
		x.sends(x.get(), "tok-2 tok-3")
		if asked := w.backend.asked(); len(asked) != 1 || asked[0].Refused == nil || !asked[0].Refused.Accepted || asked[0].Refused.Doubtful {
			t.Errorf("asked %+v", asked)
		}
	})
	synctest.Test(t, func(t *testing.T) { // it takes nothing new at all: the pauses between complaints hold
		p := fresh(time.Hour)
		_, x := renewed(t, p)
		x.takes("tok-1")
		for range 120 {
			x.get()
			time.Sleep(time.Second)
		}
		if n := p.count(); n != 2+3 { // after 10, 40 and 100 s
			t.Errorf("%d acquisitions", n)
		}
	})
}

// The server took tok-1. What is sent after a moment in which that is spoiled does not
// hold what it was spoiled for.
func TestFormer_IsNeverGoneBackToOnceItIsNoGood(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(w *world, x *site)
		never string
	}{
		"refused before the new one came": {func(_ *world, x *site) {
			x.refuses(http.StatusUnauthorized)
			x.get()
			x.sends(result{status: http.StatusOK}, "tok-1 tok-2")
		}, "tok-1"},
		"refused once by a login page before the new one came": {func(w *world, x *site) {
			x.refuses(http.StatusForbidden)
			x.get()
			w.adopts("tok-2")
		}, "tok-1"},
		"refused before the new one came, as another node says": {func(w *world, x *site) {
			held, c := x.Held().g, x.cred.Load()
			w.manager.learn(c.key, backend.Change{Replacing: backend.Want{Stale: held.stamp, Refused: &backend.Complaint{Server: c.tag}}})
			w.adopts("tok-2")
		}, "tok-1"},
		"refused since": {func(w *world, x *site) {
			w.adopts("tok-2")
			x.refuses(http.StatusUnauthorized, "tok-1", "tok-2")
			x.get()
		}, "tok-1"},
		"deleted": {func(w *world, _ *site) {
			if _, _, err := w.source.Invalidate(w.t.Context()); err != nil {
				w.t.Fatal(err)
			}
		}, "tok-1"},
		"deleted, as is heard later": {func(w *world, x *site) {
			w.adopts("tok-2")
			w.manager.learn(x.Key(), backend.Change{Floor: 1})
		}, "tok-1"},
		"expired": {func(w *world, _ *site) {
			w.adopts("tok-2")
			w.manager.Age(50 * time.Minute)
		}, "tok-1"},
		"another client's": {func(w *world, x *site) {
			w.adopts("tok-2")
			w.set(SourceConfig{Name: "x", Credential: credentialOf("rotated"), Provider: w.idp, URL: x.url})
		}, "tok-1"},
		"another client's, and held until the new one came": {func(w *world, x *site) {
			w.set(SourceConfig{Name: "x", Credential: credentialOf("rotated"), Provider: w.idp, URL: x.url})
			x.get() // and asks for the new one behind
			settle()
		}, "tok-1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, fresh(time.Hour))
				x := w.site("x")
				x.warm("tok-1")
				time.Sleep(10 * time.Minute)
				c.spoil(w, x)
				x.tokens()
				x.refuses(http.StatusUnauthorized)
				for range 30 {
					x.get()
					x.upload()
					time.Sleep(time.Second)
				}
				if sent := x.tokens(); sent == "" || strings.Contains(sent, c.never) {
					t.Errorf("sent %s", sent)
				}
			})
		})
	}
}

// Another server's complaint replaces the new token before this one has taken it.
func TestFormer_OutlivesATokenThatWasNeverTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, x := renewed(t, fresh(time.Hour))
		x.takes("tok-1")
		x.sends(x.get(), "tok-2 tok-1")
		time.Sleep(backFor)
		w.adopts("tok-3")
		x.sends(x.get(), "tok-3 tok-1")
		x.sends(x.upload(), "tok-1")
	})
}

// The provider keeps one live token of each client, and the server is behind: neither
// is taken, and all goes on as without the old one.
func TestFormer_ThatIsRefusedTooLeadsToAComplaint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w, x := renewed(t, p)
		time.Sleep(youngFor)
		x.takes("tok-3")
		x.sends(x.get(), "tok-2 tok-1 tok-3")
		asked := w.backend.asked()
		if len(asked) != 1 || asked[0].Refused == nil || asked[0].Stale.Gen != 2 || len(w.backend.confirms) != 1 {
			t.Errorf("asked %+v, %d confirmations", asked, len(w.backend.confirms))
		}
	})
	synctest.Test(t, func(t *testing.T) { // uploads
		p := fresh(time.Hour)
		_, x := renewed(t, p)
		time.Sleep(youngFor)
		x.takes("tok-3")
		for _, sent := range []string{"tok-2", "tok-1"} {
			if r := x.upload(); !errors.Is(r.Cause, ErrUnrepeatable) || x.tokens() != sent {
				t.Errorf("%s: status %d, cause %v", sent, r.status, r.Cause)
			}
		}
		x.sends(x.upload(), "tok-3")
	})
}

// A 403 is mostly about the request, whatever the token.
func TestFormer_DoubtfulRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		_, x := renewed(t, p)
		x.refuses(http.StatusForbidden, "tok-2")
		time.Sleep(youngFor)
		x.sends(x.get(), "tok-2 tok-3") // as ever: it has never taken that one
	})
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		_, x := renewed(t, p)
		x.status = func(token string) int {
			return map[string]int{"tok-1": http.StatusForbidden, "tok-2": http.StatusUnauthorized}[token]
		}
		if r := x.get(); r.status != http.StatusForbidden || !errors.Is(r.Cause, ErrAccepted) || p.count() != 2 {
			t.Errorf("status %d, cause %v, %d acquisitions", r.status, r.Cause, p.count())
		}
		x.tokens()
		time.Sleep(youngFor)
		if x.get(); strings.Contains(x.tokens(), "tok-1") {
			t.Error("gone back to a token that was refused")
		}
	})
}

// The refusal of a slow request comes when others have been taken with the token.
func TestFormer_LateRefusalOfATokenThatIsTakenByNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, x := renewed(t, fresh(time.Hour))
		x.takes("tok-1")
		query := x.slowly(x.request(t.Context(), http.MethodGet, nil))
		x.takes("tok-2")
		x.sends(x.get(), "tok-2 tok-2")
		x.sends(query(), "tok-2")
		if asked := w.backend.asked(); len(asked) != 0 {
			t.Errorf("complained: %+v", asked)
		}
	})
	synctest.Test(t, func(t *testing.T) { // an upload, with the one before
		w, x := renewed(t, fresh(time.Hour))
		x.takes("tok-1")
		x.get()
		x.takes("tok-2")
		upload := x.slowly(x.request(t.Context(), http.MethodPost, struct{ io.Reader }{strings.NewReader("study")}))
		x.get()
		if r := upload(); !errors.Is(r.Cause, ErrUnrepeatable) || len(w.backend.asked()) != 0 {
			t.Errorf("status %d, cause %v, or a complaint", r.status, r.Cause)
		}
	})
}

// slowly sends a request, and returns what lets its answers come.
func (s *site) slowly(req *http.Request) (end func() result) {
	until, done := make(chan struct{}), make(chan result, 1)
	go func() { done <- s.exchangeBy(req, &held{roundTrips{base: s, req: req}, until}) }()
	settle()
	time.Sleep(youngFor)
	return func() result {
		close(until)
		return <-done
	}
}

// held keeps the answers to a request until it is told.
type held struct {
	roundTrips
	until <-chan struct{}
}

func (h *held) Send(t Token) (*http.Response, error) {
	resp, err := h.roundTrips.Send(t)
	<-h.until
	return resp, err
}

func TestFormer_ManyAtOnceAndOtherServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		x, y := w.site("x"), w.site("y")
		x.warm("tok-1")
		y.works("tok-1")
		w.adopts("tok-2")
		x.takes("tok-1")
		x.took = time.Millisecond
		start := time.Now()
		var many sync.WaitGroup
		for range 50 {
			many.Go(func() {
				if r := x.get(); r.status != http.StatusOK || r.Replays != 1 || r.Token.Reveal() != "tok-1" {
					t.Errorf("status %d after %d replays, %v", r.status, r.Replays, r.Cause)
				}
			})
		}
		many.Wait()
		y.works("tok-2")
		if p.count() != 2 || time.Since(start) != 2*x.took {
			t.Errorf("%d acquisitions, %v", p.count(), time.Since(start))
		}
	})
}

// A provider that repeats its bytes grants nothing new.
func TestFormer_SameBytesAgainAreNoNewToken(t *testing.T) {
	for name, c := range map[string]struct{ granted, sent string }{
		"the same":           {"a a", "a"},
		"the new one's":      {"a b b", "b a"},
		"those of the first": {"a b a", "a"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				granted := strings.Fields(c.granted)
				w := newWorld(t, &idp{answer: func(n int) (provider.Response, error) {
					return grants(granted[min(n, len(granted))-1], time.Hour)
				}})
				x := w.site("x")
				x.warm("a")
				for _, token := range granted[1:] {
					w.adopts(token)
				}
				time.Sleep(youngFor)
				x.refuses(http.StatusUnauthorized)
				x.get().pausedFor(t)
				if sent := x.tokens(); sent != c.sent {
					t.Errorf("sent %s, want %s", sent, c.sent)
				}
			})
		})
	}
}
