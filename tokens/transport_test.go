package tokens

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/tokens/provider"
)

// httpArchive is an HTTP server that accepts one token.
type httpArchive struct {
	*httptest.Server
	accepts  atomic.Value // string
	status   int          // the status of a rejection
	bodies   []string     // the bodies of accepted requests
	requests atomic.Int32
}

func newHTTPArchive(t *testing.T, accepts string) *httpArchive {
	p := &httpArchive{status: http.StatusUnauthorized}
	p.accepts.Store(accepts)
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.requests.Add(1)
		if r.Header.Get("Authorization") != "Bearer "+p.accepts.Load().(string) {
			w.WriteHeader(p.status)
			return
		}
		b, _ := io.ReadAll(r.Body)
		p.bodies = append(p.bodies, string(b))
	}))
	t.Cleanup(p.Close)
	return p
}

func (a *httpArchive) send(t *testing.T, proc *testProcess, body io.Reader) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, a.URL, body)
	if err != nil {
		t.Fatal(err)
	}
	c := http.Client{Transport: proc.source.Transport(nil)}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if req.Header.Get("Authorization") != "" {
		t.Error("the caller's request was changed")
	}
	return resp.StatusCode
}

func TestTransport_SendsTheTokenAndCountsTheHit(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	p := newHTTPArchive(t, "tok-1")
	for range 3 {
		if status := p.send(t, proc, nil); status != http.StatusOK {
			t.Fatalf("status %d", status)
		}
	}
	if hits := proc.sumCounter("orthanc_oauth_cache_hits_total", "local"); hits != 2 {
		t.Errorf("%v hits", hits)
	}
	if misses := proc.sumCounter("dicomweb_oauth_cache_misses_total", "pacs"); misses != 1 {
		t.Errorf("%v misses", misses)
	}
	if !proc.source.Status().Accepted {
		t.Error("not marked as accepted")
	}
}

// warmUpToken acquires a token and ages it until it no longer counts as new.
func (p *testProcess) warmUpToken() {
	p.t.Helper()
	p.mustToken()
	p.manager.ageTokens(newTokenAge)
}

func TestTransport_ReplaysOnceWithANewToken(t *testing.T) {
	for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden} {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		p := newHTTPArchive(t, "tok-2")
		p.status = status
		proc.warmUpToken()
		if got := p.send(t, proc, strings.NewReader("study")); got != http.StatusOK || p.requests.Load() != 2 {
			t.Fatalf("%d: status %d after %d requests", status, got, p.requests.Load())
		}
		if len(p.bodies) != 1 || p.bodies[0] != "study" {
			t.Errorf("%d: bodies %q", status, p.bodies)
		}
		// The replay was accepted, so the next replacement need not wait for a cooldown. A 403,
		// however, is not blamed on a token that has just been accepted.
		proc.manager.ageTokens(newTokenAge)
		p.accepts.Store("tok-3")
		want := map[int]int{401: http.StatusOK, 403: http.StatusForbidden}[status]
		if got := p.send(t, proc, nil); got != want {
			t.Errorf("%d: status %d of the next", status, got)
		}
	}
}

func TestTransport_PassesOnAPersistentRejection(t *testing.T) {
	idp := newFakeProvider(time.Hour)
	proc := newTestProcess(t, idp)
	p := newHTTPArchive(t, "never")
	proc.warmUpToken()
	for range 10 {
		if got := p.send(t, proc, strings.NewReader("study")); got != http.StatusUnauthorized {
			t.Fatalf("status %d", got)
		}
		proc.manager.ageTokens(newTokenAge)
	}
	if idp.requestCount() != 2 || p.requests.Load() != 11 {
		t.Errorf("%d tokens, %d requests", idp.requestCount(), p.requests.Load())
	}
}

func TestTransport_NonReplayableBodyStillGetsTheTokenReplaced(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	p := newHTTPArchive(t, "tok-2")
	proc.warmUpToken()
	once := func() io.Reader { return struct{ io.Reader }{strings.NewReader("stream")} }
	if got := p.send(t, proc, once()); got != http.StatusUnauthorized || p.requests.Load() != 1 {
		t.Fatalf("status %d after %d requests", got, p.requests.Load())
	}
	if got := p.send(t, proc, once()); got != http.StatusOK || p.bodies[0] != "stream" {
		t.Errorf("the next: status %d, bodies %q", got, p.bodies)
	}
}

// GetBody fails after the rejection has already been discarded, so its error is returned.
func TestTransport_ReturnsTheErrorOfGetBody(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	p := newHTTPArchive(t, "tok-2")
	proc.warmUpToken()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.URL, strings.NewReader("study"))
	if err != nil {
		t.Fatal(err)
	}
	broken := errors.New("file is gone")
	req.GetBody = func() (io.ReadCloser, error) { return nil, broken }
	if resp, err := proc.source.Transport(nil).RoundTrip(req); resp != nil || !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
	if got := p.send(t, proc, strings.NewReader("study")); got != http.StatusOK {
		t.Errorf("the next: status %d", got)
	}
}

func TestTransport_NeverSendsTheTokenElsewhere(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	var leaked atomic.Value
	leaked.Store("")
	elsewhere := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		leaked.Store(r.Header.Get("Authorization"))
	}))
	t.Cleanup(elsewhere.Close)
	hops := 0
	front := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		hops++
		if r.Header.Get("Authorization") == "" {
			t.Error("the request to the server's own origin had no token")
		}
		to := elsewhere.URL
		if hops == 1 {
			to = "/again" // first within the server, then to another origin
		}
		http.Redirect(rw, r, to, http.StatusFound)
	}))
	t.Cleanup(front.Close)
	get := func(url string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		c := http.Client{Transport: proc.source.Transport(nil)}
		resp, err := c.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	get(front.URL)
	if hops != 2 || leaked.Load() != "" {
		t.Errorf("%d hops, leaked %q", hops, leaked.Load())
	}
	proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("s"), Provider: newFakeProvider(time.Hour), URL: front.URL + "/base"})
	get(elsewhere.URL)
	if leaked.Load() != "" {
		t.Errorf("leaked %q to a first request elsewhere", leaked.Load())
	}
}

type closeRecorder struct {
	io.Reader
	closed bool
}

func (c *closeRecorder) Close() error { c.closed = true; return nil }

func TestTransport_WithoutATokenSendsNothing(t *testing.T) {
	proc := newTestProcess(t, &fakeProvider{respond: func(int) (provider.Response, error) {
		return refusalResponse(provider.Error{Code: provider.CodeCredentials})
	}})
	p := newHTTPArchive(t, "tok")
	body := &closeRecorder{Reader: strings.NewReader("x")}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.URL, body)
	if err != nil {
		t.Fatal(err)
	}
	_, err = proc.source.Transport(nil).RoundTrip(req)
	if e, ok := errors.AsType[*Error](err); !ok || e.Code != provider.CodeCredentials {
		t.Errorf("got %v", err)
	}
	if p.requests.Load() != 0 || !body.closed {
		t.Errorf("%d requests, body closed %v", p.requests.Load(), body.closed)
	}
}
