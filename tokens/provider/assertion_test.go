package provider

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/logtest"
)

// timestampAsserter makes fake assertions that contain their creation time and a sequence number.
type timestampAsserter struct {
	made []string
	fail error
}

func (a *timestampAsserter) Assertion(endpoint string, now time.Time) (Secret, error) {
	if a.fail != nil {
		return Secret{}, a.fail
	}
	a.made = append(a.made, fmt.Sprintf("head.%d-%s.canary-signature-%d", now.Unix(), endpoint, len(a.made)))
	return NewSecret(a.made[len(a.made)-1]), nil
}

// clockCheckingProvider accepts only assertions that were made within ten seconds of its own clock.
func clockCheckingProvider(ahead time.Duration, forms *[]url.Values) roundTripper {
	return func(r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		form, err := url.ParseQuery(string(body))
		if err != nil {
			return nil, err
		}
		*forms = append(*forms, form)
		now := time.Now().Add(ahead)
		var at int64
		fmt.Sscanf(form.Get("client_assertion"), "head.%d-", &at)
		resp := jsonResponse(200, grantBody)
		if off := now.Sub(time.Unix(at, 0)).Abs(); off > 10*time.Second {
			resp = jsonResponse(401, `{"error":"invalid_client"}`)
		}
		resp.Header.Set("Date", now.UTC().Format(http.TimeFormat))
		return resp, nil
	}
}

func newAssertingClient(t *testing.T, asserter Asserter, rt http.RoundTripper) *ClientCredentials {
	t.Helper()
	c, err := NewClientCredentials(Config{
		TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", AuthStyle: AuthPrivateKeyJWT, Assertion: asserter, Transport: rt,
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// A machine whose clock is ten minutes off is refused once, and from then on dates its assertions
// by the provider's clock.
func TestFetch_AssertionsAreDatedByTheProvidersClock(t *testing.T) {
	for _, c := range []struct {
		ahead         time.Duration
		first, second int // requests of the first two fetches
	}{
		{0, 1, 1}, {3 * time.Second, 1, 1}, {10 * time.Minute, 2, 1}, {-10 * time.Minute, 2, 1}, {30 * 24 * time.Hour, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(400 * time.Millisecond) // Date truncates this fraction of a second
			var forms []url.Values
			client := newAssertingClient(t, new(timestampAsserter), clockCheckingProvider(c.ahead, &forms))
			for _, want := range []int{c.first, c.second} {
				r, err := client.Fetch(t.Context())
				if r.Requests != want || (err != nil) != (want == 0) {
					t.Errorf("%v ahead: %d requests, want %d: %v", c.ahead, r.Requests, want, err)
				}
				time.Sleep(time.Minute)
			}
			if last := len(forms) - 1; last > 0 && forms[last].Get("client_assertion") == forms[last-1].Get("client_assertion") {
				t.Error("an assertion was sent twice")
			}
		})
	}
}

func TestFetch_SendsAnAssertionAndNoSecret(t *testing.T) {
	var forms []url.Values
	synctest.Test(t, func(t *testing.T) {
		if _, err := newAssertingClient(t, new(timestampAsserter), clockCheckingProvider(0, &forms)).Fetch(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
	f := forms[0]
	if f.Get("client_assertion_type") != "urn:ietf:params:oauth:client-assertion-type:jwt-bearer" ||
		f.Get("client_id") != "orthanc" || f.Has("client_secret") || !strings.Contains(f.Get("client_assertion"), "https://idp.example/token") {
		t.Errorf("sent %v", f)
	}
}

// Each retry within an acquisition gets a new assertion.
func TestResilient_EachRetryHasItsOwnAssertion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent []string
		asserter := new(timestampAsserter)
		r, err := NewResilient(newAssertingClient(t, asserter, roundTripper(func(r *http.Request) (*http.Response, error) {
			body, _ := io.ReadAll(r.Body)
			form, _ := url.ParseQuery(string(body))
			sent = append(sent, form.Get("client_assertion"))
			return jsonResponse(503, `{"error":"temporarily_unavailable"}`), nil
		})), ResilienceConfig{})
		if err != nil {
			t.Fatal(err)
		}
		_, _ = r.Fetch(t.Context())
		if len(sent) != 3 || sent[0] == sent[1] || sent[1] == sent[2] {
			t.Errorf("sent %q", sent)
		}
	})
}

// An assertion's signature is scrubbed as a known secret. Its other parts are removed only if they
// look like a JWT.
func TestFetch_ErrorsDoNotContainTheAssertion(t *testing.T) {
	e := mustFailFetch(t, newAssertingClient(t, new(timestampAsserter), fixedResponder(401, nil,
		`{"error":"invalid_client","error_description":"canary-signature-0 does not verify for https://idp.example/token"}`)))
	if text := logtest.RenderAllFormats(e); strings.Contains(text, "signature-0") || !strings.Contains(text, "verify for https://idp.example/token") {
		t.Error(text)
	}
	if e.Hint != hintPrivateKey.String() {
		t.Errorf("hint %q", e.Hint)
	}
}

// A node that cannot make an assertion counts as unable to reach the provider, because other nodes
// may be able to make theirs.
func TestFetch_WithoutAnAssertionNothingIsSent(t *testing.T) {
	asserter := &timestampAsserter{fail: errors.New("AssertionFile is empty")}
	c := newAssertingClient(t, asserter, roundTripper(func(*http.Request) (*http.Response, error) { return nil, errors.New("was sent") }))
	e := mustFailFetch(t, c)
	if e.Code != CodeConfigInvalid || e.Reach != Unreachable || !errors.Is(e, asserter.fail) || c.Probe(t.Context()) == nil {
		t.Errorf("%v, reach %v", e, e.Reach)
	}
	asserter.fail = nil
	if err := c.Probe(t.Context()); err != nil {
		t.Errorf("probe with a working asserter: %v", err)
	}
}

func TestNewClientCredentials_RequiresTheCredentialOfItsStyle(t *testing.T) {
	withCertificate := &http.Transport{TLSClientConfig: &tls.Config{Certificates: make([]tls.Certificate, 1)}}
	for _, c := range []struct {
		style    AuthStyle
		asserter Asserter
		rt       http.RoundTripper
		ok       bool
	}{
		{AuthPrivateKeyJWT, nil, nil, false},
		{AuthClientSecretJWT, nil, nil, false},
		{AuthAssertionFile, nil, nil, false},
		{AuthAssertionFile, new(timestampAsserter), nil, true},
		{AuthTLS, nil, nil, false},
		{AuthTLS, nil, &http.Transport{}, false},
		{AuthTLS, nil, withCertificate, true},
	} {
		_, err := NewClientCredentials(Config{TokenEndpoint: "https://a/", ClientID: "id", AuthStyle: c.style, Assertion: c.asserter, Transport: c.rt})
		if (err == nil) != c.ok {
			t.Errorf("%s: %v", c.style, err)
		}
	}
}

// The TLS client certificate is the credential (RFC 8705, 2), and no secret is sent with it.
func TestFetch_ACertificateIsEnough(t *testing.T) {
	authority, err := idptest.NewCA()
	if err != nil {
		t.Fatal(err)
	}
	config, err := authority.Server()
	if err != nil {
		t.Fatal(err)
	}
	pair := config.Certificates[0]
	config.ClientAuth = tls.RequireAnyClientCert
	s, err := idptest.Listen(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _, basic := r.BasicAuth()
		if len(r.TLS.PeerCertificates) == 0 || basic || r.PostFormValue("client_id") != "orthanc" || r.PostForm.Has("client_secret") {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		_, _ = io.WriteString(w, grantBody)
	}), idptest.ServerOptions{TLS: config})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	c, err := NewClientCredentials(Config{
		TokenEndpoint: s.URL + "/token", ClientID: "orthanc", ClientSecret: NewSecret("canary"), AuthStyle: AuthTLS,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authority.Pool(), Certificates: []tls.Certificate{pair}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Fetch(t.Context()); err != nil {
		t.Error(err)
	}
}

// invalidAsserter makes assertions that clockCheckingProvider never accepts.
type invalidAsserter struct{}

func (invalidAsserter) Assertion(string, time.Time) (Secret, error) { return NewSecret("a.b.c"), nil }

func TestFetch_AWrongClockDoesNotUseUpTheFallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var forms []url.Values
		client := newAssertingClient(t, invalidAsserter{}, clockCheckingProvider(10*time.Minute, &forms))
		client.cfg.FallbackAssertion = new(timestampAsserter)
		for _, want := range []int{3, 1} {
			if r, err := client.Fetch(t.Context()); err != nil || r.Requests != want {
				t.Errorf("%d requests, want %d: %v", r.Requests, want, err)
			}
		}
	})
}
