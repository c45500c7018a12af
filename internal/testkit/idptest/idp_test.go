package idptest

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	goleak.VerifyTestMain(m)
}

const (
	clientID = "orthanc & co"
	secret   = "s3cret+/=:%"
)

func newIdP() *IdP {
	return New(Options{Clients: []Client{{ID: clientID, Secrets: []string{secret}, Scopes: []string{"dicom", "read"}}}})
}

type tokenResponse struct {
	status int
	header http.Header
	body   map[string]any
	raw    string
}

func (r tokenResponse) token() string { s, _ := r.body["access_token"].(string); return s }

// requestToken sends a token request through rt, with credentials added by auth.
func requestToken(ctx context.Context, rt http.RoundTripper, base string, form url.Values, auth func(*http.Request)) (tokenResponse, error) {
	if form == nil {
		form = url.Values{"grant_type": {"client_credentials"}}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, base+"/token", strings.NewReader(form.Encode()))
	if err != nil {
		return tokenResponse{}, err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if auth != nil {
		auth(req)
	}
	resp, err := rt.RoundTrip(req)
	if err != nil {
		return tokenResponse{}, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, 4<<20))
	got := tokenResponse{status: resp.StatusCode, header: resp.Header, raw: string(raw)}
	_ = json.Unmarshal(raw, &got.body)
	return got, err
}

func basicAuth(id, pass string) func(*http.Request) {
	return func(r *http.Request) {
		plain := url.QueryEscape(id) + ":" + url.QueryEscape(pass)
		r.Header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(plain)))
	}
}

func mustRequestToken(t *testing.T, i *IdP) tokenResponse {
	t.Helper()
	got, err := requestToken(t.Context(), InMemory(i), "http://idp", nil, basicAuth(clientID, secret))
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func TestToken_AuthenticatesStrictly(t *testing.T) {
	post := func(id, pass, scope string) url.Values {
		return url.Values{"grant_type": {"client_credentials"}, "client_id": {id}, "client_secret": {pass}, "scope": {scope}}
	}
	for name, c := range map[string]struct {
		form url.Values
		auth func(*http.Request)
		want int
		why  string
	}{
		"basic":                 {auth: basicAuth(clientID, secret), want: 200},
		"basic, wrong secret":   {auth: basicAuth(clientID, "no"), want: 401, why: "invalid_client"},
		"basic, unknown client": {auth: basicAuth("who", secret), want: 401, why: "invalid_client"},
		"basic, not urlencoded": {auth: func(r *http.Request) { r.SetBasicAuth(clientID, secret) }, want: 401, why: "invalid_client"},
		"no credentials":        {want: 401, why: "invalid_client"},
		"post":                  {form: post(clientID, secret, "dicom"), want: 200},
		"post, wrong secret":    {form: post(clientID, "no", ""), want: 401, why: "invalid_client"},
		"both":                  {form: post(clientID, secret, ""), auth: basicAuth(clientID, secret), want: 400, why: "invalid_request"},
		"scope not allowed":     {form: post(clientID, secret, "dicom admin"), want: 400, why: "invalid_scope"},
		"other grant":           {form: url.Values{"grant_type": {"password"}}, auth: basicAuth(clientID, secret), want: 400, why: "unsupported_grant_type"},
		"a parameter twice":     {form: url.Values{"grant_type": {"client_credentials"}, "scope": {"dicom", "read"}}, auth: basicAuth(clientID, secret), want: 400, why: "invalid_request"},
		"parameters in the URL": {auth: func(r *http.Request) { basicAuth(clientID, secret)(r); r.URL.RawQuery = "scope=dicom" }, want: 400, why: "invalid_request"},
		"a body of another type": {auth: func(r *http.Request) {
			basicAuth(clientID, secret)(r)
			r.Header.Set("Content-Type", "application/json")
		}, want: 400, why: "invalid_request"},
	} {
		t.Run(name, func(t *testing.T) {
			i := newIdP()
			got, err := requestToken(t.Context(), InMemory(i), "http://idp", c.form, c.auth)
			if err != nil {
				t.Fatal(err)
			}
			if why, _ := got.body["error"].(string); got.status != c.want || why != c.why {
				t.Fatalf("got %d %q, want %d %q", got.status, why, c.want, c.why)
			}
			if got := i.Counts(); got.Total != 1 || (got.Granted == 1) != (c.want == 200) {
				t.Fatalf("counts %+v", got)
			}
		})
	}
}

func TestToken_SecretsOverlapWhileTheyRotate(t *testing.T) {
	i := newIdP()
	for _, step := range []struct {
		accepted  []string
		old, next int
	}{
		{[]string{secret}, 200, 401},
		{[]string{secret, "new"}, 200, 200},
		{[]string{"new"}, 401, 200},
	} {
		i.SetSecrets(clientID, step.accepted...)
		for pass, want := range map[string]int{secret: step.old, "new": step.next} {
			got, err := requestToken(t.Context(), InMemory(i), "http://idp", nil, basicAuth(clientID, pass))
			if err != nil || got.status != want {
				t.Fatalf("accepted %d secrets: got %d %v, want %d", len(step.accepted), got.status, err, want)
			}
		}
	}
}

func TestToken_LivesUntilItExpiresOrIsRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newIdP()
		i.Script(Response{Lifetime: 10 * time.Second})
		short, long := mustRequestToken(t, i).token(), mustRequestToken(t, i).token()
		if got := i.State(short); got != Live {
			t.Fatalf("fresh token is %s", got)
		}
		time.Sleep(10 * time.Second)
		if got := i.State(short); got != Expired {
			t.Fatalf("after its life it is %s", got)
		}
		if n := i.RevokeAll(); n != 1 {
			t.Fatalf("revoked %d live tokens, want 1", n)
		}
		if got := i.State(long); got != Revoked {
			t.Fatalf("revoked token is %s", got)
		}
		if got := i.State("never issued"); got != Unknown {
			t.Fatalf("foreign token is %s", got)
		}
	})
}

func TestToken_SingleTokenModeRevokesEarlierTokens(t *testing.T) {
	i := newIdP()
	before := mustRequestToken(t, i).token()
	i.SetSingleToken(true)
	first, second := mustRequestToken(t, i).token(), mustRequestToken(t, i).token()
	i.SetSingleToken(false)
	third := mustRequestToken(t, i).token()
	for token, want := range map[string]TokenState{before: Revoked, first: Revoked, second: Live, third: Live} {
		if got := i.State(token); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestToken_RepeatReturnsTheSameTokenWithItsRemainingLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newIdP()
		first := mustRequestToken(t, i)
		time.Sleep(100 * time.Second)
		i.Script(Response{Repeat: true})
		again := mustRequestToken(t, i)
		if again.token() != first.token() || again.body["expires_in"] != 3500.0 {
			t.Fatalf("got %v", again.raw)
		}
	})
}

func TestResponse_ShapesTheGrant(t *testing.T) {
	raw := func(s string) json.RawMessage { return json.RawMessage(s) }
	for name, c := range map[string]struct {
		answer Response
		want   string
	}{
		"string":     {Response{AccessToken: "x", ExpiresIn: raw(`"3600"`)}, `{"access_token":"x","token_type":"Bearer","expires_in":"3600"}`},
		"fraction":   {Response{AccessToken: "x", ExpiresIn: raw(`3599.5`)}, `{"access_token":"x","token_type":"Bearer","expires_in":3599.5}`},
		"absurd":     {Response{AccessToken: "x", ExpiresIn: raw(`1e30`)}, `{"access_token":"x","token_type":"Bearer","expires_in":1e30}`},
		"null":       {Response{AccessToken: "x", ExpiresIn: raw(`null`)}, `{"access_token":"x","token_type":"Bearer","expires_in":null}`},
		"missing":    {Response{AccessToken: "x", NoExpiresIn: true, NoTokenType: true}, `{"access_token":"x"}`},
		"other type": {Response{AccessToken: "x", TokenType: "mac", Scope: "read"}, `{"access_token":"x","token_type":"mac","expires_in":3600,"scope":"read"}`},
		"line break": {Response{AccessToken: "x\r\nEvil: 1"}, `{"access_token":"x\r\nEvil: 1","token_type":"Bearer","expires_in":3600}`},
	} {
		t.Run(name, func(t *testing.T) {
			i := newIdP()
			i.Script(c.answer)
			if got := mustRequestToken(t, i).raw; got != c.want {
				t.Fatalf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestResponse_Faults(t *testing.T) {
	for name, c := range map[string]struct {
		answer Response
		check  func(got tokenResponse, err error) bool
	}{
		"refuse": {Response{Kind: Refuse, Status: 401, Error: "invalid_client"}, func(got tokenResponse, _ error) bool {
			return got.status == 401 && got.body["error"] == "invalid_client"
		}},
		"throttle": {Response{Kind: Throttle, RetryAfter: "60"}, func(got tokenResponse, _ error) bool {
			return got.status == 429 && got.header.Get("Retry-After") == "60"
		}},
		"raw": {Response{Kind: Raw, Status: 503, Body: "x", Header: map[string]string{"X-A": "b"}}, func(got tokenResponse, _ error) bool {
			return got.status == 503 && got.raw == "x" && got.header.Get("X-A") == "b"
		}},
		"html": {Response{Kind: HTML}, func(got tokenResponse, _ error) bool {
			return got.status == 200 && strings.HasPrefix(got.raw, "<!doctype")
		}},
		"empty":     {Response{Kind: Empty}, func(got tokenResponse, err error) bool { return got.status == 200 && got.raw == "" && err == nil }},
		"malformed": {Response{Kind: Malformed}, func(got tokenResponse, _ error) bool { return got.status == 200 && got.body == nil && got.raw != "" }},
		"truncated": {Response{Kind: Truncated}, func(_ tokenResponse, err error) bool { return errors.Is(err, io.ErrUnexpectedEOF) }},
		"endless":   {Response{Kind: Endless}, func(got tokenResponse, err error) bool { return len(got.raw) == 4<<20 && err == nil }},
		"huge":      {Response{Kind: Huge}, func(got tokenResponse, err error) bool { return len(got.raw) == 4<<20 && err == nil }},
		"reset":     {Response{Kind: Reset}, func(_ tokenResponse, err error) bool { return netutil.IsConnReset(err) }},
		"redirect": {Response{Kind: Redirect, Location: "/elsewhere"}, func(got tokenResponse, _ error) bool {
			return got.status == 307 && got.header.Get("Location") == "/elsewhere"
		}},
	} {
		t.Run(name, func(t *testing.T) {
			i := newIdP()
			i.Script(c.answer)
			s := startServer(t, i, ServerOptions{})
			got, err := requestToken(t.Context(), &http.Transport{DisableKeepAlives: true}, s.URL, nil, basicAuth(clientID, secret))
			if !c.check(got, err) {
				t.Fatalf("got %d %v %.80q, %v", got.status, got.header, got.raw, err)
			}
			if got := i.Counts().ByAnswer[string(c.answer.Kind)]; got != 1 {
				t.Fatalf("counted %d answers of this kind", got)
			}
		})
	}
}

func TestResponse_SlowResponses(t *testing.T) {
	for name, c := range map[string]struct {
		answer  Response
		timeout time.Duration
		ok      bool
	}{
		"late":                        {Response{Delay: 30 * time.Second}, 31 * time.Second, true},
		"too late":                    {Response{Delay: 30 * time.Second}, 29 * time.Second, false},
		"hangs":                       {Response{Kind: Hang}, time.Hour, false},
		"drips":                       {Response{Kind: Drip}, 10 * time.Second, false},
		"drips within a long timeout": {Response{Kind: Drip}, 2 * time.Minute, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				i := newIdP()
				i.Script(c.answer)
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				got, err := requestToken(ctx, InMemory(i), "http://idp", nil, basicAuth(clientID, secret))
				if ok := err == nil && got.token() != ""; ok != c.ok {
					t.Fatalf("got %q, %v", got.raw, err)
				}
				synctest.Wait()
				if open := i.Counts().Open; open != 0 {
					t.Fatalf("%d requests still open after their client left", open)
				}
			})
		})
	}
}

func TestResponse_RetryAfterDateUsesTheProvidersClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := New(Options{Skew: 10 * time.Minute})
		i.Script(Response{Kind: Throttle, RetryAfterDate: time.Minute})
		h := mustRequestToken(t, i).header
		at, err1 := http.ParseTime(h.Get("Retry-After"))
		date, err2 := http.ParseTime(h.Get("Date"))
		if left := at.Sub(date); err1 != nil || err2 != nil || left != time.Minute {
			t.Fatalf("Date %q, Retry-After %q", h.Get("Date"), h.Get("Retry-After"))
		}
	})
}

func TestCounts_SeeConcurrentRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newIdP()
		i.Always(Response{Delay: time.Second})
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() { mustRequestToken(t, i) })
		}
		time.Sleep(500 * time.Millisecond)
		if c := i.Counts(); c.Open != 5 || c.Total != 5 || c.Granted != 0 {
			t.Errorf("in the middle: %+v", c)
		}
		wg.Wait()
		c := i.Counts()
		if c.Open != 0 || c.MostOpen != 5 || c.Granted != 5 || c.ByClient[clientID] != 5 || c.ByKey[clientID+"|||"] != 5 {
			t.Errorf("at the end: %+v", c)
		}
		for n, r := range i.Requests() {
			if r.Seq != n+1 || r.Took != time.Second || r.Answer != "granted" || r.Style != "basic" {
				t.Errorf("request %d: %+v", n, r)
			}
		}
	})
}

func TestJWT_CarriesItsTimes(t *testing.T) {
	i := New(Options{Clients: []Client{{ID: clientID, Secrets: []string{secret}}}, JWT: true, Lifetime: time.Minute})
	parts := strings.Split(mustRequestToken(t, i).token(), ".")
	if len(parts) != 3 {
		t.Fatalf("%d segments", len(parts))
	}
	raw, err := base64.RawURLEncoding.DecodeString(parts[1])
	var claims struct{ Iat, Exp int64 }
	if err != nil || json.Unmarshal(raw, &claims) != nil || claims.Exp-claims.Iat != 60 {
		t.Fatalf("claims %s, %v", raw, err)
	}
}

func startServer(t *testing.T, h http.Handler, opts ServerOptions) *Server {
	t.Helper()
	s, err := Listen(h, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func TestServer_TLSIsTrustedOnlyWhileItIsValid(t *testing.T) {
	ca, err := NewCA()
	if err != nil {
		t.Fatal(err)
	}
	good, err1 := ca.Server()
	old, err2 := ca.ExpiredServer()
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	client := ca.Client()
	i := newIdP()
	if got, err := requestToken(t.Context(), client.Transport, startServer(t, i, ServerOptions{TLS: good}).URL, nil, basicAuth(clientID, secret)); err != nil || got.status != 200 {
		t.Fatalf("got %d, %v", got.status, err)
	}
	_, err = requestToken(t.Context(), client.Transport, startServer(t, i, ServerOptions{TLS: old}).URL, nil, basicAuth(clientID, secret))
	if err == nil || !strings.Contains(err.Error(), "expired") {
		t.Fatalf("an expired certificate: %v", err)
	}
	if n := i.Counts().Total; n != 1 {
		t.Fatalf("counted %d requests", n)
	}
}

func TestServer_ComesUpAgainOnTheSamePort(t *testing.T) {
	s := startServer(t, newIdP(), ServerOptions{})
	rt := &http.Transport{DisableKeepAlives: true}
	s.Down()
	if _, err := requestToken(t.Context(), rt, s.URL, nil, nil); !netutil.IsConnRefused(err) {
		t.Fatalf("while down: %v", err)
	}
	if err := s.Up(); err != nil {
		t.Fatal(err)
	}
	if got, err := requestToken(t.Context(), rt, s.URL, nil, basicAuth(clientID, secret)); err != nil || got.status != 200 {
		t.Fatalf("up again: %d, %v", got.status, err)
	}
}
