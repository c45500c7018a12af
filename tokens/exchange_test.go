package tokens

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens/provider"
)

// Where anything will do, the path says whether a page can be meant.
func TestJudge_PageWhereAnythingWillDo(t *testing.T) {
	tasks := taskgroup.New(nil)
	for path, want := range map[string]verdict{
		"/dicom-web/studies": detour, "/dicom-web/studies/": detour, "/studies/1.2": detour, "/studies/1.2/series": detour,
		"/studies/1.2/metadata": detour, "/studies/1.2/series/3/instances/4/frames/1,2": detour, "/workitems": detour,
		"/studies/1.2/rendered": accepted, "/studies/1.2/thumbnail": accepted, "/studies/1.2/series/3/rendered": accepted,
		"/": accepted, "": accepted, "/index.html": accepted, "/wado": accepted, "/studies-of-mine": accepted,
	} {
		for _, media := range []string{"text/html", "application/xhtml+xml; charset=utf-8"} {
			req := &http.Request{Method: http.MethodGet, URL: &url.URL{Scheme: "https", Host: "x.example", Path: path}, Header: http.Header{}}
			resp := &http.Response{StatusCode: 200, Header: http.Header{"Content-Type": {media}}, Request: req, Body: io.NopCloser(strings.NewReader("<html>"))}
			if got := judge(req, resp, isPage(req, resp, tasks)); got != want {
				t.Errorf("%s of %s: %v, want %v", media, path, got, want)
			}
		}
	}
}

func TestJudge(t *testing.T) {
	tasks := taskgroup.New(nil)
	for _, c := range []struct {
		status                   int
		location, accept, answer string
		want                     verdict
	}{
		{200, "", "", "", accepted},
		{204, "", "application/json", "", accepted},
		{304, "", "", "", accepted},
		{404, "", "application/json", "text/html", accepted}, // a plain error page: it has looked for the study
		{409, "", "", "", accepted},
		{401, "", "", "", refusal401},
		{401, "", "application/json", "text/html", refusal401},
		{403, "", "", "", doubtful},
		{403, "", "application/json", "application/json", doubtful},
		{403, "", "application/json", "text/html", detour}, // oauth2-proxy's, with its way to the login
		{407, "", "", "", unknown},
		{429, "", "", "", unknown},
		{500, "", "", "", unknown},
		{503, "", "application/json", "text/html", unknown},
		// Redirects: to another host, port or scheme, or within the server.
		{301, "https://login.example/", "", "", doubtful},
		{302, "https://login.example/?back=x", "", "", doubtful},
		{303, "//login.example/", "", "", doubtful},
		{307, "https://x.example:8443/", "", "", doubtful},
		{308, "http://x.example/", "", "", doubtful},
		{302, "https://X.example:443/studies/", "", "", accepted},
		{302, "/studies/", "", "", accepted},
		{302, "", "", "", accepted}, // leads nowhere
		{300, "https://login.example/", "", "", accepted},
		{201, "https://login.example/", "", "", accepted}, // where the new thing is
		// A page where data was asked for.
		{200, "", "application/dicom+json", "text/html", detour},
		{200, "", "multipart/related; type=\"application/dicom\"", "Text/HTML; charset=utf-8", detour},
		{203, "", "application/json", "text/html", detour},
		{200, "", "", "text/html", detour},                            // of studies there is no page
		{200, "", "*/*", "text/html", detour},                         // of studies there is no page
		{200, "", "application/json, */*;q=0.1", "text/html", detour}, // of studies there is no page
		{200, "", "text/*", "text/html", accepted},
		{200, "", "application/xhtml+xml, TEXT/HTML", "text/html", accepted},
		{200, "", "application/json", "application/json", accepted},
		{200, "", "application/json", "text/html5", accepted},
		{200, "", "application/json", "", accepted},
	} {
		req := &http.Request{Method: http.MethodGet, URL: &url.URL{Scheme: "https", Host: "x.example", Path: "/studies"}, Header: http.Header{}}
		resp := &http.Response{StatusCode: c.status, Header: http.Header{}, Request: req, Body: io.NopCloser(strings.NewReader("<html>"))}
		set := func(h http.Header, name, value string) {
			if value != "" {
				h.Set(name, value)
			}
		}
		set(req.Header, "Accept", c.accept)
		set(resp.Header, "Location", c.location)
		set(resp.Header, "Content-Type", c.answer)
		if got := judge(req, resp, isPage(req, resp, tasks)); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

// The redirect is judged by where the answer came from: Send may have followed
// others within the server.
func TestJudge_RedirectIsSeenFromWhereItStands(t *testing.T) {
	at := func(host string) *http.Request {
		return &http.Request{Method: http.MethodGet, URL: &url.URL{Scheme: "https", Host: host, Path: "/"}, Header: http.Header{}}
	}
	resp := &http.Response{StatusCode: http.StatusFound, Header: http.Header{"Location": {"/login"}}, Request: at("x.example")}
	if got := judge(at("x.example"), resp, false); got != accepted {
		t.Errorf("within the server: %v", got)
	}
	resp.Header.Set("Location", "https://x.example/login")
	resp.Request = at("www.x.example")
	if got := judge(at("x.example"), resp, false); got != doubtful {
		t.Errorf("away from the last host: %v", got)
	}
}

// A clock that is behind the provider's, or a replica that has not heard of the
// token: a second later it is taken.
func TestYoung_RefusedTokenIsTriedOnceMoreBeforeItIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		x := w.site("x")
		start := time.Now()
		x.status = func(string) int {
			if time.Since(start) < 500*time.Millisecond {
				return http.StatusUnauthorized
			}
			return http.StatusOK
		}
		r := x.get()
		if r.status != http.StatusOK || r.Replays != 0 || r.Token.Reveal() != "tok-1" || time.Since(start) != youngPause {
			t.Errorf("status %d after %v and %d replays, %v", r.status, time.Since(start), r.Replays, r.Cause)
		}
		if got := x.tokens(); got != "tok-1 tok-1" || p.count() != 1 || len(w.backend.confirms) != 0 {
			t.Errorf("sent %s, %d acquisitions, %d confirmations", got, p.count(), len(w.backend.confirms))
		}
		if x.marked() {
			t.Error("a mark is left")
		}
	})
}

func TestYoung_RefusedTokenIsReplacedWhenItIsRefusedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			age    time.Duration
			sent   string
			waited time.Duration
		}{
			{0, "tok-1 tok-1 tok-2", youngPause},
			{youngFor - time.Millisecond, "tok-1 tok-1 tok-2", youngPause},
			{youngFor, "tok-1 tok-2", 0},
		} {
			p := fresh(time.Hour)
			w := newWorld(t, p)
			x := w.site("x")
			x.takes("tok-1")
			x.works("tok-1")
			time.Sleep(c.age)
			x.takes("tok-2")
			start := time.Now()
			r := x.get()
			if got := x.tokens(); r.status != http.StatusOK || r.Replays != 1 || got != c.sent || time.Since(start) != c.waited || p.count() != 2 {
				t.Errorf("%v old: status %d, sent %s, after %v, %d acquisitions", c.age, r.status, got, time.Since(start), p.count())
			}
		}
	})
}

// While it waits somebody else's complaint is carried out, or an operator deletes
// the token: what is in service then is sent.
func TestYoung_WhatIsInServiceAfterTheWaitIsSent(t *testing.T) {
	for name, meanwhile := range map[string]func(w *world){
		"replaced": func(w *world) { w.adopts("tok-2") },
		"deleted":  func(w *world) { _, _ = w.backend.Delete(w.t.Context(), w.source.Key()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			p := fresh(time.Hour)
			w := newWorld(t, p)
			x := w.site("x")
			x.works("tok-1")
			x.takes("tok-2")
			done := make(chan result, 1)
			go func() { done <- x.get() }()
			time.Sleep(youngPause / 2)
			meanwhile(w)
			if r, sent := <-done, x.tokens(); r.status != http.StatusOK || sent != "tok-1 tok-2" || p.count() != 2 {
				t.Errorf("%s: status %d, sent %s, %d acquisitions", name, r.status, sent, p.count())
			}
		})
	}
}

// adopts makes the process renew its token.
func (w *world) adopts(token string) {
	w.t.Helper()
	g := w.token().g
	if _, err := w.source.obtain(w.t.Context(), g, backend.Want{}); err != nil {
		w.t.Fatal(err)
	}
	w.wants(token)
}

// An upload cannot be tried once more. It is replaced behind it, unless the server
// takes the token meanwhile, so that the next one works.
func TestYoung_TokenThatAnUploadWasRefusedWithIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		x := newWorld(t, p).site("x")
		x.takes("tok-2")
		first := make(chan result, 1)
		go func() { first <- x.upload() }()
		settle()
		start := time.Now()
		if r := x.upload(); r.status != http.StatusOK || r.Token.Reveal() != "tok-2" || time.Since(start) != youngPause {
			t.Errorf("the next: status %d with %s after %v, %v", r.status, r.Token.Reveal(), time.Since(start), r.Cause)
		}
		if r := <-first; r.status != http.StatusUnauthorized || !r.Refused || !errors.Is(r.Cause, ErrUnrepeatable) {
			t.Errorf("the first: status %d, cause %v", r.status, r.Cause)
		}
		if got := x.tokens(); got != "tok-1 tok-2" || p.count() != 2 {
			t.Errorf("sent %s, %d acquisitions", got, p.count())
		}
	})
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		x := newWorld(t, p).site("x")
		x.refuses(http.StatusUnauthorized)
		first := make(chan result, 1)
		go func() { first <- x.upload() }()
		settle()
		time.Sleep(youngPause / 2)
		x.takes("tok-1")
		if r := x.get(); r.status != http.StatusOK {
			t.Errorf("taken after all: status %d", r.status)
		}
		if r := <-first; !errors.Is(r.Cause, ErrUnrepeatable) || p.count() != 1 {
			t.Errorf("cause %v, %d acquisitions", r.Cause, p.count())
		}
	})
}

func TestYoung_UploadsComplaintSaysWhetherItIsDoubtful(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden} {
			w := newWorld(t, fresh(time.Hour))
			x := w.site("x")
			x.refuses(status)
			x.upload()
			asked := w.backend.asked()
			if last := asked[len(asked)-1]; last.Refused == nil || last.Refused.Doubtful != (status == http.StatusForbidden) {
				t.Errorf("%d: %+v", status, last)
			}
		}
	})
}

// Bytes that are granted again are as old as ever.
func TestYoung_IsWhatWasGrantedForTheFirstTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &idp{answer: func(int) (provider.Response, error) { return grants("same", time.Hour) }}
		w := newWorld(t, p)
		x := w.site("x")
		x.warm("same")
		w.adopts("same")
		x.refuses(http.StatusUnauthorized)
		start := time.Now()
		x.get().pausedFor(t)
		if time.Since(start) != 0 || x.tokens() != "same" {
			t.Errorf("waited %v", time.Since(start))
		}
	})
}

func TestUpload_RefusedOneFailsAndTheNextWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		x := newWorld(t, p).site("x")
		x.warm("tok-1")
		x.takes("tok-2")
		r := x.upload()
		if r.status != http.StatusUnauthorized || !r.Refused || !errors.Is(r.Cause, ErrUnrepeatable) || r.Replays != 0 {
			t.Errorf("status %d after %d replays, cause %v", r.status, r.Replays, r.Cause)
		}
		x.tokens()
		x.works("tok-2")
		if p.count() != 2 {
			t.Errorf("%d acquisitions", p.count())
		}
	})
}

// Nothing but uploads, and a provider that ends what it has granted every five
// minutes: no replay says that a replacement was right.
func TestUpload_ProviderThatEndsItsTokensCostsOneForEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(24 * time.Hour)
		w := newWorld(t, p)
		x := w.site("x")
		x.warm("tok-1")
		lost, ended := 0, 0
		for i := range 2*3600 + 60 {
			if i%300 == 299 {
				ended++
				x.takes(fmt.Sprintf("tok-%d", ended+1))
			}
			if r := x.upload(); r.status != http.StatusOK {
				lost++
			}
			time.Sleep(time.Second)
		}
		if lost != ended || p.count() != 1+ended || len(w.backend.confirms) != ended {
			t.Errorf("%d uploads were lost to %d tokens that ended, %d acquisitions, %d confirmations", lost, ended, p.count(), len(w.backend.confirms))
		}
	})
}

// A user's rights, told by 401s: that the others' requests are taken with the
// replacement does not make it right.
func TestConfirm_IsNotWhatFollowsARefusalOfTheReplacement(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		send   func(x *site) result
	}{
		"401":               {http.StatusUnauthorized, (*site).get},
		"403":               {http.StatusForbidden, (*site).get},
		"403 for an upload": {http.StatusForbidden, (*site).upload},
		"401 for an upload": {http.StatusUnauthorized, (*site).upload}, // uploads want a scope that is not there
		"401 for some": {http.StatusUnauthorized, func(x *site) result {
			x.status = nil
			x.upload() // is taken
			x.refuses(http.StatusUnauthorized)
			return x.upload()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := fresh(24 * time.Hour)
				w := newWorld(t, p)
				x := w.site("x")
				x.warm("tok-1")
				for range 3600 / 5 {
					x.refuses(c.status)
					for range doubts {
						if r := c.send(x); r.status != c.status {
							t.Fatalf("status %d", r.status)
						}
					}
					x.status = nil
					if r := x.get(); r.status != http.StatusOK {
						t.Fatalf("others: status %d", r.status)
					}
					time.Sleep(5 * time.Second)
				}
				if n := p.count(); n > 1+6+4 || len(w.backend.confirms) != 0 {
					t.Errorf("%d acquisitions and %d confirmations in an hour", n, len(w.backend.confirms))
				}
			})
		})
	}
}

// Uploads want a scope that is not there, and the server says so by a 401. What it
// answers to queries says nothing about that.
func TestConfirm_QueriesSayNothingOfARefusedUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(24 * time.Hour)
		w := newWorld(t, p)
		x := w.site("x")
		x.warm("tok-1")
		for i := range 3600 / 5 {
			if i%12 == 0 {
				x.refuses(http.StatusUnauthorized)
				x.upload()
				x.status = nil
			}
			if r := x.get(); r.status != http.StatusOK {
				t.Fatalf("status %d", r.status)
			}
			time.Sleep(5 * time.Second)
		}
		if n := p.count(); n > 1+6+4 || len(w.backend.confirms) != 0 {
			t.Errorf("%d acquisitions and %d confirmations in an hour", n, len(w.backend.confirms))
		}
	})
}

// Ten of them are on their way when the provider ends the token: they are lost. What
// begins while it is being replaced is not.
func TestUpload_ThatBeginsDuringAComplaintWaitsForItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			took, waits time.Duration
			status      int
		}{
			{2 * time.Second, 2 * time.Second, http.StatusOK},
			{holdFor - time.Second, holdFor - time.Second, http.StatusOK},
			{2 * holdFor, holdFor, http.StatusUnauthorized},
		} {
			p := fresh(time.Hour)
			w := newWorld(t, p)
			x, y := w.site("x"), w.site("y")
			x.warm("tok-1")
			y.works("tok-1")
			w.backend.fill = func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
				time.Sleep(c.took)
				return w.backend.Backend.Fill(ctx, key, want, fill)
			}
			x.takes("tok-2")
			x.took = time.Millisecond
			var wg sync.WaitGroup
			for range 10 {
				wg.Go(func() {
					if r := x.upload(); !errors.Is(r.Cause, ErrUnrepeatable) {
						t.Errorf("status %d, cause %v", r.status, r.Cause)
					}
				})
			}
			time.Sleep(x.took) // all are refused now
			settle()
			start := time.Now()
			wg.Go(func() {
				if r := x.upload(); r.status != c.status {
					t.Errorf("an upload that waited: status %d, cause %v", r.status, r.Cause)
				}
			})
			wg.Go(func() {
				if r := x.get(); r.status != http.StatusOK || r.Replays != 1 {
					t.Errorf("what can be repeated: status %d after %d replays", r.status, r.Replays)
				}
			})
			wg.Go(func() { // an empty body is none
				r := x.exchange(x.request(t.Context(), http.MethodDelete, http.NoBody))
				if r.status != http.StatusOK || r.Replays != 1 {
					t.Errorf("without a body: status %d after %d replays", r.status, r.Replays)
				}
			})
			wg.Go(func() {
				if r := y.upload(); r.status != http.StatusOK || time.Since(start) != 0 {
					t.Errorf("another server's: status %d after %v", r.status, time.Since(start))
				}
			})
			time.Sleep(c.waits - time.Nanosecond)
			if n := strings.Count(x.tokens(), "tok"); n != 10+2 {
				t.Errorf("%d requests were sent before the end of the complaint, want 12", n)
			}
			wg.Wait()
			if p.count() != 2 {
				t.Errorf("%d acquisitions", p.count())
			}
			if c.status == http.StatusOK {
				start = time.Now()
				x.took = 0
				x.works("tok-2")
				if waited := time.Since(start); waited != 0 {
					t.Errorf("waited %v without a complaint", waited)
				}
			}
		}
	})
}

// A complaint that comes to nothing does not hold what comes later.
func TestUpload_WaitsForNoComplaintThatHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		x := newWorld(t, p).site("x")
		x.warm("tok-1")
		x.refuses(http.StatusUnauthorized)
		x.get() // replaced, and refused too
		x.get().pausedFor(t)
		start := time.Now()
		if r := x.upload(); !errors.Is(r.Cause, ErrPaced) || time.Since(start) > youngPause {
			t.Errorf("cause %v after %v", r.Cause, time.Since(start))
		}
	})
}

func TestUpload_WaitsOnlyUnderItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		x := newWorld(t, p).site("x")
		x.warm("tok-1")
		x.took = 10 * time.Millisecond
		p.took = 2 * time.Second
		x.refuses(http.StatusUnauthorized)
		go x.get()
		time.Sleep(time.Second)
		ctx, cancel := contextWithin(t, time.Second/2)
		defer cancel()
		start := time.Now()
		r := x.exchange(x.request(ctx, http.MethodPost, struct{ io.Reader }{strings.NewReader("study")}))
		if r.err == nil || time.Since(start) != time.Second/2 {
			t.Errorf("%v after %v", r.err, time.Since(start))
		}
		time.Sleep(time.Minute)
	})
}

// Three tokens are refused in a row: all but the last were acquired before.
func TestExchange_ReplaysTwiceAtTheMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		x := w.site("x")
		x.warm("tok-1")
		x.refuses(http.StatusUnauthorized)
		x.took = time.Second
		var others sync.WaitGroup
		others.Go(func() { // acquire, for reasons of their own
			for _, next := range []string{"tok-2", "tok-3", "tok-4"} {
				time.Sleep(900 * time.Millisecond)
				w.adopts(next)
			}
		})
		r := x.get()
		others.Wait()
		if got := x.tokens(); r.status != http.StatusUnauthorized || r.Replays != MaxReplays || got != "tok-1 tok-2 tok-3" {
			t.Errorf("status %d after %d replays, sent %s", r.status, r.Replays, got)
		}
		if !r.Refused || r.Cause != nil || r.Token.Reveal() != "tok-3" {
			t.Errorf("outcome %+v", r.Outcome)
		}
	})
}

// What was acquired for this very request and is refused too is no stale token.
func TestExchange_SecondRefusalOfAFreshTokenIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		x := w.site("x")
		x.warm("tok-1")
		x.refuses(http.StatusUnauthorized)
		w.backend.asked()
		start := time.Now()
		r := x.get()
		if r.status != http.StatusUnauthorized || !r.Refused || r.Cause != nil || r.Replays != 1 || time.Since(start) != 0 {
			t.Errorf("status %d after %d replays and %v, cause %v", r.status, r.Replays, time.Since(start), r.Cause)
		}
		if n := len(w.backend.asked()); n != 1 || len(w.backend.confirms) != 0 {
			t.Errorf("%d complaints, %d confirmations", n, len(w.backend.confirms))
		}
	})
}

func TestExchange_AnswerThatSaysNothingAboutTheTokenIsPassedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, fresh(time.Hour))
		x := w.site("x")
		w.wants("tok-1")
		for _, status := range []int{429, 500, 503, 407} {
			x.refuses(status)
			if r := x.get(); r.status != status || r.Refused || r.Replays != 0 {
				t.Errorf("%d: status %d, %+v", status, r.status, r.Outcome)
			}
		}
		if x.Status().Accepted || x.taken {
			t.Error("taken for an acceptance")
		}
	})
}

// doubts in their clothes.
var doubtfuls = map[string]func(x *site){
	"403": func(x *site) { x.refuses(http.StatusForbidden) },
	"302": func(x *site) {
		x.refuses(http.StatusFound)
		x.header = func(status int, h http.Header) {
			if status == http.StatusFound {
				h.Set("Location", "https://login.example/")
			}
		}
	},
	"html": func(x *site) {
		x.header = func(_ int, h http.Header) { h.Set("Content-Type", "text/html") }
	},
	"html of a 403": func(x *site) {
		x.refuses(http.StatusForbidden)
		x.header = func(_ int, h http.Header) { h.Set("Content-Type", "text/html") }
	},
}

// strict follows no redirect.
type strict struct{ *roundTrips }

func (strict) Strays(resp *http.Response) bool { return resp.StatusCode == http.StatusFound }

// query asks for data.
func (s *site) query(method string) result {
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("study")
	}
	req := s.request(s.t.Context(), method, body)
	req.Header.Set("Accept", "application/dicom+json")
	return s.exchangeBy(req, strict{&roundTrips{base: s, req: req}})
}

// A guard that shows its login page, or the way there, does not know the token,
// whatever it said before.
func TestDetour_OfATokenThatWasTakenIsReplacedAtOnce(t *testing.T) {
	for name, begins := range doubtfuls {
		if name == "403" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, fresh(time.Hour))
				x := w.site("x")
				x.warm("tok-1")
				begins(x)
				refused := x.header
				x.header = func(status int, h http.Header) {
					if x.sent[len(x.sent)-1] == "tok-1" {
						refused(status, h)
					}
				}
				if x.status != nil {
					x.refuses(x.status(""), "tok-1")
				}
				if r := x.query(http.MethodGet); r.status != http.StatusOK || r.Refused || r.Replays != 1 {
					t.Errorf("status %d, %+v", r.status, r.Outcome)
				}
				if asked := w.backend.asked(); !asked[len(asked)-1].Refused.Doubtful {
					t.Error("at the pace of what is surely about the token")
				}
			})
		})
	}
}

func TestDoubt_AfterAnAcceptanceOnlyTheThirdInARowComplains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		x := w.site("x")
		x.warm("tok-1")
		for range 4 { // never three in a row
			x.refuses(http.StatusForbidden)
			for range doubts - 1 {
				if r := x.query(http.MethodGet); !r.Refused || !errors.Is(r.Cause, ErrAccepted) || r.Replays != 0 {
					t.Fatalf("status %d, %+v", r.status, r.Outcome)
				}
			}
			x.status = nil
			x.works("tok-1")
		}
		if p.count() != 1 {
			t.Fatalf("%d acquisitions", p.count())
		}
		w.backend.asked()
		x.refuses(http.StatusForbidden)
		for n := range doubts {
			r := x.query(http.MethodGet)
			if last := n == doubts-1; !r.Refused || (r.Replays == 1) != last || errors.Is(r.Cause, ErrAccepted) == last {
				t.Errorf("the %d. in a row: %+v", n+1, r.Outcome)
			}
		}
		if asked := w.backend.asked(); len(asked) != 1 || asked[0].Refused == nil || !asked[0].Refused.Doubtful || p.count() != 2 {
			t.Errorf("asked %+v, %d acquisitions", asked, p.count())
		}
		x.status = nil
		x.works("tok-2")
	})
}

// A replay may be the first to be refused with a token that others had just been served with.
func TestDoubt_RefusedReplayCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newWorld(t, fresh(time.Hour)).site("x")
		x.warm("tok-1")
		x.status = func(token string) int {
			if token == "tok-1" {
				return http.StatusUnauthorized
			}
			if !slices.Contains(x.sent[:len(x.sent)-1], token) {
				x.Accepted(Token{x.near.Load()}) // by another request, a moment before
			}
			return http.StatusForbidden
		}
		if r := x.get(); !r.Refused || r.Replays != 1 {
			t.Fatalf("%+v", r.Outcome)
		}
		for range doubts - 2 {
			if r := x.get(); !errors.Is(r.Cause, ErrAccepted) {
				t.Fatalf("%+v", r.Outcome)
			}
		}
		if r := x.get(); errors.Is(r.Cause, ErrAccepted) {
			t.Errorf("the third refusal in a row was no reason to complain: %+v", r.Outcome)
		}
	})
}

// A token that this server has never taken needs no third refusal. What it cures is
// cured.
func TestDoubt_TokenThatWasNeverTakenIsReplacedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(time.Hour)
		w := newWorld(t, p)
		x := w.site("x")
		w.wants("tok-1")
		time.Sleep(youngFor)
		x.refuses(http.StatusForbidden, "tok-1")
		if r := x.get(); r.status != http.StatusOK || r.Replays != 1 || len(w.backend.confirms) != 1 {
			t.Errorf("status %d, %+v", r.status, r.Outcome)
		}
	})
}

// A renewal falls between two refusals: they are counted for each token.
func TestDoubt_RefusalsAreCountedForEachTokenAndOutliveACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, fresh(time.Hour))
		x := w.site("x")
		x.warm("tok-1")
		x.refuses(http.StatusForbidden)
		for range doubts - 1 {
			if r := x.get(); !errors.Is(r.Cause, ErrAccepted) {
				t.Fatalf("%+v", r.Outcome)
			}
		}
		w.manager.Age(time.Minute)
		x.refuses(http.StatusForbidden, "tok-1")
		if r := x.get(); r.status != http.StatusOK || r.Replays != 1 {
			t.Errorf("the third, after a suspend: status %d, %+v", r.status, r.Outcome)
		}
		x.refuses(http.StatusForbidden)
		if r := x.get(); !errors.Is(r.Cause, ErrAccepted) {
			t.Errorf("the first of the next token: %+v", r.Outcome)
		}
	})
}

// A 403 right after a renewal is passed on as quickly as any other.
func TestDoubt_IsNotMadeToWaitByAYoungToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newWorld(t, fresh(time.Hour)).site("x")
		x.works("tok-1")
		x.refuses(http.StatusForbidden)
		start := time.Now()
		if r := x.get(); !errors.Is(r.Cause, ErrAccepted) || time.Since(start) != 0 || x.tokens() != "tok-1" {
			t.Errorf("%+v after %v", r.Outcome, time.Since(start))
		}
	})
}

// Ten hours of a user who may see some studies and not others.
func TestDoubt_PerStudyRightsCostNoMoreThanTheTokensOwnRenewal(t *testing.T) {
	acquisitions := func(t *testing.T, forbidden func(x *site)) (n int) {
		synctest.Test(t, func(t *testing.T) {
			p := fresh(time.Hour)
			x := newWorld(t, p).site("x")
			for range 10 * 60 {
				for range 5 {
					if forbidden != nil {
						forbidden(x)
					}
					x.query(http.MethodGet)
				}
				x.status, x.header = nil, nil
				if r := x.get(); r.status != http.StatusOK {
					t.Fatalf("status %d", r.status)
				}
				settle()
				time.Sleep(time.Minute)
			}
			n = p.count()
		})
		return n
	}
	own := acquisitions(t, nil)
	for name, forbidden := range doubtfuls {
		n := acquisitions(t, forbidden)
		t.Logf("%s: %d acquisitions in ten hours, %d without", name, n, own)
		// After pauses of 0.5, 1, ... 32 min there is one for each renewal.
		if n > 7+2*own {
			t.Errorf("%s: %d acquisitions, %d without", name, n, own)
		}
	}
}

// What may have been carried out is not sent twice, and costs a replacement all the
// same.
func TestReplay_AfterA2xxOr303OnlyOfGetAndHead(t *testing.T) {
	for _, c := range []struct {
		status int
		method string
		again  bool
	}{
		{200, http.MethodGet, true},
		{200, http.MethodPost, false},
		{200, http.MethodDelete, false},
		{303, http.MethodGet, true},
		{303, http.MethodPost, false},
		{302, http.MethodPost, true},
		{307, http.MethodPost, true},
		{403, http.MethodPost, true},
		{401, http.MethodPost, true},
		{401, http.MethodDelete, true},
	} {
		t.Run(fmt.Sprintf("%s %d", c.method, c.status), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := fresh(time.Hour)
				w := newWorld(t, p)
				x := w.site("x")
				w.wants("tok-1")
				time.Sleep(youngFor)
				x.status = func(token string) int {
					if token == "tok-1" {
						return c.status
					}
					return http.StatusNoContent
				}
				x.header = func(status int, h http.Header) {
					if status == c.status {
						h.Set("Location", "https://login.example/")
						h.Set("Content-Type", "text/html")
					}
				}
				r := x.query(c.method)
				sent := x.tokens()
				if c.again && (r.status != http.StatusNoContent || r.Replays != 1 || sent != "tok-1 tok-2") {
					t.Errorf("status %d, %+v, sent %s", r.status, r.Outcome, sent)
				}
				if !c.again && (r.status != c.status || !errors.Is(r.Cause, ErrUnrepeatable) || sent != "tok-1") {
					t.Errorf("status %d, %+v, sent %s", r.status, r.Outcome, sent)
				}
				if p.count() != 2 {
					t.Errorf("%d acquisitions", p.count())
				}
				if r := x.query(http.MethodPost); r.status != http.StatusNoContent {
					t.Errorf("the next: status %d", r.status)
				}
			})
		})
	}
}

// broken fails as a network does.
type broken struct {
	*site
	at int // the attempt that fails
}

func (b *broken) RoundTrip(req *http.Request) (*http.Response, error) {
	if b.at--; b.at == 0 {
		return nil, errors.New("connection reset")
	}
	return b.site.RoundTrip(req)
}

func TestExchange_BrokenAttemptIsTheError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newWorld(t, fresh(time.Hour)).site("x")
		x.warm("tok-1")
		x.takes("tok-2")
		for at := range 2 {
			req := x.request(t.Context(), http.MethodGet, nil)
			resp, out, err := x.Exchange(req, &roundTrips{base: &broken{x, at + 1}, req: req})
			if resp != nil || err == nil || out.Replays != at || out.Refused {
				t.Errorf("attempt %d: %v, %+v", at+1, err, out)
			}
		}
		x.works("tok-2")
	})
}

// Everything at once, for the race detector: servers that refuse and take by turns,
// uploads, callers that leave, renewals, deletions, a rotated secret.
func TestExchange_Storm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := fresh(20 * time.Second)
		p.took = 30 * time.Millisecond
		w := newWorld(t, p)
		sites := []*site{w.site("x"), w.site("y"), w.site("z")}
		for i, s := range sites {
			s.took = time.Duration(i+1) * 7 * time.Millisecond
			s.status = func(token string) int {
				statuses := []int{200, 200, 401, 200, 403, 200, 500, 200}
				return statuses[(int(time.Since(s.base)/time.Second)+i*len(token))%len(statuses)]
			}
		}
		end := time.Now().Add(20 * time.Second)
		var wg sync.WaitGroup
		repeat := func(pause time.Duration, f func(n int)) {
			wg.Go(func() {
				for n := 0; time.Now().Before(end); n++ {
					f(n)
					time.Sleep(pause)
				}
			})
		}
		for _, s := range sites {
			for i := range 8 {
				pause := time.Duration(20+i) * time.Millisecond
				repeat(pause, func(int) { s.get() })
				repeat(pause, func(int) { s.upload() })
				repeat(pause, func(n int) {
					ctx, cancel := contextWithin(t, time.Duration(n%40)*time.Millisecond)
					defer cancel()
					s.exchange(s.request(ctx, http.MethodGet, nil))
				})
			}
			repeat(time.Second, func(int) { s.Status() })
		}
		repeat(7*time.Second, func(int) { _, _, _ = w.source.Invalidate(t.Context()) })
		repeat(5*time.Second, func(int) { _ = w.manager.Clear(t.Context()) })
		repeat(4*time.Second, func(n int) {
			w.set(SourceConfig{Name: "z", Credential: credentialOf(string(rune('a' + n))), Provider: p, URL: sites[2].url})
		})
		repeat(3*time.Second, func(int) { w.manager.Age(time.Millisecond) })
		wg.Wait()
		for _, s := range sites {
			s.status, s.took = nil, 0
			if r := s.get(); r.status != http.StatusOK || s.marked() {
				t.Errorf("in the end: status %d, %v, %v", r.status, r.Cause, r.err)
			}
			start := time.Now()
			if r := s.upload(); r.status != http.StatusOK || time.Since(start) != 0 {
				t.Errorf("an upload: status %d after %v", r.status, time.Since(start))
			}
		}
	})
}
