package provider

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"golang.org/x/oauth2/clientcredentials"
)

func TestFromOAuth2_SendsTheSameRequest(t *testing.T) {
	requests := make(chan string, 2)
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.ParseForm()
		requests <- fmt.Sprintln(r.Method, r.URL, r.Header.Get("Content-Type"), r.Header.Get("Authorization"), r.PostForm.Encode())
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token":"token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()
	for name, client := range map[string]*clientcredentials.Config{
		"special characters":  {ClientSecret: "s +%&:ü"},
		"scopes":              {ClientSecret: "secret", Scopes: []string{"write", "read"}},
		"parameters":          {ClientSecret: "secret", EndpointParams: url.Values{"audience": {"a"}, "resource": {"b", "c"}, "tenant": {""}}},
		"standard parameters": {ClientSecret: "secret", EndpointParams: url.Values{"scope": {"read"}, "grant_type": {"client_credentials"}, "audience": {""}}},
		"no secret":           {EndpointParams: url.Values{"client_assertion": {"a.b.c"}}},
	} {
		for style := range authStylesOfOAuth2 {
			client.TokenURL = idp.URL + "/token?policy=1"
			client.ClientID = "radio logy:1"
			client.AuthStyle = style
			cfg, err := FromOAuth2(client)
			if err != nil {
				t.Fatal(err)
			}
			converted, err := NewClientCredentials(cfg)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := converted.Fetch(t.Context()); err != nil {
				t.Fatal(err)
			}
			if _, err := client.Token(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got, want := <-requests, <-requests; got != want {
				t.Errorf("%s, style %d:\ngot  %swant %s", name, style, got, want)
			}
		}
	}
}

func TestFromOAuth2_RefusesWhatItCannotSend(t *testing.T) {
	for want, client := range map[string]*clientcredentials.Config{
		"nil":        nil,
		"grant_type": {EndpointParams: url.Values{"grant_type": {"password"}}},
		"Scopes":     {Scopes: []string{"a"}, EndpointParams: url.Values{"scope": {"b"}}},
		"AuthStyle":  {AuthStyle: 9},
	} {
		if _, err := FromOAuth2(client); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error about %s", err, want)
		}
	}
}
