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
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens/provider"
)

// idp is a provider whose answers a test chooses. Call n is the number of the
// request, from 1.
type idp struct {
	answer func(n int) (provider.Response, error)
	took   time.Duration
	way    time.Duration // to it

	mu    sync.Mutex
	calls []time.Time
}

func (p *idp) Fetch(ctx context.Context) (provider.Response, error) {
	p.mu.Lock()
	p.calls = append(p.calls, time.Now())
	n := len(p.calls)
	p.mu.Unlock()
	select {
	case <-time.After(p.took): // only inside bubbles is this ever more than 0
	case <-ctx.Done():
		return provider.Response{}, &provider.Error{Code: provider.CodeTimeout, Err: ctx.Err()}
	}
	return p.answer(n)
}

// Probe implements Provider.
func (p *idp) Probe(ctx context.Context) error {
	if p.way > 0 && !taskgroup.Sleep(ctx, p.way) {
		return ctx.Err()
	}
	return nil
}

func (p *idp) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.calls)
}

// gaps returns the times between the calls.
func (p *idp) gaps() (out []time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := 1; i < len(p.calls); i++ {
		out = append(out, p.calls[i].Sub(p.calls[i-1]))
	}
	return out
}

func grants(token string, life time.Duration) (provider.Response, error) {
	return provider.Response{AccessToken: provider.NewSecret(token), Scheme: "Bearer", Lifetime: life}, nil
}

// fresh grants tok-1, tok-2, ... of one life.
func fresh(life time.Duration) *idp {
	return &idp{answer: func(n int) (provider.Response, error) { return grants(fmt.Sprintf("tok-%d", n), life) }}
}

func refuses(e provider.Error) (provider.Response, error) { return provider.Response{}, &e }

// world is one process with one source.
type world struct {
	t       *testing.T
	idp     Provider
	manager *Manager
	source  *Source
	backend *faulty
	reg     *prometheus.Registry
	log     *journal
}

// faulty is a backend whose answers a test can change, and that notes what it is
// asked.
type faulty struct {
	backend.Backend
	fill    func(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error)
	deleted error
	lost    bool // confirmations

	mu       sync.Mutex
	wants    []backend.Want
	confirms []confirmation
}

type confirmation struct {
	stamp  backend.Stamp
	server backend.Server
}

func (f *faulty) Fill(ctx context.Context, key string, want backend.Want, fill backend.FillFunc) (backend.Entry, error) {
	f.mu.Lock()
	f.wants = append(f.wants, want)
	f.mu.Unlock()
	if f.fill != nil {
		return f.fill(ctx, key, want, fill)
	}
	return f.Backend.Fill(ctx, key, want, fill)
}

// asked returns what it has been asked since.
func (f *faulty) asked() []backend.Want {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := f.wants
	f.wants = nil
	return out
}

func (f *faulty) Delete(ctx context.Context, key string) (bool, error) {
	if f.deleted != nil {
		return false, f.deleted
	}
	return f.Backend.Delete(ctx, key)
}

func (f *faulty) Confirm(ctx context.Context, key string, stamp backend.Stamp, server backend.Server) error {
	f.mu.Lock()
	f.confirms = append(f.confirms, confirmation{stamp, server})
	f.mu.Unlock()
	if f.lost {
		return errors.New("backend unreachable")
	}
	return f.Backend.Confirm(ctx, key, stamp, server)
}

func credentialOf(secret string) Credential {
	return Credential{
		TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", Scope: "dicom",
		Grant: "client_credentials", AuthStyle: "auto", Root: bytes.Repeat([]byte(secret[:1]), 32),
	}
}

// newWorld starts a process over a memory backend of its own.
func newWorld(t *testing.T, p Provider) *world {
	t.Helper()
	clock := backend.NewClock(nil)
	b := backend.NewMemory(clock)
	t.Cleanup(func() { _ = b.Close(context.Background()) })
	return join(t, p, b, clock)
}

// join starts a process over a backend that others may share.
func join(t *testing.T, p Provider, b backend.Backend, clock *backend.Clock) *world {
	t.Helper()
	w := &world{t: t, idp: p, backend: &faulty{Backend: b}, reg: prometheus.NewPedanticRegistry(), log: new(journal)}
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
	w.source = w.set(SourceConfig{Name: "pacs", Credential: credentialOf("s"), Provider: p})
	return w
}

// journal is a log that can be read while it is written.
type journal struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (j *journal) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(p)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

func (w *world) set(cfg SourceConfig) *Source {
	w.t.Helper()
	s, err := w.manager.Set(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

// token demands one.
func (w *world) token() Token {
	w.t.Helper()
	tok, err := w.source.Token(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	if !tok.Valid() {
		w.t.Fatal("token past its hard end")
	}
	return tok
}

// wants demands a certain one.
func (w *world) wants(token string) Token {
	w.t.Helper()
	tok := w.token()
	if got := tok.Reveal(); got != token {
		w.t.Fatalf("token %s, want %s", got, token)
	}
	return tok
}

// fails demands an *Error.
func (w *world) fails(err error) *Error {
	w.t.Helper()
	e, ok := errors.AsType[*Error](err)
	if !ok {
		w.t.Fatalf("got %v, want an *Error", err)
	}
	return e
}

// site is a server that a test gives its answers, at a network that loses nothing.
type site struct {
	*Source
	t      *testing.T
	url    string
	status func(token string) int          // of its answers; 200 when nil
	header func(status int, h http.Header) // what else they say
	took   time.Duration

	mu   sync.Mutex
	sent []string     // the tokens that came
	open atomic.Int32 // answers that nobody has closed
}

// site adds a server of the same credential.
func (w *world) site(name string) *site {
	w.t.Helper()
	s := &site{t: w.t, url: "https://" + name + ".example/dicom-web"}
	s.Source = w.set(SourceConfig{Name: name, Credential: credentialOf("s"), Provider: w.idp, URL: s.url})
	w.t.Cleanup(func() {
		if n := s.open.Load(); n != 0 {
			w.t.Errorf("%d answers of %s were never closed", n, name)
		}
	})
	return s
}

// takes makes the server refuse all tokens but some.
func (s *site) takes(tokens ...string) {
	s.status = func(token string) int {
		if slices.Contains(tokens, token) {
			return http.StatusOK
		}
		return http.StatusUnauthorized
	}
}

// refuses makes the server refuse some tokens with a status.
func (s *site) refuses(status int, tokens ...string) {
	s.status = func(token string) int {
		if len(tokens) == 0 || slices.Contains(tokens, token) {
			return status
		}
		return http.StatusOK
	}
}

// answer is a body that tells whether it was closed.
type answer struct {
	io.Reader
	closed func()
}

func (a *answer) Close() error { a.closed(); return nil }

// RoundTrip implements http.RoundTripper.
func (s *site) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		_, _ = io.Copy(io.Discard, req.Body)
		req.Body.Close()
	}
	token := strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")
	s.mu.Lock()
	s.sent = append(s.sent, token)
	s.mu.Unlock()
	if !taskgroup.Sleep(req.Context(), s.took) {
		return nil, req.Context().Err()
	}
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Request: req}
	if s.status != nil {
		resp.StatusCode = s.status(token)
	}
	if s.header != nil {
		s.header(resp.StatusCode, resp.Header)
	}
	s.open.Add(1)
	text := "<html>" // which says so only under its type
	resp.Body = &answer{strings.NewReader(text), sync.OnceFunc(func() { s.open.Add(-1) })}
	resp.ContentLength = int64(len(text))
	return resp, nil
}

// tokens returns the tokens that came since.
func (s *site) tokens() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := strings.Join(s.sent, " ")
	s.sent = nil
	return out
}

// result is what a caller gets.
type result struct {
	status int
	Outcome
	err error
}

func (s *site) exchange(req *http.Request) result {
	return s.exchangeBy(req, &roundTrips{base: s, req: req})
}

func (s *site) exchangeBy(req *http.Request, a Attempts) result {
	resp, out, err := s.Exchange(req, a)
	if err != nil {
		return result{0, out, err}
	}
	resp.Body.Close()
	return result{resp.StatusCode, out, nil}
}

func (s *site) request(ctx context.Context, method string, body io.Reader) *http.Request {
	s.t.Helper()
	req, err := http.NewRequestWithContext(ctx, method, s.url, body)
	if err != nil {
		s.t.Fatal(err)
	}
	return req
}

// get makes a request that can be sent again.
func (s *site) get() result { return s.exchange(s.request(s.t.Context(), http.MethodGet, nil)) }

// upload makes one that cannot.
func (s *site) upload() result {
	return s.exchange(s.request(s.t.Context(), http.MethodPost, struct{ io.Reader }{strings.NewReader("study")}))
}

// works demands that both work, with a certain token.
func (s *site) works(token string) {
	s.t.Helper()
	for _, r := range []result{s.get(), s.upload()} {
		if r.err != nil || r.status != http.StatusOK || r.Token.Reveal() != token {
			s.t.Fatalf("status %d, %v, cause %v, with %s, want %s", r.status, r.err, r.Cause, r.Token.Reveal(), token)
		}
	}
	s.tokens()
}

// warm gets a token that is no longer young.
func (s *site) warm(token string) {
	s.t.Helper()
	s.works(token)
	time.Sleep(youngFor)
}

// settle lets what runs behind come to rest.
func settle() { synctest.Wait() }

// metric sums the samples of a counter whose labels have a certain value.
func (w *world) metric(name, label string) (sum float64) {
	w.t.Helper()
	families, err := w.reg.Gather()
	if err != nil {
		w.t.Fatal(err)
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

// marked reports whether the server refuses the token in service.
func (s *Source) marked() bool {
	g := s.near.Load()
	return g != nil && g.answers.refused.Load()
}
