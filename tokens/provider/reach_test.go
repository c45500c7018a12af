package provider

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/testenv"
)

// failures are all that can happen to a token request, and what each says.
var failures = []struct {
	name  string
	place func(t *testing.T) place

	reach  Reach
	code   Code
	status int
	again  bool // within one acquisition
	sent   int  // token requests that arrive
}{
	// Before the request is written.
	{name: "nobody listens", place: func(t *testing.T) place { return place{url: overTLS(closedPort(t))} }, reach: Unreachable, code: CodeConnection},
	{name: "nobody listens, http", place: func(t *testing.T) place { return place{url: "http://" + closedPort(t)} }, reach: Unreachable, code: CodeConnection},
	{name: "no such name", place: func(t *testing.T) place {
		return place{url: "https://idp.example/token", transport: resolving(nameServer(t, true))}
	}, reach: Unreachable, code: CodeConnection},
	{name: "the name server is silent", place: soon(func(t *testing.T) place {
		return place{url: "https://idp.example/token", transport: resolving(nameServer(t, false))}
	}), reach: Unreachable, code: CodeTimeout},
	{name: "reset in the handshake", place: func(t *testing.T) place { return place{url: overTLS(listener(t, resets))} }, reach: Unreachable, code: CodeConnection},
	{name: "end in the handshake", place: func(t *testing.T) place { return place{url: overTLS(listener(t, ends))} }, reach: Unreachable, code: CodeConnection},
	{name: "swallowed after TCP", place: soon(func(t *testing.T) place { return place{url: overTLS(listener(t, swallows))} }), reach: Unreachable, code: CodeTimeout},
	{name: "plain text answers TLS", place: func(t *testing.T) place {
		return place{url: overTLS(listener(t, func(c net.Conn) { answers("400 Bad Request")(c, "") }))}
	}, reach: Unreachable, code: CodeTLS},
	{name: "unknown authority", place: func(t *testing.T) place {
		p := tlsEndpoint(t, says(200, jsonType, grantBody), func(*tls.Config) {})
		p.transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		return p
	}, reach: Unreachable, code: CodeTLS},
	{name: "another host's certificate", place: func(t *testing.T) place {
		p := tlsEndpoint(t, says(200, jsonType, grantBody), func(*tls.Config) {})
		p.transport.TLSClientConfig.ServerName = "elsewhere.example"
		return p
	}, reach: Unreachable, code: CodeTLS},
	{name: "our certificate is required, TLS 1.2", place: clientCertificate(tls.VersionTLS12), reach: Unreachable, code: CodeTLS},
	{name: "our certificate is required, TLS 1.3", place: clientCertificate(tls.VersionTLS13), reach: Unreachable, code: CodeTLS},
	{name: "no common version", place: func(t *testing.T) place {
		p := tlsEndpoint(t, says(200, jsonType, grantBody), func(c *tls.Config) { c.MinVersion = tls.VersionTLS13 })
		p.transport.TLSClientConfig.MaxVersion = tls.VersionTLS12
		return p
	}, reach: Unreachable, code: CodeTLS},
	{name: "the proxy is away", place: func(t *testing.T) place {
		addr := closedPort(t)
		return viaProxy(func(*http.Request) (*url.URL, error) { return &url.URL{Scheme: "http", Host: addr}, nil }, secure(says(200, jsonType, grantBody))(t))
	}, reach: Unreachable, code: CodeConnection},
	{name: "CONNECT 407", place: refusedByProxy("407 Proxy Authentication Required"), reach: Unreachable, code: CodeConnection},
	{name: "CONNECT 502", place: refusedByProxy("502 Bad Gateway"), reach: Unreachable, code: CodeConnection},
	{name: "CONNECT 403", place: refusedByProxy("403 Forbidden"), reach: Unreachable, code: CodeConnection},
	{name: "CONNECT 429", place: refusedByProxy("429 Too Many Requests"), reach: Unreachable, code: CodeConnection},
	{name: "CONNECT 302", place: refusedByProxy("302 Found"), reach: Unreachable, code: CodeConnection},
	{name: "CONNECT without a reason", place: refusedByProxy("503"), reach: Unreachable, code: CodeConnection},
	{name: "CONNECT reset", place: func(t *testing.T) place {
		return viaProxy(connectProxy(t, func(c net.Conn, _ string) { c.(*net.TCPConn).SetLinger(0); c.Close() }), secure(says(200, jsonType, grantBody))(t))
	}, reach: Unreachable, code: CodeConnection},
	{name: "CONNECT swallowed", place: soon(func(t *testing.T) place {
		return viaProxy(connectProxy(t, func(c net.Conn, _ string) { swallows(c) }), secure(says(200, jsonType, grantBody))(t))
	}), reach: Unreachable, code: CodeTimeout},
	{name: "reset in the handshake behind the proxy", place: func(t *testing.T) place {
		return viaProxy(connectProxy(t, tunnels), place{url: overTLS(listener(t, resets)), transport: &http.Transport{}})
	}, reach: Unreachable, code: CodeConnection},

	// Written, and then no word of the provider's.
	{name: "reset", place: secure(hijacked(func(c net.Conn) { c.(*tls.Conn).NetConn().(*net.TCPConn).SetLinger(0); c.(*tls.Conn).NetConn().Close() })), reach: Unanswered, code: CodeConnection, sent: 1},
	{name: "end", place: secure(hijacked(func(net.Conn) {})), reach: Unanswered, code: CodeConnection, sent: 1},
	{name: "no HTTP", place: secure(hijacked(func(c net.Conn) { c.Write([]byte("what\r\n\r\n")) })), reach: Unanswered, code: CodeConnection, sent: 1},
	{name: "silence until our deadline", place: soon(secure(silent)), reach: Unanswered, code: CodeTimeout, sent: 1},
	{name: "dripping grant", place: soon(secure(drips(200))), reach: Unanswered, code: CodeTimeout, status: 200, sent: 1},
	{name: "grant cut off", place: secure(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "500")
		w.Write([]byte(`{"access_token":"tok"`))
	}), reach: Unanswered, code: CodeConnection, status: 200, sent: 1},
	{name: "dripping 503", place: soon(secure(drips(503))), reach: Unanswered, code: CodeUnavailable, status: 503, sent: 1},
	{name: "HTML 200", place: secure(says(200, htmlType, page)), reach: Unanswered, code: CodeResponse, status: 200, sent: 1},
	{name: "HTML 403", place: secure(says(403, htmlType, page)), reach: Unanswered, code: CodeScope, status: 403, sent: 1},
	{name: "HTML 401", place: secure(says(401, htmlType, page)), reach: Unanswered, code: CodeCredentials, status: 401, sent: 1},
	{name: "HTML 502", place: secure(says(502, htmlType, page)), reach: Unanswered, code: CodeUnavailable, status: 502, sent: 1},
	{name: "HTML in JSON's name", place: secure(says(403, jsonType, page)), reach: Unanswered, code: CodeScope, status: 403, sent: 1},
	{name: "empty 200", place: secure(says(200, jsonType, "")), reach: Unanswered, code: CodeResponse, status: 200, sent: 1},
	{name: "no content", place: secure(says(204, jsonType, "")), reach: Unanswered, code: CodeResponse, status: 204, sent: 1},
	{name: "redirect", place: secure(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "https://portal.example/")
		w.WriteHeader(302)
	}), reach: Unanswered, code: CodeResponse, status: 302, sent: 1},
	{name: "empty 403", place: secure(says(403, jsonType, "")), reach: Unanswered, code: CodeCredentials, status: 403, sent: 1},
	{name: "empty 500", place: secure(says(500, jsonType, "")), reach: Unanswered, code: CodeUnavailable, status: 500, sent: 1},
	{name: "empty 503", place: secure(says(503, "text/plain", "")), reach: Unanswered, code: CodeUnavailable, status: 503, sent: 1},
	{name: "503 in words of its own", place: secure(says(503, "text/plain", "upstream connect error")), reach: Unanswered, code: CodeUnavailable, status: 503, sent: 1},
	{name: "JSON of a gateway", place: secure(says(500, jsonType, `{"timestamp":"2026-01-01T00:00:00Z","status":500,"error":"Internal Server Error","path":"/token"}`)), reach: Unanswered, code: CodeUnavailable, status: 500, sent: 1},
	{name: "JSON of an API gateway", place: secure(says(403, jsonType, `{"message":"Forbidden"}`)), reach: Unanswered, code: CodeScope, status: 403, sent: 1},
	{name: "JSON of nobody", place: secure(says(404, jsonType, `{"error":"blocked"}`)), reach: Unanswered, code: CodeAcquisition, status: 404, sent: 1},
	{name: "JSON without a token", place: secure(says(200, jsonType, `{"ok":true}`)), reach: Unanswered, code: CodeResponse, status: 200, sent: 1},
	{name: "the challenge of a portal", place: secure(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", `Basic realm="guest network"`)
		w.WriteHeader(401)
	}), reach: Unanswered, code: CodeCredentials, status: 401, sent: 1},

	// In words of the provider's.
	{name: "JSON error 400", place: secure(says(400, jsonType, `{"error":"invalid_scope"}`)), reach: Answered, code: CodeScope, status: 400, sent: 1},
	{name: "JSON error 401", place: secure(says(401, jsonType, `{"error":"invalid_client"}`)), reach: Answered, code: CodeCredentials, status: 401, sent: 1},
	{name: "JSON error 200", place: secure(says(200, jsonType, `{"error":"invalid_client"}`)), reach: Answered, code: CodeCredentials, status: 200, sent: 1},
	{name: "JSON error in HTML's name", place: secure(says(401, htmlType, `{"error":"invalid_client"}`)), reach: Answered, code: CodeCredentials, status: 401, sent: 1},
	{name: "an error of the provider's own", place: secure(says(400, jsonType, `{"error":"mfa_required","error_description":"no"}`)), reach: Answered, code: CodeAcquisition, status: 400, sent: 1},
	{name: "an error of Okta's own", place: secure(says(401, jsonType, `{"errorCode":"invalid_client","errorSummary":"Invalid value for 'client_id' parameter.","errorId":"oae1"}`)), reach: Answered, code: CodeCredentials, status: 401, sent: 1},
	{name: "a form", place: secure(says(400, "application/x-www-form-urlencoded", `error=invalid_client&error_description=no+such+client`)), reach: Answered, code: CodeCredentials, status: 400, sent: 1},
	{name: "an error in the challenge", place: secure(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", `Bearer realm="x", error="invalid_client", error_description="no, \"not\" him"`)
		w.WriteHeader(401)
	}), reach: Answered, code: CodeCredentials, status: 401, sent: 1},
	{name: "429", place: secure(says(429, jsonType, "")), reach: Answered, code: CodeUnavailable, status: 429, sent: 1},
	{name: "429 with Retry-After", place: secure(retryAfterHeader("60", says(429, htmlType, page))), reach: Answered, code: CodeUnavailable, status: 429, sent: 1},
	{name: "503 with Retry-After", place: secure(retryAfterHeader("60", says(503, htmlType, page))), reach: Unanswered, code: CodeUnavailable, status: 503, sent: 1},
	{name: "JSON 503", place: secure(says(503, jsonType, `{"error":"temporarily_unavailable"}`)), reach: Answered, code: CodeUnavailable, status: 503, again: true, sent: 1},
	{name: "JSON 500", place: secure(says(500, jsonType, `{"error":"server_error"}`)), reach: Answered, code: CodeUnavailable, status: 500, again: true, sent: 1},
	{name: "a token that cannot be used", place: secure(says(200, jsonType, `{"access_token":"t","token_type":"mac"}`)), reach: Answered, code: CodeResponse, status: 200, sent: 1},
	{name: "a token that cannot be sent", place: secure(says(200, jsonType, `{"access_token":"a b"}`)), reach: Answered, code: CodeValidation, status: 200, sent: 1},
}

func resolving(r *net.Resolver) *http.Transport {
	return &http.Transport{DialContext: (&net.Dialer{Resolver: r}).DialContext}
}

// soon shortens the time for the answer.
func soon(at func(*testing.T) place) func(*testing.T) place {
	return func(t *testing.T) place {
		p := at(t)
		p.timeout = 500 * time.Millisecond
		if p.requests != nil {
			p.timeout = 3 * time.Second // The handshake and the request have to fit in, on a busy machine too.
		}
		return p
	}
}

func clientCertificate(version uint16) func(*testing.T) place {
	return func(t *testing.T) place {
		return tlsEndpoint(t, says(200, jsonType, grantBody), func(c *tls.Config) {
			c.ClientAuth, c.MinVersion, c.MaxVersion = tls.RequireAnyClientCert, version, version
		})
	}
}

func refusedByProxy(status string) func(*testing.T) place {
	return func(t *testing.T) place {
		return viaProxy(connectProxy(t, answers(status)), secure(says(200, jsonType, grantBody))(t))
	}
}

func TestFetch_SaysHowFarAFailureCame(t *testing.T) {
	t.Parallel()
	for _, f := range failures {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			p := f.place(t)
			begin := time.Now()
			e := fetchError(t, p.client(t, AuthBasic))
			took := time.Since(begin)
			if e.Reach != f.reach || e.Code != f.code || e.Status != f.status || e.Retryable != f.again {
				t.Errorf("%v: %v, status %d, again %v; want %v %s, status %d, again %v",
					e, e.Reach, e.Status, e.Retryable, f.reach, f.code, f.status, f.again)
			}
			if e.Way() != (f.reach == Unreachable) {
				t.Errorf("way: %v", e.Way())
			}
			if p.requests != nil && p.requests() != f.sent {
				t.Errorf("%d requests arrived, want %d", p.requests(), f.sent)
			}
			if most := p.timeout + testenv.Slack; took > most {
				t.Errorf("took %v, want at most %v", took, most)
			}
			for _, secret := range []string{"canary", "svc", "page-"} {
				if strings.Contains(e.Error(), secret) {
					t.Errorf("tells %q: %v", secret, e)
				}
			}
		})
	}
}

// What is repeated within one acquisition was refused in words of the provider's.
// Whatever else was written may have been granted.
func TestResilient_RepeatsOnlyWhatTheProviderSaysItHasNotDone(t *testing.T) {
	t.Parallel()
	for _, f := range failures {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			p := f.place(t)
			r, err := NewResilient(p.client(t, AuthBasic), ResilienceConfig{})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := r.Fetch(flight(t)); err == nil {
				t.Fatal("no error")
			}
			want := f.sent
			if f.again {
				want = 1 + maxRetries
			}
			if p.requests != nil && p.requests() != want {
				t.Errorf("%d requests arrived, want %d", p.requests(), want)
			}
		})
	}
}

// silentProvider takes requests and never answers.
type silentProvider struct{ arrived int }

func (s *silentProvider) RoundTrip(r *http.Request) (*http.Response, error) {
	s.arrived++
	httptrace.ContextClientTrace(r.Context()).WroteRequest(httptrace.WroteRequestInfo{})
	<-r.Context().Done()
	return nil, r.Context().Err()
}

// Those who wait for a flight wait no longer than it lasts, and are to be told.
func TestFetch_EndsBeforeTheFlightDoes(t *testing.T) {
	for _, late := range []time.Duration{0, time.Second, 5 * time.Second, 9 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			ctx := flight(t)
			begin := time.Now()
			time.Sleep(late)
			r, err := NewResilient(client(t, Config{TokenEndpoint: "https://idp.example", Transport: new(silentProvider)}), ResilienceConfig{})
			if err != nil {
				t.Fatal(err)
			}
			_, err = r.Fetch(ctx)
			e, ok := errors.AsType[*Error](err)
			if !ok || e.Reach != Unanswered || e.Code != CodeTimeout {
				t.Errorf("after %v: %v", late, err)
			}
			left := 10*time.Second - time.Since(begin)
			if share := (10*time.Second - late) / tellingShare; left < share {
				t.Errorf("after %v: %v are left to tell it, want %v", late, left, share)
			}
		})
	}
}

// A provider of nine seconds serves (testing.md, 23).
func TestFetch_WaitsForASlowProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := roundTripper(func(r *http.Request) (*http.Response, error) {
			select {
			case <-time.After(9 * time.Second):
			case <-r.Context().Done():
				return nil, r.Context().Err()
			}
			return &http.Response{StatusCode: 200, Body: io.NopCloser(strings.NewReader(grantBody))}, nil
		})
		r, err := NewResilient(client(t, Config{TokenEndpoint: "https://idp.example", Transport: slow}), ResilienceConfig{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.Fetch(flight(t)); err != nil {
			t.Error(err)
		}
	})
}

func TestFetch_SaysWhenTheGrantWasAskedFor(t *testing.T) {
	var arrived []time.Time
	p := tlsEndpoint(t, func(w http.ResponseWriter, r *http.Request) {
		arrived = append(arrived, time.Now())
		if len(arrived) == 1 {
			says(401, jsonType, `{"error":"invalid_client"}`)(w, r)
			return
		}
		says(200, jsonType, grantBody)(w, r)
	}, func(*tls.Config) {})
	resp, err := p.client(t, AuthAuto).Fetch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(arrived) != 2 || !resp.Sent.After(arrived[0]) || resp.Sent.After(arrived[1]) {
		t.Errorf("sent at %v, requests arrived at %v", resp.Sent, arrived)
	}
}

func TestFetch_EachRequestHasItsOwnHandshake(t *testing.T) {
	var handshakes atomic.Int32
	p := tlsEndpoint(t, says(200, jsonType, grantBody), func(c *tls.Config) {
		c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { handshakes.Add(1); return nil, nil }
	})
	c := p.client(t, AuthBasic)
	for n := range 3 {
		if _, err := c.Fetch(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := int(handshakes.Load()); got != n+1 {
			t.Errorf("%d handshakes after %d requests", got, n+1)
		}
	}
}

// What a probe has opened is for the request that it was made for, unless the provider has
// closed it since.
func TestFetch_TakesTheConnectionOfTheProbeBefore(t *testing.T) {
	var conns sync.Map
	p := secure(says(200, jsonType, grantBody))(t)
	p.transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		conns.Store(conn, true)
		return conn, err
	}
	dialed := func() (n int) { conns.Range(func(any, any) bool { n++; return true }); return n }
	c := p.client(t, AuthBasic)
	for n, between := range []func(){
		func() {},
		func() {
			conns.Range(func(conn, _ any) bool { conn.(net.Conn).Close(); return true })
			for c.at.line.spare.Load().Err() == nil {
				time.Sleep(time.Millisecond)
			}
		},
	} {
		conns.Clear()
		if err := c.Probe(t.Context()); err != nil {
			t.Fatal(err)
		}
		between()
		if _, err := c.Fetch(t.Context()); err != nil {
			t.Error(err)
		}
		if dialed() != n+1 {
			t.Errorf("%d connections, want %d", dialed(), n+1)
		}
	}
}

func TestFetch_ThroughAProxy(t *testing.T) {
	p := secure(says(200, jsonType, grantBody))(t)
	p.transport.TLSClientConfig.ServerName = "example.com"
	p = viaProxy(connectProxy(t, tunnels), p)
	if _, err := p.client(t, AuthBasic).Fetch(t.Context()); err != nil || p.requests() != 1 {
		t.Errorf("%d requests, %v", p.requests(), err)
	}
}

// Which proxy is used is decided by the whole address, its port included.
func TestFetch_AsksForTheProxyOfTheEndpoint(t *testing.T) {
	for _, endpoint := range []string{"https://idp.example:8443/token", "https://[::1]:1/token", "http://[::1]:1/token", "http://127.0.0.1:1/token", "https://idp.example/token"} {
		var asked []string
		transport := &http.Transport{Proxy: func(r *http.Request) (*url.URL, error) {
			asked = append(asked, r.URL.Scheme+"://"+r.URL.Host)
			return nil, errors.New("no way")
		}}
		fetchError(t, client(t, Config{TokenEndpoint: endpoint, Transport: transport}))
		for _, a := range asked {
			if !strings.HasPrefix(endpoint, a+"/") {
				t.Errorf("%s: asked for the proxy of %s", endpoint, a)
			}
		}
		if len(asked) == 0 {
			t.Errorf("%s: not asked for a proxy", endpoint)
		}
	}
}

func TestAddress(t *testing.T) {
	for endpoint, want := range map[string]string{
		"https://idp.example/t":      "idp.example:443",
		"http://localhost/t":         "localhost:80",
		"https://idp.example:8443":   "idp.example:8443",
		"https://[2001:db8::1]/t":    "[2001:db8::1]:443",
		"https://münchen.example/t":  "xn--mnchen-3ya.example:443",
		"https://keycloak_1:8443/t":  "keycloak_1:8443",
		"https://IDP.Example/t":      "idp.example:443",
		"https://192.0.2.1:123/path": "192.0.2.1:123",
	} {
		u, err := url.Parse(endpoint)
		if err != nil {
			t.Fatal(err)
		}
		if got := address(u); got != want {
			t.Errorf("%s: %s, want %s", endpoint, got, want)
		}
	}
}

func TestFetch_CancelledWhileConnecting(t *testing.T) {
	arrived := make(chan struct{}, 1)
	addr := listener(t, func(c net.Conn) { arrived <- struct{}{}; swallows(c) })
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-arrived; cancel() }()
	begin := time.Now()
	_, err := place{url: overTLS(addr)}.client(t, AuthBasic).Fetch(ctx)
	if !errors.Is(err, context.Canceled) || time.Since(begin) > testenv.Slack {
		t.Errorf("after %v: %v", time.Since(begin), err)
	}
}

// What net/http says of a connection that ended is "EOF".
func TestFetch_SaysWhereItFailedAndWhatHelps(t *testing.T) {
	want := map[string]struct{ text, hint string }{
		"nobody listens":                       {"connection refused", "firewalls, and HttpProxy"},
		"no such name":                         {"no such host", "DNS"},
		"reset in the handshake":               {"TLS handshake: ", "firewall that inspects TLS"},
		"end in the handshake":                 {"TLS handshake: EOF", "firewall that inspects TLS"},
		"plain text answers TLS":               {"does not look like a TLS handshake", "port of TokenEndpoint"},
		"unknown authority":                    {"unknown authority", "set TokenVerifySSL"},
		"another host's certificate":           {"certificate", "another name"},
		"our certificate is required, TLS 1.2": {"tls", "client certificate"},
		"our certificate is required, TLS 1.3": {"certificate required", "client certificate"},
		"no common version":                    {"protocol version", "no TLS version or cipher"},
		"the proxy is away":                    {"proxyconnect", "HttpProxy"},
		"CONNECT 407":                          {"the proxy answered CONNECT with status 407", "user and password in HttpProxy"},
		"CONNECT 502":                          {"status 502", "allow it there"},
		"CONNECT reset":                        {"reset", "HttpProxy"},
		"reset":                                {"reset", "no answer came"},
		"silence until our deadline":           {"deadline", "no answer came"},
		"no HTTP":                              {"not HTTP", ""},
		"HTML 200":                             {"", "HTML page"},
		"redirect":                             {"redirect not followed; it leads to https://portal.example/", "redirects"},
	}
	for _, f := range failures {
		w, ok := want[f.name]
		if !ok {
			continue
		}
		delete(want, f.name)
		t.Run(f.name, func(t *testing.T) {
			e := fetchError(t, f.place(t).client(t, AuthBasic))
			if !strings.Contains(e.Error(), w.text) || !strings.Contains(e.Hint, w.hint) {
				t.Errorf("%v, hint %q; want %q and %q", e, e.Hint, w.text, w.hint)
			}
		})
	}
	if len(want) > 0 {
		t.Errorf("no such failures: %v", want)
	}
}

// A connection ends with its answer, also where the provider would keep it.
func TestFetch_KeepsNoConnection(t *testing.T) {
	ended := make(chan error, 1)
	addr := listener(t, func(c net.Conn) {
		r, err := http.ReadRequest(bufio.NewReader(c))
		if err != nil {
			ended <- err
			return
		}
		io.Copy(io.Discard, r.Body)
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(grantBody), grantBody)
		_, err = c.Read(make([]byte, 1))
		ended <- err
	})
	if _, err := (place{url: "http://" + addr}).client(t, AuthBasic).Fetch(t.Context()); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		if !errors.Is(err, io.EOF) {
			t.Error(err)
		}
	case <-time.After(testenv.Slack):
		t.Error("the connection is kept")
	}
}

// A flight that ends while the node is still connecting has met no provider.
func TestFetch_FlightEndsWhileConnecting(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	_, err := place{url: overTLS(listener(t, swallows))}.client(t, AuthBasic).Fetch(ctx)
	if e, ok := errors.AsType[*Error](err); !ok || e.Reach != Unreachable || e.Code != CodeTimeout {
		t.Errorf("got %v", err)
	}
}

// A RoundTripper of somebody else's is judged by what it tells httptrace, and by
// its error where it tells nothing.
func TestFetch_ThroughAnotherRoundTripper(t *testing.T) {
	reset := &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	for _, c := range []struct {
		name  string
		tells func(*httptrace.ClientTrace)
		err   error
		want  Reach
	}{
		{"tells nothing, no connection", func(*httptrace.ClientTrace) {}, refused, Unreachable},
		{"tells nothing, no certificate", func(*httptrace.ClientTrace) {}, x509.UnknownAuthorityError{}, Unreachable},
		{"tells nothing, reset", func(*httptrace.ClientTrace) {}, reset, Unanswered},
		{"connecting, reset", func(tr *httptrace.ClientTrace) { tr.GetConn("") }, reset, Unreachable},
		{"connecting, time is over", func(tr *httptrace.ClientTrace) { tr.GetConn("") }, context.DeadlineExceeded, Unreachable},
		{"half written", func(tr *httptrace.ClientTrace) {
			tr.GetConn("")
			tr.WroteRequest(httptrace.WroteRequestInfo{Err: reset})
		}, reset, Unreachable},
		{"written", func(tr *httptrace.ClientTrace) { tr.GetConn(""); tr.WroteRequest(httptrace.WroteRequestInfo{}) }, reset, Unanswered},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := fetchError(t, client(t, Config{TokenEndpoint: "https://idp.example", Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
				c.tells(httptrace.ContextClientTrace(r.Context()))
				return nil, c.err
			})}))
			if e.Reach != c.want || e.Retryable {
				t.Errorf("%v: %v, again %v", e, e.Reach, e.Retryable)
			}
		})
	}
}

func TestProbe_SaysWhetherTheWayIsThere(t *testing.T) {
	t.Parallel()
	for _, f := range failures {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			p := f.place(t)
			ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(p.timeout, time.Minute))
			defer cancel()
			err := p.client(t, AuthBasic).Probe(ctx)
			// A server that wants to see a certificate says so after the handshake of TLS 1.3.
			broken := f.reach == Unreachable && !strings.HasSuffix(f.name, "TLS 1.3")
			e, ok := errors.AsType[*Error](err)
			if broken != ok || ok && (e.Reach != Unreachable || e.Code != f.code) {
				t.Errorf("%v; a request says %v", err, f.reach)
			}
			if p.requests != nil && p.requests() != 0 {
				t.Errorf("%d requests arrived", p.requests())
			}
		})
	}
}

type probing struct{ err error }

func (probing) RoundTrip(*http.Request) (*http.Response, error) { return nil, errors.New("asked") }
func (p probing) Probe(context.Context) error                   { return p.err }

func TestProbe_AsksTheRoundTripper(t *testing.T) {
	for _, want := range []error{nil, syscall.ECONNREFUSED} {
		r, err := NewResilient(client(t, Config{TokenEndpoint: "https://idp.example", Transport: probing{want}}), ResilienceConfig{})
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Probe(t.Context()); !errors.Is(err, want) || (err == nil) != (want == nil) {
			t.Errorf("%v, want %v", err, want)
		}
	}
	if err := client(t, Config{TokenEndpoint: "https://idp.example", Transport: new(silentProvider)}).Probe(t.Context()); err != nil {
		t.Errorf("a RoundTripper that cannot tell: %v", err)
	}
}

// ending is a body that ends well, but only when its reader has given up.
type ending struct{ ctx context.Context }

func (e ending) Read([]byte) (int, error) { <-e.ctx.Done(); return 0, io.EOF }
func (ending) Close() error               { return nil }

// A server may end its answer because we hang up.
func TestFetch_AnAnswerThatEndsWithOurPatienceIsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := fetchError(t, client(t, Config{TokenEndpoint: "https://idp.example", Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: 200, Body: ending{r.Context()}}, nil
		})}))
		if e.Code != CodeTimeout || e.Reach != Unanswered {
			t.Errorf("got %v, %v", e, e.Reach)
		}
	})
}

// TestFetch_WhomARefusalBinds: what anybody on the way can write binds one node, and for a
// minute at the most.
func TestFetch_WhomARefusalBinds(t *testing.T) {
	const anHour = "3600"
	for _, c := range []struct {
		name     string
		answer   http.HandlerFunc
		reach    Reach
		pause    time.Duration
		down     bool // an operator may go past it
		ofClient bool // another instance may know better
	}{
		{"503 of a load balancer", retryAfterHeader(anHour, says(503, htmlType, page)), Unanswered, time.Minute, false, false},
		{"502 of a load balancer", retryAfterHeader(anHour, says(502, htmlType, page)), Unanswered, time.Minute, false, false},
		{"503 of a load balancer, some seconds", retryAfterHeader("5", says(503, htmlType, page)), Unanswered, 5 * time.Second, false, false},
		{"503 in words", retryAfterHeader(anHour, says(503, jsonType, `{"error":"temporarily_unavailable"}`)), Answered, MaxRetryAfter, true, false},
		{"429 of whoever", retryAfterHeader(anHour, says(429, htmlType, page)), Answered, MaxRetryAfter, false, false},
		{"429 in words", says(429, jsonType, `{"error":"temporarily_unavailable"}`), Answered, 0, false, false},
		{"client not known", says(401, jsonType, `{"error":"invalid_client"}`), Answered, pauseCredentials, false, true},
		{"client not known, and to be asked later", retryAfterHeader("60", says(401, jsonType, `{"error":"invalid_client"}`)), Answered, time.Minute, false, false},
		{"scope not allowed", says(400, jsonType, `{"error":"invalid_scope"}`), Answered, pauseCredentials, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			srv := httptest.NewServer(c.answer)
			defer srv.Close()
			at, err := NewEndpoint(EndpointConfig{URL: srv.URL})
			if err != nil {
				t.Fatal(err)
			}
			_, err = at.Fetch(t.Context(), Request{})
			e, ok := errors.AsType[*Error](err)
			if !ok || e.Reach != c.reach || e.RetryAfter != c.pause || e.Down() != c.down || e.OfClient() != c.ofClient {
				t.Errorf("%v: %v for %v, down %v, of the client %v; want %+v", err, e.Reach, e.RetryAfter, e.Down(), e.OfClient(), c)
			}
		})
	}
}
