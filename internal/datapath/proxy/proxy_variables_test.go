package proxy

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/netx/dnscache"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/internal/testkit/testenv"
)

// The addresses of a simulated network. Nothing listens on them until a test starts a server.
const (
	archiveAt = "10.0.0.2:8042"
	proxyAt   = "10.0.0.3:3128"
)

// proxiedNetwork is a client whose environment has proxy variables, and the hosts around it.
type proxiedNetwork struct {
	t       *testing.T
	net     *memnet.Net
	hosts   map[netip.Addr]*memnet.Host
	config  TransportConfig
	mu      sync.Mutex
	arrived []string // The address and the body of each request that a server has received.
}

func withProxyVariables(t *testing.T, variables []string, test func(*testing.T, *proxiedNetwork)) {
	t.Helper()
	for _, name := range []string{"http_proxy", "https_proxy", "all_proxy", "no_proxy"} {
		t.Setenv(name, "")
		t.Setenv(strings.ToUpper(name), "")
	}
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	synctest.Test(t, func(t *testing.T) {
		n := &proxiedNetwork{t: t, net: memnet.New(1), hosts: map[netip.Addr]*memnet.Host{}}
		for _, ip := range []string{"10.0.0.2", "10.0.0.3"} {
			n.hosts[netip.MustParseAddr(ip)] = n.net.Host(ip)
		}
		client := n.net.Host("10.0.0.1")
		n.config = TransportConfig{
			SkipVerify: true,
			dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
				ctx, cancel := context.WithTimeout(ctx, dnscache.LookupTimeout) // The real dialer has this limit.
				defer cancel()
				return client.Dial(ctx, netip.MustParseAddrPort(addr))
			},
		}
		test(t, n)
	})
}

func (n *proxiedNetwork) newServer(addr string, handler http.HandlerFunc) *httptest.Server {
	at := netip.MustParseAddrPort(addr)
	listener, err := n.hosts[at.Addr()].Listen(n.t.Context(), at)
	must(n.t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{
		Handler: handler, ReadHeaderTimeout: time.Minute, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}}
	n.t.Cleanup(server.Close)
	return server
}

func (n *proxiedNetwork) recordingHandler(addr string, status int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		n.mu.Lock()
		defer n.mu.Unlock()
		n.arrived = append(n.arrived, addr+" "+string(body))
		w.WriteHeader(status)
	}
}

// serve starts an archive, or a proxy that answers by itself.
func (n *proxiedNetwork) serve(addr string, status int) *httptest.Server {
	server := n.newServer(addr, n.recordingHandler(addr, status))
	server.Start()
	return server
}

// upload sends a body that can be read only once. Each upload has a new transport, as after
// a reload.
func (n *proxiedNetwork) upload(address, body string) (status int, err error) {
	return n.uploadWithin(n.t.Context(), address, body)
}

func (n *proxiedNetwork) uploadWithin(ctx context.Context, address, body string) (status int, err error) {
	transport, err := NewTransport(n.config)
	must(n.t, err)
	defer transport.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address+"/studies", io.MultiReader(strings.NewReader(body)))
	must(n.t, err)
	resp, err := netutil.ExplainingTransport{Transport: transport}.RoundTrip(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

func (n *proxiedNetwork) wantArrived(requests ...string) {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	slices.Sort(requests)
	if got := slices.Sorted(slices.Values(n.arrived)); !slices.Equal(got, requests) {
		n.t.Errorf("the servers received %q, want %q", got, requests)
	}
}

// ambiguousRoute is an environment in which curl and Go send an upload to different addresses.
type ambiguousRoute struct {
	variables    []string
	scheme       string
	byCurl, byGo string // These are the first hops. byCurl is empty if curl cannot read the variable.
	fix          string
}

func ambiguousRoutes() []ambiguousRoute {
	const proxy = "http://svc:canary@" + proxyAt
	routes := []ambiguousRoute{
		{[]string{"all_proxy=" + proxy}, "http", proxyAt, archiveAt, "add 10.0.0.2 to no_proxy"},
		{[]string{"ALL_PROXY=socks5://" + proxyAt}, "https", proxyAt, archiveAt, "add 10.0.0.2 to no_proxy"},
		{[]string{"ALL_PROXY=socks://" + proxyAt}, "https", "", archiveAt, "add 10.0.0.2 to no_proxy"},
		{[]string{"http_proxy=http://svc:canary@10.0.0.3"}, "http", "10.0.0.3:1080", "10.0.0.3:80", "add the proxy's port to http_proxy"},
		{[]string{"https_proxy=10.0.0.3"}, "https", "10.0.0.3:1080", "10.0.0.3:80", "add the proxy's port to https_proxy"},
		{[]string{"http_proxy=" + proxy, "no_proxy=pacs 10.0.0.2"}, "http", archiveAt, proxyAt, "list exactly 10.0.0.2 in no_proxy"},
	}
	if runtime.GOOS == "windows" { // HTTP_PROXY is the same variable as http_proxy there.
		return routes
	}
	return append(routes, ambiguousRoute{[]string{"HTTP_PROXY=" + proxy}, "http", archiveAt, proxyAt, "set http_proxy"})
}

func TestAmbiguousProxy_CurlsRouteIsUsed(t *testing.T) {
	for _, c := range ambiguousRoutes() {
		if c.scheme != "http" { // The proxy of this test opens no tunnels.
			continue
		}
		withProxyVariables(t, c.variables, func(t *testing.T, n *proxiedNetwork) {
			n.serve(c.byCurl, http.StatusOK)
			n.serve(c.byGo, http.StatusOK)
			_, err := n.upload("http://"+archiveAt, "image")
			must(t, err)
			n.wantArrived(c.byCurl + " image")
		})
	}
}

// The first hop of curl's route refuses the connection, or a firewall drops its packets.
func TestAmbiguousProxy_NoOtherRouteIsTriedAndTheErrorNamesTheFix(t *testing.T) {
	for _, c := range ambiguousRoutes() {
		for _, dropsPackets := range []bool{false, true} {
			withProxyVariables(t, c.variables, func(t *testing.T, n *proxiedNetwork) {
				var connections atomic.Int32
				other := n.newServer(c.byGo, n.recordingHandler(c.byGo, http.StatusOK))
				other.Config.ConnState = func(net.Conn, http.ConnState) { connections.Add(1) }
				other.Start()
				if host, _, ok := strings.Cut(c.byCurl, ":"); ok && dropsPackets {
					n.net.Cut("10.0.0.1", host)
				}
				_, err := n.upload(c.scheme+"://"+archiveAt, "image")
				synctest.Wait()
				if err == nil || connections.Load() > 0 {
					t.Fatalf("%q: the upload has used %s: %v", c.variables, c.byGo, err)
				}
				help := sendProblem(t.Context(), sendProblem(t.Context(), err)).Remedy().Advice // The data path classifies twice.
				if strings.Count(help, c.fix) != 1 || strings.Contains(help, "canary") {
					t.Errorf("%q: want %q once, and no password: %s", c.variables, c.fix, help)
				}
			})
		}
	}
}

func TestAmbiguousProxy_ATimeLimitThatEndsTheConnectionAttemptNamesTheFix(t *testing.T) {
	for _, cause := range []error{errArchiveStalled, errServerTimeout, errProbeTimeout} {
		withProxyVariables(t, []string{"http_proxy=" + proxyAt, "no_proxy=pacs 10.0.0.2"}, func(t *testing.T, n *proxiedNetwork) {
			n.net.Cut("10.0.0.1", "10.0.0.2")
			ctx, cancel := context.WithTimeoutCause(t.Context(), 10*time.Second, cause)
			defer cancel()
			_, err := n.uploadWithin(ctx, "http://"+archiveAt, "image")
			if help := sendProblem(ctx, err).Remedy().Advice; !strings.Contains(help, "no_proxy is ambiguous") {
				t.Errorf("%v: %s", cause, help)
			}
			time.Sleep(dnscache.LookupTimeout) // The transport may still be dialing.
		})
	}
}

func TestAmbiguousProxy_IsNotBlamedForAnArchiveThatHangsUp(t *testing.T) {
	testenv.SkipOnWindows(t, "HTTP_PROXY is the same variable as http_proxy on Windows, so it is not ambiguous")
	withProxyVariables(t, []string{"HTTP_PROXY=" + proxyAt}, func(t *testing.T, n *proxiedNetwork) {
		n.newServer(archiveAt, func(w http.ResponseWriter, _ *http.Request) {
			if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
				conn.Close()
			}
		}).Start()
		_, err := n.upload("http://"+archiveAt, "image")
		if _, isBlamed := errors.AsType[*netutil.AmbiguousProxyError](err); err == nil || isBlamed {
			t.Errorf("want an error that does not name the variable: %#v", err)
		}
	})
}

func TestHttpProxy_IsNotBypassedThroughTheVariables(t *testing.T) {
	withProxyVariables(t, []string{"HTTP_PROXY=" + proxyAt, "ALL_PROXY=10.0.0.3:9"}, func(t *testing.T, n *proxiedNetwork) {
		n.config.Proxy = "10.0.0.3:9"
		n.serve(archiveAt, http.StatusOK)
		n.serve(proxyAt, http.StatusOK)
		_, err := n.upload("http://"+archiveAt, "image")
		wantEqual(t, "the upload fails", err != nil, true)
		n.wantArrived()
	})
}
