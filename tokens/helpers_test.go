package tokens

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens/provider"
)

// fakeProvider is a Provider whose responses a test chooses. The argument of respond is the number
// of the request, starting at 1.
type fakeProvider struct {
	respond     func(n int) (provider.Response, error)
	latency     time.Duration
	connectTime time.Duration // how long Probe takes
	connectErr  error         // what Probe then returns

	mu    sync.Mutex
	calls []time.Time
}

func (p *fakeProvider) Fetch(ctx context.Context) (provider.Response, error) {
	p.mu.Lock()
	p.calls = append(p.calls, time.Now())
	n := len(p.calls)
	p.mu.Unlock()
	select {
	case <-time.After(p.latency): // nonzero only in virtual time
	case <-ctx.Done():
		return provider.Response{}, &provider.Error{Code: provider.CodeTimeout, Err: ctx.Err()}
	}
	return p.respond(n)
}

// Probe implements Provider.
func (p *fakeProvider) Probe(ctx context.Context) error {
	if p.connectTime > 0 && !taskgroup.Sleep(ctx, p.connectTime) {
		return ctx.Err()
	}
	return p.connectErr
}

func (p *fakeProvider) requestCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.calls)
}

// requestIntervals returns the times between the token requests.
func (p *fakeProvider) requestIntervals() (out []time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := 1; i < len(p.calls); i++ {
		out = append(out, p.calls[i].Sub(p.calls[i-1]))
	}
	return out
}

func grantResponse(token string, life time.Duration) (provider.Response, error) {
	return provider.Response{AccessToken: provider.NewSecret(token), Scheme: "Bearer", Lifetime: life}, nil
}

// newFakeProvider returns a provider that issues tok-1, tok-2, ... with the given lifetime.
func newFakeProvider(life time.Duration) *fakeProvider {
	return &fakeProvider{respond: func(n int) (provider.Response, error) { return grantResponse(fmt.Sprintf("tok-%d", n), life) }}
}

func refusalResponse(e provider.Error) (provider.Response, error) { return provider.Response{}, &e }

// testProcess is a Manager with one source, together with its provider, backend, metrics and log.
type testProcess struct {
	t       *testing.T
	idp     Provider
	manager *Manager
	source  *Source
	backend *spyBackend
	reg     *prometheus.Registry
	log     *logtest.Buffer
}

// spyBackend wraps a backend, records the calls of Fill and Confirm, and lets a test override their
// results.
type spyBackend struct {
	backend.Backend
	fill         func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error)
	deleteErr    error
	dropConfirms bool // Confirm fails without reaching the backend

	mu       sync.Mutex
	wants    []backend.Want
	confirms []confirmCall
}

type confirmCall struct {
	stamp  backend.Stamp
	server backend.Server
}

func (b *spyBackend) Fill(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
	b.mu.Lock()
	b.wants = append(b.wants, want)
	b.mu.Unlock()
	if b.fill != nil {
		return b.fill(ctx, key, want, fill)
	}
	return b.Backend.Fill(ctx, key, want, fill)
}

// drainWants returns the arguments of Fill since the last call of drainWants.
func (b *spyBackend) drainWants() []backend.Want {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := b.wants
	b.wants = nil
	return out
}

func (b *spyBackend) Delete(ctx context.Context, key string) (bool, error) {
	if b.deleteErr != nil {
		return false, b.deleteErr
	}
	return b.Backend.Delete(ctx, key)
}

func (b *spyBackend) Confirm(ctx context.Context, key string, stamp backend.Stamp, server backend.Server) error {
	b.mu.Lock()
	b.confirms = append(b.confirms, confirmCall{stamp, server})
	b.mu.Unlock()
	if b.dropConfirms {
		return errors.New("backend unreachable")
	}
	return b.Backend.Confirm(ctx, key, stamp, server)
}

func testCredential(secret string) Credential {
	return Credential{
		TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", Scope: "dicom",
		Grant: "client_credentials", AuthStyle: "auto", Root: bytes.Repeat([]byte(secret[:1]), 32),
	}
}

// newTestProcess starts a process with its own memory backend.
func newTestProcess(t *testing.T, p Provider) *testProcess {
	t.Helper()
	clock := backend.NewClock(nil)
	b := backend.NewMemory(clock)
	t.Cleanup(func() { _ = b.Close(context.Background()) })
	return joinBackend(t, p, b, clock)
}

// joinBackend starts a process with a backend that other processes may share.
func joinBackend(t *testing.T, p Provider, b backend.Backend, clock *backend.Clock) *testProcess {
	t.Helper()
	w := &testProcess{t: t, idp: p, backend: &spyBackend{Backend: b}, reg: prometheus.NewPedanticRegistry(), log: new(logtest.Buffer)}
	log := slog.New(slog.NewJSONHandler(w.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	m, err := New(Config{Backend: w.backend, BackendName: "memory", Clock: clock, Log: log, Registerer: w.reg})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	w.manager = m
	w.source = w.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("s"), Provider: p})
	return w
}

func (p *testProcess) mustSet(cfg SourceConfig) *Source {
	p.t.Helper()
	s, err := p.manager.Set(cfg)
	if err != nil {
		p.t.Fatal(err)
	}
	return s
}

// mustToken returns a valid token or fails the test.
func (p *testProcess) mustToken() Token {
	p.t.Helper()
	tok, err := p.source.Token(p.t.Context())
	if err != nil {
		p.t.Fatal(err)
	}
	if !tok.Valid() {
		p.t.Fatal("the token is no longer valid")
	}
	return tok
}

// expectToken fails the test unless the current token has the given value.
func (p *testProcess) expectToken(token string) Token {
	p.t.Helper()
	tok := p.mustToken()
	if got := tok.Reveal(); got != token {
		p.t.Fatalf("token %s, want %s", got, token)
	}
	return tok
}

// requireError fails the test unless err is an *Error.
func (p *testProcess) requireError(err error) *Error {
	p.t.Helper()
	e, ok := errors.AsType[*Error](err)
	if !ok {
		p.t.Fatalf("got %v, want an *Error", err)
	}
	return e
}

// fakeServer is an in-memory server whose responses a test chooses, together with its Source.
type fakeServer struct {
	*Source
	t       *testing.T
	url     string
	status  func(token string) int          // chooses the response status; 200 if nil
	header  func(status int, h http.Header) // sets the response headers
	latency time.Duration

	mu         sync.Mutex
	sent       []string     // the tokens received
	openBodies atomic.Int32 // response bodies that have not been closed
}

// addServer adds a server that uses the same credential as the process's source.
func (p *testProcess) addServer(name string) *fakeServer {
	p.t.Helper()
	s := &fakeServer{t: p.t, url: "https://" + name + ".example/dicom-web"}
	s.Source = p.mustSet(SourceConfig{Name: name, Credential: testCredential("s"), Provider: p.idp, URL: s.url})
	p.t.Cleanup(func() {
		if n := s.openBodies.Load(); n != 0 {
			p.t.Errorf("%d answers of %s were never closed", n, name)
		}
	})
	return s
}

// acceptOnly makes the server reject all tokens except the given ones.
func (s *fakeServer) acceptOnly(tokens ...string) {
	s.status = func(token string) int {
		if slices.Contains(tokens, token) {
			return http.StatusOK
		}
		return http.StatusUnauthorized
	}
}

// rejectWith makes the server respond with status to the given tokens, or to all tokens if none are
// given.
func (s *fakeServer) rejectWith(status int, tokens ...string) {
	s.status = func(token string) int {
		if len(tokens) == 0 || slices.Contains(tokens, token) {
			return status
		}
		return http.StatusOK
	}
}

// trackedBody is a response body that reports when it is closed.
type trackedBody struct {
	io.Reader
	onClose func()
}

func (b *trackedBody) Close() error { b.onClose(); return nil }

// RoundTrip implements http.RoundTripper.
func (s *fakeServer) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		_, _ = io.Copy(io.Discard, req.Body)
		req.Body.Close()
	}
	token := strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
	s.mu.Lock()
	s.sent = append(s.sent, token)
	s.mu.Unlock()
	if !taskgroup.Sleep(req.Context(), s.latency) {
		return nil, req.Context().Err()
	}
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Request: req}
	if s.status != nil {
		resp.StatusCode = s.status(token)
	}
	if s.header != nil {
		s.header(resp.StatusCode, resp.Header)
	}
	s.openBodies.Add(1)
	text := "<html>" // counts as a page only with an HTML Content-Type
	resp.Body = &trackedBody{strings.NewReader(text), sync.OnceFunc(func() { s.openBodies.Add(-1) })}
	resp.ContentLength = int64(len(text))
	return resp, nil
}

// drainTokens returns the tokens received since the last call, separated by spaces.
func (s *fakeServer) drainTokens() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := strings.Join(s.sent, " ")
	s.sent = nil
	return out
}

// exchangeResult is the result of one call of Exchange.
type exchangeResult struct {
	status int
	Outcome
	err error
}

func (s *fakeServer) exchange(req *http.Request) exchangeResult {
	return s.exchangeWith(req, &clientAttempts{base: s, req: req})
}

func (s *fakeServer) exchangeWith(req *http.Request, a Attempts) exchangeResult {
	resp, out, err := s.Exchange(req, a)
	if err != nil {
		return exchangeResult{0, out, err}
	}
	resp.Body.Close()
	return exchangeResult{resp.StatusCode, out, nil}
}

func (s *fakeServer) newRequest(ctx context.Context, method string, body io.Reader) *http.Request {
	s.t.Helper()
	req, err := http.NewRequestWithContext(ctx, method, s.url, body)
	if err != nil {
		s.t.Fatal(err)
	}
	return req
}

// get sends a request that can be replayed.
func (s *fakeServer) get() exchangeResult {
	return s.exchange(s.newRequest(s.t.Context(), http.MethodGet, nil))
}

// upload sends a request that cannot be replayed.
func (s *fakeServer) upload() exchangeResult {
	return s.exchange(s.newRequest(s.t.Context(), http.MethodPost, struct{ io.Reader }{strings.NewReader("study")}))
}

// expectSuccess fails the test unless a query and an upload both succeed with the given token.
func (s *fakeServer) expectSuccess(token string) {
	s.t.Helper()
	for _, r := range []exchangeResult{s.get(), s.upload()} {
		if r.err != nil || r.status != http.StatusOK || r.Token.Reveal() != token {
			s.t.Fatalf("status %d, %v, cause %v, with %s, want %s", r.status, r.err, r.Cause, r.Token.Reveal(), token)
		}
	}
	s.drainTokens()
}

// warmUp has the server accept the token, and waits until the token no longer counts as new.
func (s *fakeServer) warmUp(token string) {
	s.t.Helper()
	s.expectSuccess(token)
	time.Sleep(newTokenAge)
}

// waitUntilIdle waits until all background goroutines are blocked.
func waitUntilIdle() { synctest.Wait() }

// sumCounter sums the series of a counter that have a label with the given value.
func (p *testProcess) sumCounter(name, label string) (sum float64) {
	p.t.Helper()
	families, err := p.reg.Gather()
	if err != nil {
		p.t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if f.GetName() == name && l.GetValue() == label {
					sum += m.GetCounter().GetValue()
				}
			}
		}
	}
	return sum
}

func contextWithin(t *testing.T, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(t.Context(), d)
}

// isMarkedRejected reports whether the cached token is marked as rejected by the server.
func (s *Source) isMarkedRejected() bool {
	g := s.cached.Load()
	return g != nil && g.acceptance.mark.active.Load()
}
