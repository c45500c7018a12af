package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

func TestConnectionTrace_ReportsALookupThatNeededASecondServer(t *testing.T) {
	for took, want := range map[time.Duration]string{100 * time.Millisecond: "", 5 * time.Second: netutil.SlowDNS} {
		synctest.Test(t, func(t *testing.T) {
			trace := &connectionTrace{}
			hooks := trace.hooks()
			hooks.DNSStart(httptrace.DNSStartInfo{Host: "pacs"})
			time.Sleep(took)
			hooks.DNSDone(httptrace.DNSDoneInfo{})
			if got, _ := netutil.DNSHint(trace.slowDNSError(), "Url"); got != want {
				t.Errorf("after %v: %q", took, got)
			}
		})
	}
}

// If a proxy refuses the tunnel, the finding must not blame the address of the host behind it.
func TestCheckConnection_ExplainsTheRefusalOfAProxy(t *testing.T) {
	for status, want := range map[int]struct{ observed, fix string }{
		http.StatusProxyAuthRequired:  {"the HTTP proxy requires credentials (status 407)", "user name and password"},
		http.StatusForbidden:          {"the HTTP proxy does not allow connections to the archive (status 403)", "allow the host"},
		http.StatusServiceUnavailable: {"the HTTP proxy cannot connect to the archive (status 503)", "host and port in Url"},
	} {
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		t.Cleanup(proxy.Close)
		transport := &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: proxy.Listener.Addr().String()})}
		got := Target{Role: "archive", URL: "https://pacs.invalid/", Transport: transport, URLSetting: "Url"}.CheckConnection(t.Context()).Findings
		if len(got) != 1 || got[0].State != StateFailed || got[0].Observed != want.observed || !strings.Contains(got[0].Fix, want.fix) {
			t.Errorf("status %d: got %+v, want %+v", status, got, want)
		}
	}
}

// Without a tunnel, the proxy's own error looks like a response of the host behind it.
func TestCheckConnection_DoesNotTakeTheProxysErrorForAResponse(t *testing.T) {
	for status, want := range map[int]State{
		http.StatusNotFound: StateOK, http.StatusProxyAuthRequired: StateFailed, http.StatusInternalServerError: StateNote, http.StatusGatewayTimeout: StateNote,
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		t.Cleanup(server.Close)
		check := func(target string, proxy *url.URL) []Finding {
			return Target{Role: "provider", URL: target, Transport: &http.Transport{Proxy: http.ProxyURL(proxy)}}.CheckConnection(t.Context()).Findings
		}
		got := check("http://keycloak.invalid:8080/token", &url.URL{Scheme: "http", Host: server.Listener.Addr().String()})
		isReached := want == StateOK
		hasClock := len(got) > 1
		if got[0].State != want || strings.Contains(got[0].Observed, "responds") != isReached || strings.Contains(got[0].Fix, "no_proxy") == isReached || hasClock != isReached {
			t.Errorf("status %d through a proxy: got %+v", status, got)
		}
		if got := check(server.URL, nil); got[0].State != StateOK {
			t.Errorf("status %d without a proxy: got %+v", status, got)
		}
	}
}

func TestExplainFailure_AsksForAClientCertificate(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	client := server.Client().Transport.(*http.Transport).TLSClientConfig
	conn, err := (&tls.Dialer{Config: client}).DialContext(t.Context(), "tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = conn.Read(make([]byte, 1)) // With TLS 1.3, the alert arrives after the handshake.
	got := Target{Role: "archive"}.explainFailure(&url.URL{Scheme: "https", Host: "pacs.invalid"}, &connectionTrace{}, err)
	if fix := got[len(got)-1].Fix; !strings.Contains(fix, "CertificateFile") {
		t.Errorf("%v: got %+v", err, got)
	}
}

func TestCheckConnection_PassesAGatewayThatHangsUpOnItsRoot(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.String() != "/dicom-web" {
			conn, _, _ := http.NewResponseController(w).Hijack()
			_ = conn.Close()
		}
	}))
	t.Cleanup(server.Close)
	for path, want := range map[string]State{"/dicom-web?key=secret": StateOK, "/other": StateFailed} {
		transport := &http.Transport{Proxy: func(*http.Request) (*url.URL, error) { return nil, nil }} //nolint:nilnil // It means no proxy.
		if got := (Target{Role: "archive", URL: server.URL + path, Transport: transport}).CheckConnection(t.Context()).Findings; got[0].State != want {
			t.Errorf("%s: %+v", path, got)
		}
	}
}

func TestCertificateFinding_IgnoresCertificatesThatVerificationDoesNotNeed(t *testing.T) {
	validFor := func(days time.Duration) *x509.Certificate {
		return &x509.Certificate{NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().Add(days * 24 * time.Hour)}
	}
	leaf, root, expiring := validFor(60), validFor(900), validFor(1)
	for name, c := range map[string]struct {
		chains [][]*x509.Certificate
		want   State
	}{
		"unused":        {[][]*x509.Certificate{{leaf, root}}, StateOK},
		"in one of two": {[][]*x509.Certificate{{leaf, expiring, root}, {leaf, root}}, StateOK},
		"needed":        {[][]*x509.Certificate{{leaf, expiring, root}}, StateFailed},
	} {
		state := &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf, expiring}, VerifiedChains: c.chains}
		if got := (Target{Transport: new(http.Transport)}).certificateFinding(state); got.State != c.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
