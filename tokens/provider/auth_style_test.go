package provider

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// styleOf returns the auth style of a request from a client with specialSecret.
func styleOf(r *http.Request) AuthStyle {
	switch {
	case r.Header.Get("Authorization") == "":
		return AuthPost
	case r.Header.Get("Authorization") == "Basic "+base64.StdEncoding.EncodeToString([]byte("orthanc:se+cr/et=%")):
		return AuthBasicRaw
	}
	return AuthBasic
}

// singleStyleProvider accepts one auth style, and refuses each other style with a configurable
// response.
type singleStyleProvider struct {
	accepts  AuthStyle
	refuses  map[AuthStyle]func() *http.Response
	received []AuthStyle
}

func (p *singleStyleProvider) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	style := styleOf(r)
	p.received = append(p.received, style)
	if form, err := url.ParseQuery(string(body)); err != nil || (form.Get("client_secret") != "") != (style == AuthPost) {
		return nil, fmt.Errorf("form %q in style %s", body, style)
	}
	if style == p.accepts {
		return jsonResponse(200, grantBody), nil
	}
	if refuse := p.refuses[style]; refuse != nil {
		return refuse(), nil
	}
	return p.refuses[""](), nil
}

func jsonResponse(status int, body string) *http.Response {
	h := http.Header{"Content-Type": {jsonType}}
	return &http.Response{StatusCode: status, Header: h, Body: io.NopCloser(strings.NewReader(body))}
}

func refuseAllWith(status int, body string) map[AuthStyle]func() *http.Response {
	return map[AuthStyle]func() *http.Response{"": func() *http.Response { return jsonResponse(status, body) }}
}

func (p *singleStyleProvider) newClient(t *testing.T, style AuthStyle, secret string) *ClientCredentials {
	t.Helper()
	c, err := NewClientCredentials(Config{
		TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", ClientSecret: NewSecret(secret), AuthStyle: style, Transport: p,
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

const specialSecret = "se+cr/et=%" // form encoding changes these characters

func TestFetch_AutoFindsTheAcceptedStyle(t *testing.T) {
	for _, refused := range []struct {
		name, body string
		status     int
	}{
		{"403 without a body", "", 403},
		{"401 without a body", "", 401},
		{"400 without a body", "", 400},
		{"page of a 401", htmlPage, 401},
		{"page of a 403", htmlPage, 403},
		{"invalid_client as 200", `{"error":"invalid_client"}`, 200},
		{"invalid_client as 500", `{"error":"invalid_client"}`, 500},
		{"Keycloak without a secret", oauthErrorBody("unauthorized_client", "Client secret not provided in request"), 401},
		{"access_denied", `{"error":"access_denied"}`, 403},
		{"unauthorized", `{"error":"unauthorized"}`, 401},
		{"Entra ID without a secret", entraErrorBody("invalid_client", 7000218, "The request body must contain"), 401},
		{"Okta's error format", `{"errorCode":"invalid_client","errorSummary":"Invalid value for 'client_id' parameter."}`, 401},
		{"an API gateway", `{"message":"Forbidden"}`, 403},
	} {
		for accepted, want := range map[AuthStyle][]AuthStyle{
			AuthBasic:    {AuthBasic, AuthBasic},
			AuthPost:     {AuthBasic, AuthPost, AuthPost},
			AuthBasicRaw: {AuthBasic, AuthPost, AuthBasicRaw, AuthBasicRaw},
		} {
			p := &singleStyleProvider{accepts: accepted, refuses: refuseAllWith(refused.status, refused.body)}
			c := p.newClient(t, AuthAuto, specialSecret)
			for n := range 2 {
				r, err := c.Fetch(t.Context())
				if requests := 1 + (1-n)*(len(want)-2); err != nil || r.Requests != requests {
					t.Errorf("%s, %s: request %d: %d requests, want %d, %v", refused.name, accepted, n, r.Requests, requests, err)
				}
			}
			if !slices.Equal(p.received, want) {
				t.Errorf("%s, %s: styles %v, want %v", refused.name, accepted, p.received, want)
			}
		}
	}
}

// If encoding changes nothing, basic_raw would be the same request as basic.
func TestFetch_AutoSendsNoDuplicateRequest(t *testing.T) {
	p := &singleStyleProvider{refuses: refuseAllWith(401, "")}
	_, err := p.newClient(t, AuthAuto, "plain-secret_1").Fetch(t.Context())
	if e, ok := errors.AsType[*Error](err); !ok || e.Requests != 2 || !slices.Equal(p.received, []AuthStyle{AuthBasic, AuthPost}) {
		t.Errorf("%v: styles %v", err, p.received)
	}
}

func TestFetch_BasicRawDoesNotEncodeCredentials(t *testing.T) {
	p := &singleStyleProvider{accepts: AuthBasicRaw, refuses: refuseAllWith(401, "")}
	if _, err := p.newClient(t, AuthBasicRaw, specialSecret).Fetch(t.Context()); err != nil || !slices.Equal(p.received, []AuthStyle{AuthBasicRaw}) {
		t.Errorf("%v: styles %v", err, p.received)
	}
	_, err := NewClientCredentials(Config{TokenEndpoint: "https://a/", ClientID: "a:b", AuthStyle: AuthBasicRaw})
	if err == nil || !strings.Contains(err.Error(), "colon") {
		t.Errorf("a client id with a colon: %v", err)
	}
}

// In unencoded Basic authentication a colon would end the client ID, so basic_raw is not tried.
func TestFetch_AutoSkipsBasicRawIfTheIDHasAColon(t *testing.T) {
	var seen int
	c := newTestClient(t, Config{TokenEndpoint: "https://idp.example", Transport: roundTripper(func(*http.Request) (*http.Response, error) {
		seen++
		return jsonResponse(401, ""), nil
	})})
	if _, err := c.Fetch(t.Context()); err == nil || seen != 2 {
		t.Errorf("%d requests, %v", seen, err)
	}
}

func TestFetch_AutoReportsTheMostInformativeRefusal(t *testing.T) {
	const (
		bare     = ""
		client   = `{"error":"invalid_client"}`
		request  = `{"error":"invalid_request"}`
		scope    = `{"error":"invalid_scope","error_description":"not for you"}`
		grant    = `{"error":"unauthorized_client","error_description":"Client not enabled to retrieve service account"}`
		audience = `{"error":"access_denied","error_description":"Service not found: https://dicom"}`
		denied   = `{"error":"access_denied"}`
	)
	expired := entraErrorBody("invalid_client", 7000222, "expired")
	unseen := entraErrorBody("invalid_client", 7000218, "must contain")
	for _, c := range []struct {
		name          string
		first, second *http.Response
		code          Code
		status        int
		hint          string
	}{
		{"at once: a wrong Audience, whatever the style", jsonResponse(403, audience), jsonResponse(401, client), CodeScope, 403, "no API with this Audience"},
		{"a wrong style, then a wrong Audience", jsonResponse(401, client), jsonResponse(403, audience), CodeScope, 403, "no API with this Audience"},
		{"at once: no service account, whatever the style", jsonResponse(401, grant), jsonResponse(401, bare), CodeCredentials, 401, "Service account roles"},
		{"an expired secret, then credentials not found", jsonResponse(401, expired), jsonResponse(401, unseen), CodeCredentials, 401, "has expired"},
		{"credentials not found, then an expired secret", jsonResponse(401, unseen), jsonResponse(401, expired), CodeCredentials, 401, "has expired"},
		{"a scope, after a wrong style", jsonResponse(401, client), jsonResponse(400, scope), CodeScope, 400, "check Scope"},
		{"a missing parameter, then invalid_client", jsonResponse(400, request), jsonResponse(401, client), CodeCredentials, 401, "check ClientId"},
		{"invalid_client, then a missing parameter", jsonResponse(401, client), jsonResponse(400, request), CodeCredentials, 401, "check ClientId"},
		{"bare 403, then bare 401", jsonResponse(403, bare), jsonResponse(401, bare), CodeCredentials, 403, "without a reason"},
		{"bare 403, then invalid_client", jsonResponse(403, bare), jsonResponse(401, client), CodeCredentials, 401, "check ClientId"},
		{"invalid_client, then bare 403", jsonResponse(401, client), jsonResponse(403, bare), CodeCredentials, 401, "check ClientId"},
		{"an HTML page, then invalid_client", jsonResponse(403, htmlPage), jsonResponse(401, client), CodeCredentials, 401, "check ClientId"},
		{"invalid_client, then no response", jsonResponse(401, client), nil, CodeCredentials, 401, "check ClientId"},
		{"invalid_client, then a gateway error", jsonResponse(401, client), jsonResponse(502, bare), CodeCredentials, 401, "check ClientId"},
		{"access_denied, then invalid_client", jsonResponse(403, denied), jsonResponse(401, client), CodeScope, 403, "denied this client"},
		{"invalid_client twice", jsonResponse(401, client), jsonResponse(400, client), CodeCredentials, 401, "check ClientId"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := 0
			transport := roundTripper(func(r *http.Request) (*http.Response, error) {
				n++
				switch {
				case n == 1:
					return c.first, nil
				case c.second == nil:
					return nil, errors.New("reset")
				}
				return c.second, nil
			})
			cc, err := NewClientCredentials(Config{TokenEndpoint: "https://idp.example/token", ClientID: "orthanc", ClientSecret: NewSecret("plain-secret"), Transport: transport})
			if err != nil {
				t.Fatal(err)
			}
			e := mustFailFetch(t, cc)
			want := 2
			if strings.HasPrefix(c.name, "at once") {
				want = 1
			}
			if n != want || e.Requests != want {
				t.Errorf("%d requests, %d counted, want %d", n, e.Requests, want)
			}
			if e.Code != c.code || e.Status != c.status || !strings.Contains(e.Hint, c.hint) {
				t.Errorf("%v, hint %q; want %s with status %d and %q", e, e.Hint, c.code, c.status, c.hint)
			}
		})
	}
}

// A slow provider leaves no time to try another style in this acquisition.
func TestFetch_AutoStopsIfNoTimeIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := 0
		c := newTestClient(t, Config{TokenEndpoint: "https://idp.example", Transport: roundTripper(func(*http.Request) (*http.Response, error) {
			n++
			time.Sleep(DefaultTimeout - 300*time.Millisecond)
			return jsonResponse(401, `{"error":"invalid_client"}`), nil
		})})
		if e := mustFailFetch(t, c); n != 1 || e.Code != CodeCredentials || e.Requests != 1 {
			t.Errorf("%d requests, %v", n, e)
		}
	})
}
