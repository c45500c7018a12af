package proxy

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"regexp"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/waitfor"
)

func TestForward_SendsTokenToTheServersBase(t *testing.T) {
	var got *http.Request
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		got = req.Clone(context.Background())
		w.Header().Set("Content-Type", "application/dicom+json")
		io.WriteString(w, "[]")
	})
	req := r.newRequest(http.MethodGet, "/pacs/studies%2Fx/1.2;v=1?PatientName=%zz&a;b=%2e%2e&c=+&&", nil)
	for k, v := range map[string]string{
		"X-Forwarded-For": "10.1.1.1", "X-Forwarded-Host": "evil", "Forwarded": "for=1", "Accept": "application/dicom+json",
		"Proxy-Authorization": "Basic x", "Expect": "100-continue", "Connection": "Upgrade", "Upgrade": "websocket",
	} {
		req.Header.Set(k, v)
	}
	resp, body := r.do(req)
	wantEqual(t, "status", resp.StatusCode, 200)
	wantEqual(t, "body", body, "[]")
	wantEqual(t, "request line", got.RequestURI, "/dicom-web/studies%2Fx/1.2;v=1?PatientName=%zz&a;b=%2e%2e&c=+&&")
	wantEqual(t, "host", got.Host, strings.TrimPrefix(r.archive.URL, "http://"))
	wantEqual(t, "authorization", strings.Join(got.Header.Values("Authorization"), "|"), "Bearer token-1")
	wantEqual(t, "accept", got.Header.Get("Accept"), "application/dicom+json")
	for _, h := range []string{"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "Forwarded", "Accept-Encoding", "Proxy-Authorization", "Expect", "Upgrade", "Via"} {
		if v, ok := got.Header[h]; ok {
			t.Errorf("%s reached the Remote: %q", h, v)
		}
	}
	r.waitForMetric(1, "transfers_total", "pacs", "ok")
	r.waitForMetric(1, "http_requests_total", "GET", "dicomweb", "200")
}

func TestForward_DropsHeadersThatNameAnotherPathOrMethod(t *testing.T) {
	var got http.Header
	r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) { got = req.Header })
	req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
	for _, name := range []string{
		"X-Original-URL", "X-Original-Uri", "X-Rewrite-URL", "X-Override-URL", "x_original_url", "X-Original_Url", "X-Envoy-Original-Path", "X-Original-Host",
		"X-HTTP-Method-Override", "X-HTTP-Method", "X-Method-Override", "X_HTTP_METHOD_OVERRIDE",
		"X-Forwarded-Prefix", "X-Forwarded-Uri", "X-Forwarded-Path", "X_Forwarded_Host",
	} {
		req.Header[name] = []string{"DELETE"}
	}
	req.Header.Set("X-Request-Id", "7")
	r.do(req)
	for name, values := range got {
		if strings.Contains(strings.Join(values, ""), "DELETE") {
			t.Errorf("%s reached the remote", name)
		}
	}
	wantEqual(t, "another header", got.Get("X-Request-Id"), "7")
}

func TestForward_DropsRequestTrailers(t *testing.T) {
	var got http.Header
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		echoSizeAndChecksum(w, req)
		got = req.Trailer
	})
	req := r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(9)))
	req.Trailer = http.Header{"X-Original-Url": {"/admin"}}
	_, body := r.do(req)
	wantEqual(t, "size", body[:2], "9 ")
	if len(got) > 0 {
		t.Errorf("%v reached the remote", got)
	}
}

// Hop-by-hop headers are dropped (RFC 9110, 7.6.1), and all other headers are forwarded.
func TestForward_DropsHopByHopHeaders(t *testing.T) {
	var got http.Header
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		got = req.Header
		w.Header().Set("Link", "</early>")
		w.WriteHeader(http.StatusEarlyHints)
		for name, value := range map[string]string{
			"Connection": "X-Theirs", "X-Theirs": "1", "Keep-Alive": "timeout=9", "Proxy-Authenticate": "Basic", "X-Kept": "2", "Trailer": "X-Sum",
		} {
			w.Header().Set(name, value)
		}
		io.WriteString(w, "[]")
		w.Header().Set("X-Sum", "3")
	})
	var early []string
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
		early = append(early, fmt.Sprint(status, h["Link"]))
		return nil
	}})
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		early = nil
		req := r.newRequest(method, "/pacs/studies", nil).WithContext(ctx)
		for name, value := range map[string]string{"Connection": "close, x-ours", "X-Ours": "1", "Te": "trailers", "Keep-Alive": "9", "X-Kept": "2"} {
			req.Header.Set(name, value)
		}
		resp, body := r.do(req)
		wantEqual(t, "body", body, "[]")
		wantEqual(t, "early", strings.Join(early, " "), "103 [</early>]")
		wantEqual(t, "trailer", resp.Trailer.Get("X-Sum"), "3")
		for side, h := range map[string]http.Header{"server": got, "caller": resp.Header} {
			wantEqual(t, "kept for the "+side, h.Get("X-Kept"), "2")
			for _, name := range []string{"X-Ours", "X-Theirs", "Keep-Alive", "Te", "Proxy-Authenticate"} {
				wantEqual(t, name+" for the "+side, h.Get(name), "")
			}
		}
	}
}

// An HTTP/1.0 caller would take an interim response for the final one. A caller that sent Expect
// could get it in the middle of the 100.
func TestForward_RelaysInterimResponsesOnlyIfTheCallerSupportsThem(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		w.WriteHeader(http.StatusProcessing)
		io.Copy(io.Discard, req.Body)
	})
	for request, interim := range map[string]string{
		"GET /pacs/studies HTTP/1.1\r\n":                          "102 ",
		"GET /pacs/studies HTTP/1.0\r\n":                          "",
		"POST /pacs/studies HTTP/1.1\r\n":                         "102 ",
		"POST /pacs/studies HTTP/1.1\r\nExpect: 100-continue\r\n": "100 ",
	} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", r.front.Listener.Addr().String())
		must(t, err)
		defer conn.Close()
		credentials := base64.StdEncoding.EncodeToString([]byte(testUser + ":" + testPassword))
		body := "\r\n"
		if strings.HasPrefix(request, "POST") {
			body = "Content-Length: 2\r\n\r\nhi"
		}
		_, err = io.WriteString(conn, request+"Host: a\r\nConnection: close\r\nAuthorization: Basic "+credentials+"\r\n"+body)
		must(t, err)
		answer, err := io.ReadAll(conn)
		must(t, err)
		got := ""
		for _, line := range regexp.MustCompile(`HTTP/1\.. ([0-9]+ )`).FindAllStringSubmatch(string(answer), -1) {
			got += line[1]
		}
		wantEqual(t, request, got, interim+"200 ")
	}
}

func TestForward_FlushesEachPieceOfAStreamedResponse(t *testing.T) {
	read := make(chan struct{})
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		http.NewResponseController(w).Flush() // only the header
		<-read
		for range 3 {
			io.WriteString(w, "piece")
			http.NewResponseController(w).Flush()
			<-read
		}
	})
	req := r.newRequest(http.MethodGet, "/pacs/studies/1", nil)
	ctx, cancel := context.WithTimeout(req.Context(), time.Minute)
	defer cancel()
	resp, err := r.front.Client().Do(req.WithContext(ctx))
	if err != nil {
		close(read)
		t.Fatal(err)
	}
	defer resp.Body.Close()
	read <- struct{}{}
	for range 3 {
		_, err := io.ReadFull(resp.Body, make([]byte, len("piece")))
		must(t, err)
		read <- struct{}{}
	}
}

func TestForward_InvalidStatusIsExplained(t *testing.T) {
	r := newFixture(t, respondWith(200))
	r.setUpstream("http://"+startRawServer(t, func(conn net.Conn) {
		conn.Read(make([]byte, 4096))
		io.WriteString(conn, "HTTP/1.1 000 what\r\nContent-Length: 0\r\n\r\n")
	}), TransportConfig{})
	r.wantNetworkFailure("status 000", "NET-002", "not a valid HTTP status", "")
}

func TestForward_StreamsBodiesBothWays(t *testing.T) {
	r := newFixture(t, echoSizeAndChecksum)
	const n = 5 << 20
	body := newPatternReader(n)
	resp, got := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(body)))
	wantEqual(t, "status", resp.StatusCode, 200)
	wantEqual(t, "size and sum", got, fmt.Sprintf("%d %x", n, body.sum.Sum32()))

	r = newFixture(t, func(w http.ResponseWriter, _ *http.Request) { io.Copy(w, newPatternReader(n)) })
	resp, got = r.get("/pacs/studies/1")
	sum := newChecksum()
	io.WriteString(sum, got)
	wantEqual(t, "status", resp.StatusCode, 200)
	wantEqual(t, "sum", sum.Sum32(), body.sum.Sum32())
}

func TestForward_RefusesDotSegmentsBeforeAnythingIsSent(t *testing.T) {
	r := newFixture(t, func(http.ResponseWriter, *http.Request) { t.Error("the remote was asked") })
	for _, path := range []string{"/pacs/../admin", "/pacs/%2e%2e/admin", "/pacs/a/..%5c..%5cadmin", "/pacs/%252e%252e/x"} {
		resp, body := r.get(path)
		wantEqual(t, path, resp.StatusCode, http.StatusBadRequest)
		wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "REQ-001")
	}
}

func TestForward_RefusesTraceAndUnknownServers(t *testing.T) {
	r := newFixture(t, func(http.ResponseWriter, *http.Request) { t.Error("the remote was asked") })
	resp, _ := r.do(r.newRequest(http.MethodTrace, "/pacs/studies", nil))
	wantEqual(t, "TRACE", resp.StatusCode, http.StatusMethodNotAllowed)
	resp, body := r.get("/other/studies")
	wantEqual(t, "unknown", resp.StatusCode, http.StatusNotFound)
	f := parseErrorBody(t, body)
	wantEqual(t, "code", f.ErrorCode, "REQ-001")
	wantEqual[any](t, "status inside", f.Details["http_status"], 404.0)
}

func TestAuthorize_ForeignAuthorizationIsExplained(t *testing.T) {
	r := newFixture(t, func(http.ResponseWriter, *http.Request) { t.Error("the remote was asked") })
	for name, set := range map[string]func(*http.Request){
		"bearer":         func(q *http.Request) { q.Header.Set("Authorization", "Bearer abc") },
		"wrong password": func(q *http.Request) { q.SetBasicAuth(testUser, "x") },
		"wrong user":     func(q *http.Request) { q.SetBasicAuth("x", testPassword) },
		"two":            func(q *http.Request) { q.Header.Add("Authorization", "Bearer abc") },
	} {
		req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
		set(req)
		resp, body := r.do(req)
		wantEqual(t, name, resp.StatusCode, http.StatusForbidden)
		if f := parseErrorBody(t, body); !strings.Contains(strings.Join(f.Troubleshooting, " "), "HttpHeaders.Authorization") {
			t.Errorf("%s: no word about HttpHeaders.Authorization: %s", name, body)
		}
	}
	req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
	req.Header.Del("Authorization")
	resp, _ := r.do(req)
	wantEqual(t, "none", resp.StatusCode, http.StatusForbidden)
	wantEqual(t, "challenge", resp.Header.Get("WWW-Authenticate"), "")
}

func TestAuthorize_SidecarChallengesItsOwnUsers(t *testing.T) {
	r := newFixture(t, respondWith(200), func(c *Config, _ *TransportConfig) { c.Realm = "orthanc-oauth" })
	for wantText, set := range map[string]func(*http.Request){
		"the sidecar requires a user name and password": func(q *http.Request) { q.Header.Del("Authorization") },
		"the password is wrong":                         func(q *http.Request) { q.SetBasicAuth(testUser, "wrong") },
		"HTTP Basic":                                    func(q *http.Request) { q.Header.Set("Authorization", "Bearer x") },
	} {
		req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
		set(req)
		resp, body := r.do(req)
		wantEqual(t, wantText, resp.StatusCode, http.StatusUnauthorized)
		wantEqual(t, "challenge", resp.Header.Get("WWW-Authenticate"), `Basic realm="orthanc-oauth", charset="UTF-8"`)
		f := parseErrorBody(t, body)
		wantEqual[any](t, "status inside", f.Details["http_status"], 401.0)
		if !strings.Contains(f.Message, wantText) || strings.Contains(body, "Orthanc that") || strings.Contains(body, "HttpHeaders") {
			t.Errorf("want %q, got %s", wantText, body)
		}
	}
}

func TestAuthorize_BusyIsAnsweredWithRetryAfter(t *testing.T) {
	r := newFixture(t, respondWith(200), func(c *Config, _ *TransportConfig) {
		c.Authorize = func(*http.Request) error { return httpauth.ErrBusy }
	})
	resp, body := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, http.StatusServiceUnavailable)
	wantEqual(t, "retry after", resp.Header.Get("Retry-After"), "1")
	wantEqual(t, "challenge", resp.Header.Get("WWW-Authenticate"), "")
	f := parseErrorBody(t, body)
	wantEqual(t, "code", f.ErrorCode, "REQ-001")
	wantEqual[any](t, "status inside", f.Details["http_status"], 503.0)
}

func TestForward_DisconnectCancelsTheUpstreamRequest(t *testing.T) {
	gone, arrived := make(chan struct{}), make(chan struct{})
	r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) {
		close(arrived)
		<-req.Context().Done()
		close(gone)
	})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-arrived
		cancel()
	}()
	_, err := r.front.Client().Do(r.newRequest(http.MethodGet, "/pacs/studies", nil).WithContext(ctx))
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	<-gone
	r.waitForMetric(1, "transfers_total", "pacs", "client_gone")
}

func TestClose_CancelsRunningRequestsAndRefusesNewOnes(t *testing.T) {
	arrived := make(chan struct{})
	r := newFixture(t, func(_ http.ResponseWriter, req *http.Request) {
		close(arrived)
		<-req.Context().Done()
	})
	got := make(chan int, 1)
	go func() {
		resp, err := r.front.Client().Do(r.newRequest(http.MethodGet, "/pacs/studies", nil))
		if err != nil {
			got <- 0
			return
		}
		resp.Body.Close()
		got <- resp.StatusCode
	}()
	<-arrived
	ctx, cancel := context.WithTimeout(t.Context(), waitfor.HangTimeout)
	defer cancel()
	must(t, r.proxy.Close(ctx))
	wantEqual(t, "hanging", <-got, http.StatusServiceUnavailable)
	resp, _ := r.get("/pacs/studies")
	wantEqual(t, "later", resp.StatusCode, http.StatusServiceUnavailable)
	must(t, r.proxy.Close(t.Context())) // idempotent
}

func TestForward_TruncatedResponseDoesNotLookComplete(t *testing.T) {
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "1000000")
		w.Write(make([]byte, 100_000)) // beyond net/http's buffers
		panic(http.ErrAbortHandler)
	})
	resp, err := r.front.Client().Do(r.newRequest(http.MethodGet, "/pacs/studies/1", nil))
	if err == nil {
		_, err = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}
	if err == nil {
		t.Fatal("the broken answer arrived as if it were whole")
	}
	r.waitForMetric(1, "transfers_total", "pacs", "aborted")
}

type panickingTransport struct{}

func (panickingTransport) RoundTrip(*http.Request) (*http.Response, error) { panic("planted") }

func TestForward_PanicBecomesAnError(t *testing.T) {
	r := newFixture(t, respondWith(200))
	old := (*r.proxy.upstreams.Load())["pacs"]
	must(t, r.proxy.SetUpstreams([]Upstream{{Name: "pacs", URL: old.URL, Source: old.Source, Transport: panickingTransport{}}}))
	resp, body := r.get("/pacs/studies")
	wantEqual(t, "status", resp.StatusCode, http.StatusInternalServerError)
	wantEqual(t, "code", parseErrorBody(t, body).ErrorCode, "INT-001")
	if strings.Contains(body+r.log.String(), "planted") || !strings.Contains(r.log.String(), "panickingTransport") {
		t.Error("the log must show where the panic occurred, and its value must appear nowhere")
	}
}

func TestSetUpstreams_RefusesInvalidServers(t *testing.T) {
	r := newFixture(t, respondWith(200))
	good := (*r.proxy.upstreams.Load())["pacs"].Upstream
	for name, change := range map[string]func(u *Upstream){
		"name":      func(u *Upstream) { u.Name = "" },
		"no url":    func(u *Upstream) { u.URL = nil },
		"scheme":    func(u *Upstream) { c := *u.URL; c.Scheme = "ftp"; u.URL = &c },
		"query":     func(u *Upstream) { c := *u.URL; c.RawQuery = "a=b"; u.URL = &c },
		"source":    func(u *Upstream) { u.Source = nil },
		"transport": func(u *Upstream) { u.Transport = nil },
	} {
		bad := good
		change(&bad)
		if r.proxy.SetUpstreams([]Upstream{bad}) == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if r.proxy.SetUpstreams([]Upstream{good, good}) == nil {
		t.Error("two servers of one name: accepted")
	}
	resp, _ := r.get("/pacs/studies")
	wantEqual(t, "still there", resp.StatusCode, 200)
	if _, err := New(Config{}); err == nil {
		t.Error("a proxy that lends tokens to everybody was made")
	}
}
