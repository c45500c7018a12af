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
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/app/reply"
	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens"
	idp "orthanc-oauth/tokens/provider"
)

// grantor grants token-1, token-2 and so on, unless a test has it fail.
type grantor struct {
	mu    sync.Mutex
	asked int
	fails error
	same  bool          // it repeats the last token
	delay time.Duration // before each answer

	prefix string // of tokens, "token-" when empty
}

func (p *grantor) Fetch(ctx context.Context) (idp.Response, error) {
	p.mu.Lock()
	delay := p.delay
	p.mu.Unlock()
	if delay > 0 && !taskgroup.Sleep(ctx, delay) {
		return idp.Response{}, ctx.Err()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fails != nil {
		return idp.Response{}, p.fails
	}
	if p.asked == 0 || !p.same {
		p.asked++
	}
	return idp.Response{AccessToken: idp.NewSecret(cmp.Or(p.prefix, "token-") + strconv.Itoa(p.asked)), Scheme: "Bearer", Lifetime: time.Hour}, nil
}

// Probe implements tokens.Provider.
func (p *grantor) Probe(context.Context) error { return nil }

func (p *grantor) granted() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.asked
}

// answerAfter makes the provider slow from now on.
func (p *grantor) answerAfter(delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = delay
}

// fail has the provider refuse from now on.
func (p *grantor) fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fails = err
}

// newSource returns the token source of a server, which holds a token that is not
// just granted: what a server refuses of those may be the fault of its clock.
func newSource(p *grantor, baseURL string) (s *tokens.Source, closeAll func(context.Context) error, err error) {
	clock := backend.NewClock(nil)
	b := backend.NewMemory(clock)
	m, err := tokens.New(tokens.Config{Backend: b, Clock: clock})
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
	m.Age(10 * time.Second)
	return s, func(ctx context.Context) error { return errors.Join(m.Close(ctx), b.Close(ctx)) }, err
}

const testUser, testPassword = "orthanc", "loopback-password-canary"

// rig is a proxy in front of one remote, "pacs", on real sockets unless its test is
// about time.
type rig struct {
	t      *testing.T
	proxy  *Proxy
	front  *httptest.Server
	remote *httptest.Server
	idp    *grantor
	source *tokens.Source
	reg    *prometheus.Registry
	log    *syncBuffer
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

type option func(*Config, *TransportConfig)

func newRig(t *testing.T, remote http.HandlerFunc, opts ...option) *rig {
	t.Helper()
	return newRigOn(t, place{}, remote, opts)
}

// inBubble runs f with a rig in a bubble of virtual time.
func inBubble(t *testing.T, remote http.HandlerFunc, idle time.Duration, f func(t *testing.T, r *rig), opts ...option) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		on := place{host: memnet.New(1).Host("10.0.0.1")}
		f(t, newRigOn(t, on, remote, append(opts, func(c *Config, _ *TransportConfig) { c.IdleTimeout = idle })))
	})
}

// place is where a rig's servers are: on this machine, or on a host in memory.
type place struct {
	host   *memnet.Host
	tokens string // how tokens begin; "token-" when empty
}

func (p place) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	return p.host.Dial(ctx, to)
}

func (p place) serve(t *testing.T, h http.Handler) *httptest.Server {
	t.Helper()
	if p.host == nil {
		return httptest.NewServer(h)
	}
	s := httptest.NewUnstartedServer(h)
	must(t, s.Listener.Close())
	var err error
	s.Listener, err = p.host.Listen(t.Context(), netip.AddrPortFrom(p.host.Addr(), 0))
	must(t, err)
	s.Start()
	s.Client().Transport.(*http.Transport).DialContext = p.dial
	return s
}

func newRigOn(t *testing.T, on place, remote http.HandlerFunc, opts []option) *rig {
	t.Helper()
	ignore := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, ignore) })
	r := &rig{t: t, idp: &grantor{prefix: on.tokens}, reg: prometheus.NewRegistry(), log: &syncBuffer{}}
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
	if on.host != nil {
		tc.dial = on.dial
	}
	transport, err := NewTransport(tc)
	must(t, err)
	r.remote, r.front = on.serve(t, remote), on.serve(t, r.proxy)
	r.front.Client().Transport.(*http.Transport).DisableCompression = true // as libcurl
	base, err := url.Parse(r.remote.URL + "/dicom-web/")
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
		r.remote.Close()
	})
	return r
}

func (r *rig) request(method, path string, body io.Reader) *http.Request {
	r.t.Helper()
	req, err := http.NewRequestWithContext(r.t.Context(), method, r.front.URL+path, body)
	must(r.t, err)
	req.SetBasicAuth(testUser, testPassword)
	return req
}

// do sends a request without following redirects and reads the whole answer.
func (r *rig) do(req *http.Request) (*http.Response, string) {
	r.t.Helper()
	resp, err := r.front.Client().Transport.RoundTrip(req)
	must(r.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(r.t, err)
	return resp, string(body)
}

func (r *rig) get(path string) (*http.Response, string) {
	r.t.Helper()
	return r.do(r.request(http.MethodGet, path, nil))
}

// count returns the value of the counter or gauge dicomweb_oauth_name, or
// orthanc_oauth_name, that has these label values.
func (r *rig) count(name string, labels ...string) float64 {
	r.t.Helper()
	families, err := r.reg.Gather()
	must(r.t, err)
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

// counts waits for a counter: answers arrive before they are counted.
func (r *rig) counts(n float64, name string, labels ...string) {
	r.t.Helper()
	eventually(r.t, func() error {
		if got := r.count(name, labels...); got != n {
			return fmt.Errorf("%s %v is %v, want %v", name, labels, got, n)
		}
		return nil
	})
}

func failureIn(t *testing.T, body string) reply.ErrorBody {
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

func want[T comparable](t testing.TB, what string, got, wanted T) {
	t.Helper()
	if got != wanted {
		t.Errorf("%s: got %v, want %v", what, got, wanted)
	}
}

// eventually waits for a condition of real sockets.
func eventually(t testing.TB, check func() error) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(10 * time.Second)
	for {
		err := check()
		if err == nil {
			return
		}
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("never: %v", err)
		}
	}
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

// gate accepts only one token, and reads drain bytes of a body before it says no.
func gate(token string, drain int64, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer "+token {
			next(w, r)
			return
		}
		io.CopyN(io.Discard, r.Body, drain) // the end may come earlier
		w.WriteHeader(http.StatusUnauthorized)
	}
}

// size answers with the length of the body and its checksum.
func size(w http.ResponseWriter, r *http.Request) {
	sum := newChecksum()
	n, err := io.Copy(sum, r.Body)
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	fmt.Fprintf(w, "%d %x", n, sum.Sum32())
}

// configure has headers sent with every request.
func (r *rig) configure(headers map[string]string) {
	r.t.Helper()
	up := (*r.proxy.upstreams.Load())["pacs"].Upstream
	up.Headers = headers
	must(r.t, r.proxy.SetUpstreams([]Upstream{up}))
}

func (r *rig) remoteURL() *url.URL { return (*r.proxy.upstreams.Load())["pacs"].URL }

// addServer configures one more server, which the same remote serves below /NAME/.
func (r *rig) addServer(name string) {
	r.t.Helper()
	added := (*r.proxy.upstreams.Load())["pacs"].Upstream
	added.Name, added.URL = name, added.URL.JoinPath("..", name)
	all := []Upstream{added}
	for _, up := range *r.proxy.upstreams.Load() {
		all = append(all, up.Upstream)
	}
	must(r.t, r.proxy.SetUpstreams(all))
}

// timedResult is the status of a response, and how long it took.
type timedResult struct {
	status int
	took   time.Duration
}

func (r *rig) timed(req *http.Request) timedResult {
	r.t.Helper()
	begin := time.Now()
	resp, _ := r.do(req)
	return timedResult{resp.StatusCode, time.Since(begin)}
}

// query sends a GET request.
func (r *rig) query(path string) timedResult {
	r.t.Helper()
	return r.timed(r.request(http.MethodGet, path, nil))
}

// upload posts a body without announcing its size, as Orthanc does.
func (r *rig) upload(path string, size int64) timedResult {
	r.t.Helper()
	return r.timed(r.request(http.MethodPost, path, io.NopCloser(newPattern(size))))
}

// expect checks the status, and that the response took no longer than limit.
func (got timedResult) expect(t *testing.T, what string, status int, limit time.Duration) {
	t.Helper()
	if got.status != status || got.took > limit {
		t.Errorf("%s: got %d after %v, want %d within %v", what, got.status, got.took, status, limit)
	}
}

func (r *rig) replayBytesInUse() int64 {
	r.proxy.budget.mu.Lock()
	defer r.proxy.budget.mu.Unlock()
	return r.proxy.budget.used
}
