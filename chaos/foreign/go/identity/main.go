// Command identity uses the libraries of Azure or Google to obtain one token from the fake services
// of internal/testkit/cloudtest. If those libraries accept the fakes, the fakes can be assumed to
// have the real format. The tests in chaos/foreign run it.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"
)

// programSettings are passed by the test as JSON in the variable FOREIGN.
type programSettings struct {
	Cloud                          string // host and port to which every connection is redirected
	ClientID, ObjectID, ResourceID string // select an Azure managed identity
	Credentials                    string // Google credentials as JSON; if empty, the metadata server is used
	Scope                          string
}

func main() {
	var s programSettings
	if err := json.Unmarshal([]byte(os.Getenv("FOREIGN")), &s); err != nil {
		fail(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	client := &http.Client{Transport: plainHTTPTransport{&http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, s.Cloud)
	}}}}
	fetchToken := azureToken
	if os.Args[1] == "google" {
		fetchToken = googleToken
	}
	token, err := fetchToken(ctx, client, s)
	if err != nil {
		fail(err)
	}
	fmt.Print(token)
}

// plainHTTPTransport switches requests from https to http. Google's library always uses its own
// https address for some requests, but the fake service speaks only http.
type plainHTTPTransport struct{ http.RoundTripper }

func (p plainHTTPTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme = "http"
	return p.RoundTripper.RoundTrip(r)
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

func azureToken(ctx context.Context, client *http.Client, s programSettings) (string, error) {
	options := &azidentity.ManagedIdentityCredentialOptions{ClientOptions: azcore.ClientOptions{Transport: client}}
	switch {
	case s.ClientID != "":
		options.ID = azidentity.ClientID(s.ClientID)
	case s.ObjectID != "":
		options.ID = azidentity.ObjectID(s.ObjectID)
	case s.ResourceID != "":
		options.ID = azidentity.ResourceID(s.ResourceID)
	}
	c, err := azidentity.NewManagedIdentityCredential(options)
	if err != nil {
		return "", err
	}
	t, err := c.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{s.Scope}})
	return t.Token, err
}

func googleToken(ctx context.Context, client *http.Client, s programSettings) (string, error) {
	ctx = context.WithValue(ctx, oauth2.HTTPClient, client)
	source := google.ComputeTokenSource("", s.Scope) // reads GCE_METADATA_HOST
	if s.Credentials != "" {
		c, err := google.CredentialsFromJSON(ctx, []byte(s.Credentials), s.Scope)
		if err != nil {
			return "", err
		}
		source = c.TokenSource
	}
	t, err := source.Token()
	if err != nil {
		return "", err
	}
	return t.AccessToken, nil
}
