package provider_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"golang.org/x/oauth2/clientcredentials"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// A program keeps its clientcredentials.Config, and gets its HTTP client from a token manager. With
// the gossip or Redis backend, all such programs share one token.
func ExampleFromOAuth2() {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("the identity provider gets a request")
		fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()
	archive := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Println("the archive gets", r.Header.Get("Authorization"))
	}))
	defer archive.Close()

	client, err := provider.FromOAuth2(&clientcredentials.Config{
		TokenURL:     idp.URL,
		ClientID:     "radiology",
		ClientSecret: "a client secret of more than 20 characters",
		Scopes:       []string{"dicom"},
	})
	if err != nil {
		log.Fatal(err)
	}
	manager, err := tokens.Open(tokens.Config{Backend: backend.NewMemory(nil)}, tokens.Server{
		Name:   "archive",
		URL:    archive.URL,
		Client: client,
	})
	if err != nil {
		log.Fatal(err)
	}
	defer manager.Close(context.Background())

	resp, err := manager.Client("archive").Get(archive.URL)
	if err != nil {
		log.Fatal(err)
	}
	resp.Body.Close()
	// Output:
	// the identity provider gets a request
	// the archive gets Bearer secret-token
}
