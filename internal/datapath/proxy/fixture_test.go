package proxy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/internal/testkit/waitfor"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens"
	idp "orthanc-oauth/tokens/provider"
)

// fakeProvider is an identity provider that grants token-1, token-2 and so on, unless a test makes
// it fail.
type fakeProvider struct {
	mu           sync.Mutex
	grants       int
	err          error
	repeatsToken bool          // it keeps returning the last token
	delay        time.Duration // before each response

	prefix string // the prefix of its tokens; "token-" if empty
}

func (p *fakeProvider) Fetch(ctx context.Context) (idp.Response, error) {
	p.mu.Lock()
	delay := p.delay
	p.mu.Unlock()
	if delay > 0 && !taskgroup.Sleep(ctx, delay) {
		return idp.Response{}, ctx.Err()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		return idp.Response{}, p.err
	}
	if p.grants == 0 || !p.repeatsToken {
		p.grants++
	}
	return idp.Response{AccessToken: idp.NewSecret(cmp.Or(p.prefix, "token-") + strconv.Itoa(p.grants)), Scheme: "Bearer", Lifetime: time.Hour}, nil
}

// Probe implements tokens.Provider.
func (p *fakeProvider) Probe(context.Context) error { return nil }

func (p *fakeProvider) grantCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.grants
}

// setDelay makes the provider slow from now on.
func (p *fakeProvider) setDelay(delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = delay
}

// failWith makes the provider refuse all further token requests.
func (p *fakeProvider) failWith(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
}

// agedBackend makes the first token of a key 10 s old.
type agedBackend struct{ backend.Backend }

func (b agedBackend) Watch(changed func(string, backend.Change)) {
	b.Backend.Watch(func(key string, c backend.Change) {
		if c.Entry.Gen == 1 {
			c.Entry.Age += 10 * time.Second
			c.Entry.TTL -= 10 * time.Second
		}
		changed(key, c)
	})
}

// newSource returns a token source that already holds a token. The token is aged by 10 s, because
// the rejection of a brand-new token is first attributed to the archive's clock.
func newSource(p *fakeProvider, baseURL string) (s *tokens.Source, closeAll func(context.Context) error, err error) {
	clock := backend.NewClock(nil)
	b := backend.NewMemory(clock)
	m, err := tokens.New(tokens.Config{Backend: agedBackend{b}, Clock: clock})
	if err != nil {
		return nil, nil, err
	}
	s, err = m.Set(tokens.SourceConfig{
		Name: "pacs", URL: baseURL, Provider: p,
		Credential: tokens.Credential{TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", Root: bytes.Repeat([]byte("r"), 32)},
	})
	if err != nil {
		return nil, nil, err
	}
	_, err = s.Token(context.Background())
	return s, func(ctx context.Context) error { return errors.Join(m.Close(ctx), b.Close(ctx)) }, err
}

const testUser, testPassword = "orthanc", "loopback-password-canary"

// proxyFixture is a proxy in front of one archive named "pacs". It uses real sockets, except in
// tests with virtual time.
type proxyFixture struct {
	t       *testing.T
	proxy   *Proxy
	front   *httptest.Server
	archive *httptest.Server
	idp     *fakeProvider
	source  *tokens.Source
	reg     *prometheus.Registry
	log     *logtest.Buffer
}

type fixtureOption func(*Config, *TransportConfig)

func newFixture(t *testing.T, remote http.HandlerFunc, opts ...fixtureOption) *proxyFixture {
	t.Helper()
	return newFixtureOn(t, fixtureEnv{}, remote, opts)
}

// inVirtualTime runs f in a synctest bubble, with a fixture on a simulated network. Idle is the
// proxy's IdleTimeout.
func inVirtualTime(t *testing.T, remote http.HandlerFunc, idle time.Duration, f func(t *testing.T, r *proxyFixture), opts ...fixtureOption) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		env := fixtureEnv{host: memnet.New(1).Host("10.0.0.1")}
		f(t, newFixtureOn(t, env, remote, append(opts, func(c *Config, _ *TransportConfig) { c.IdleTimeout = idle })))
	})
}

// fixtureEnv says where a fixture's servers run, and which tokens its provider grants.
type fixtureEnv struct {
	host        *memnet.Host // a simulated host; nil for real sockets
	tokenPrefix string       // "token-" if empty
}

func (e fixtureEnv) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	return e.host.Dial(ctx, to)
}

func (e fixtureEnv) serve(t *testing.T, h http.Handler) *httptest.Server {
	t.Helper()
	if e.host == nil {
		return httptest.NewServer(h)
	}
	s := httptest.NewUnstartedServer(h)
	must(t, s.Listener.Close())
	var err error
	s.Listener, err = e.host.Listen(t.Context(), netip.AddrPortFrom(e.host.Addr(), 0))
	must(t, err)
	s.Start()
	s.Client().Transport.(*http.Transport).DialContext = e.dial
	return s
}

func newFixtureOn(t *testing.T, env fixtureEnv, remote http.HandlerFunc, opts []fixtureOption) *proxyFixture {
	t.Helper()
	ignore := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, ignore) })
	r := &proxyFixture{t: t, idp: &fakeProvider{prefix: env.tokenPrefix}, reg: prometheus.NewRegistry(), log: &logtest.Buffer{}}
	metrics, err := NewMetrics(r.reg)
	must(t, err)
	cfg := Config{
		Authorize: httpauth.Credential(testUser, testPassword), Version: "test", Metrics: metrics,
		Log: slog.New(slog.NewTextHandler(r.log, &slog.HandlerOptions{Level: slog.LevelDebug})), ReplayBytes: 8 << 20, ReplayTotalBytes: 64 << 20,
	}
	tc := TransportConfig{}
	for _, o := range opts {
		o(&cfg, &tc)
	}
	r.proxy, err = New(cfg)
	must(t, err)
	if env.host != nil {
		tc.dial = env.dial
	}
	transport, err := NewTransport(tc)
	must(t, err)
	r.archive, r.front = env.serve(t, remote), env.serve(t, r.proxy)
	r.front.Client().Transport.(*http.Transport).DisableCompression = true // like libcurl
	base, err := url.Parse(r.archive.URL + "/dicom-web/")
	must(t, err)
	source, closeSource, err := newSource(r.idp, base.String())
	must(t, err)
	r.source = source
	t.Cleanup(func() { must(t, closeSource(context.WithoutCancel(t.Context()))) })
	must(t, r.proxy.SetUpstreams([]Upstream{{Name: "pacs", URL: base, Source: r.source, Transport: transport}}))
	t.Cleanup(func() {
		must(t, r.proxy.Close(context.WithoutCancel(t.Context())))
		r.front.Client().CloseIdleConnections()
		r.front.Close()
		r.archive.Close()
	})
	return r
}

func (p *proxyFixture) newRequest(method, path string, body io.Reader) *http.Request {
	p.t.Helper()
	req, err := http.NewRequestWithContext(p.t.Context(), method, p.front.URL+path, body)
	must(p.t, err)
	req.SetBasicAuth(testUser, testPassword)
	return req
}

// do sends a request without following redirects, and reads the whole response.
func (p *proxyFixture) do(req *http.Request) (*http.Response, string) {
	p.t.Helper()
	resp, err := p.front.Client().Transport.RoundTrip(req)
	must(p.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(p.t, err)
	return resp, string(body)
}

func (p *proxyFixture) get(path string) (*http.Response, string) {
	p.t.Helper()
	return p.do(p.newRequest(http.MethodGet, path, nil))
}

// metricValue returns the value of the counter or gauge dicomweb_oauth_name, or orthanc_oauth_name,
// that has these label values.
func (p *proxyFixture) metricValue(name string, labels ...string) float64 {
	p.t.Helper()
	families, err := p.reg.Gather()
	must(p.t, err)
	for _, f := range families {
		if f.GetName() != "dicomweb_oauth_"+name && f.GetName() != "orthanc_oauth_"+name {
			continue
		}
		for _, m := range f.GetMetric() {
			var values []string
			for _, l := range m.GetLabel() {
				values = append(values, l.GetValue())
			}
			if !slices.ContainsFunc(labels, func(l string) bool { return !slices.Contains(values, l) }) {
				return m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return 0
}

// waitForMetric waits until a metric has the value n. A response arrives before it is counted.
func (p *proxyFixture) waitForMetric(n float64, name string, labels ...string) {
	p.t.Helper()
	eventually(p.t, func() error {
		if got := p.metricValue(name, labels...); got != n {
			return fmt.Errorf("%s %v is %v, want %v", name, labels, got, n)
		}
		return nil
	})
}

func parseErrorBody(t *testing.T, body string) reply.ErrorBody {
	t.Helper()
	var e struct {
		PluginVersion string          `json:"plugin_version"`
		APIVersion    string          `json:"api_version"`
		Timestamp     time.Time       `json:"timestamp"`
		Data          reply.ErrorBody `json:"data"`
	}
	if err := json.Unmarshal([]byte(body), &e); err != nil {
		t.Fatalf("not an envelope: %v in %q", err, body)
	}
	if e.APIVersion != "2.0" || e.Timestamp.IsZero() || e.Data.Message == "" || len(e.Data.Troubleshooting) == 0 {
		t.Errorf("incomplete envelope: %s", body)
	}
	return e.Data
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantEqual[T comparable](t testing.TB, what string, got, wanted T) {
	t.Helper()
	if got != wanted {
		t.Errorf("%s: got %v, want %v", what, got, wanted)
	}
}

// eventually polls until check returns nil, and fails the test after 10 s.
func eventually(t testing.TB, check func() error) {
	t.Helper()
	waitfor.Success(t, waitfor.HangTimeout, check)
}

func respondWith(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

// acceptOnlyToken passes requests with this token to next. For any other token, it reads up to
// drain bytes of the body and responds with 401.
func acceptOnlyToken(token string, drain int64, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer "+token {
			next(w, r)
			return
		}
		io.CopyN(io.Discard, r.Body, drain) // The body may be shorter.
		w.WriteHeader(http.StatusUnauthorized)
	}
}

// echoSizeAndChecksum responds with the length and the checksum of the request body.
func echoSizeAndChecksum(w http.ResponseWriter, r *http.Request) {
	sum := newChecksum()
	n, err := io.Copy(sum, r.Body)
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	fmt.Fprintf(w, "%d %x", n, sum.Sum32())
}

// setHeaders configures the headers that are added to every request.
func (p *proxyFixture) setHeaders(headers map[string]string) {
	p.t.Helper()
	up := (*p.proxy.upstreams.Load())["pacs"].Upstream
	up.Headers = headers
	must(p.t, p.proxy.SetUpstreams([]Upstream{up}))
}

func (p *proxyFixture) archiveURL() *url.URL { return (*p.proxy.upstreams.Load())["pacs"].URL }

// addServer configures one more server, which the same archive serves below /NAME/.
func (p *proxyFixture) addServer(name string) {
	p.t.Helper()
	added := (*p.proxy.upstreams.Load())["pacs"].Upstream
	added.Name, added.URL = name, added.URL.JoinPath("..", name)
	all := []Upstream{added}
	for _, up := range *p.proxy.upstreams.Load() {
		all = append(all, up.Upstream)
	}
	must(p.t, p.proxy.SetUpstreams(all))
}

// timedResult is the status of a response, and how long it took.
type timedResult struct {
	status int
	took   time.Duration
}

func (p *proxyFixture) doTimed(req *http.Request) timedResult {
	p.t.Helper()
	begin := time.Now()
	resp, _ := p.do(req)
	return timedResult{resp.StatusCode, time.Since(begin)}
}

// query sends a GET request.
func (p *proxyFixture) query(path string) timedResult {
	p.t.Helper()
	return p.doTimed(p.newRequest(http.MethodGet, path, nil))
}

// upload posts a body without announcing its size, as Orthanc does.
func (p *proxyFixture) upload(path string, size int64) timedResult {
	p.t.Helper()
	return p.doTimed(p.newRequest(http.MethodPost, path, io.NopCloser(newPatternReader(size))))
}

// expect checks the status, and that the response took no longer than limit.
func (got timedResult) expect(t *testing.T, what string, status int, limit time.Duration) {
	t.Helper()
	if got.status != status || got.took > limit {
		t.Errorf("%s: got %d after %v, want %d within %v", what, got.status, got.took, status, limit)
	}
}

func (p *proxyFixture) replayBytesInUse() int64 {
	p.proxy.budget.mu.Lock()
	defer p.proxy.budget.mu.Unlock()
	return p.proxy.budget.used
}

// setUpstream points the server "pacs" at another URL, with a new transport.
func (p *proxyFixture) setUpstream(raw string, tc TransportConfig) {
	p.t.Helper()
	u, err := url.Parse(raw)
	must(p.t, err)
	transport, err := NewTransport(tc)
	must(p.t, err)
	must(p.t, p.proxy.SetUpstreams([]Upstream{{Name: "pacs", URL: u, Source: p.source, Transport: transport}}))
}

// wantLastFailure checks the failing side and the beginning of the cause of the most recent
// failure.
func (p *proxyFixture) wantLastFailure(side, cause string) {
	p.t.Helper()
	f := p.proxy.Record("pacs").LastFailure
	if f == nil || f.Side != side || !strings.HasPrefix(f.Cause, cause) {
		p.t.Errorf("%+v, want %q: %s", f, side, cause)
	}
}
