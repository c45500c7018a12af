package tokens_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"golang.org/x/oauth2"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// A standalone program. Its client sends each request with a token that is renewed in time, and
// replaced if the server rejects it.
func Example() {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("the identity provider gets a request")
		fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()
	archive := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Println("the archive gets", r.Header.Get("Authorization"))
	}))
	defer archive.Close()

	manager, err := tokens.Open(tokens.Config{Backend: backend.NewMemory(nil)}, tokens.Server{
		Name: "archive",
		URL:  archive.URL,
		Client: provider.Config{
			TokenEndpoint: idp.URL,
			ClientID:      "radiology",
			ClientSecret:  provider.NewSecret("a client secret of more than 20 characters"),
		},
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

// A program that uses golang.org/x/oauth2 can use a Source as its TokenSource.
func ExampleSource_OAuth2() {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("the identity provider gets a request")
		fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()
	archive := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Println("the archive gets", r.Header.Get("Authorization"))
	}))
	defer archive.Close()

	manager, err := tokens.Open(tokens.Config{Backend: backend.NewMemory(nil)}, tokens.Server{
		Name: "archive",
		URL:  archive.URL,
		Client: provider.Config{
			TokenEndpoint: idp.URL,
			ClientID:      "radiology",
			ClientSecret:  provider.NewSecret("a client secret of more than 20 characters"),
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer manager.Close(context.Background())

	source, _ := manager.Source("archive")
	client := oauth2.NewClient(context.Background(), source.OAuth2())
	resp, err := client.Get(archive.URL)
	if err != nil {
		log.Fatal(err)
	}
	resp.Body.Close()
	// Output:
	// the identity provider gets a request
	// the archive gets Bearer secret-token
}

// Transport adds the token to the requests of your own http.Client.
func ExampleSource_Transport() {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("the identity provider gets a request")
		fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()
	archive := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Println("the archive gets", r.Header.Get("Authorization"))
	}))
	defer archive.Close()

	manager, err := tokens.Open(tokens.Config{Backend: backend.NewMemory(nil)}, tokens.Server{
		Name: "archive",
		URL:  archive.URL,
		Client: provider.Config{
			TokenEndpoint: idp.URL,
			ClientID:      "radiology",
			ClientSecret:  provider.NewSecret("a client secret of more than 20 characters"),
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer manager.Close(context.Background())

	source, _ := manager.Source("archive")
	client := &http.Client{Transport: source.Transport(http.DefaultTransport)}
	resp, err := client.Get(archive.URL)
	if err != nil {
		log.Fatal(err)
	}
	resp.Body.Close()
	// Output:
	// the identity provider gets a request
	// the archive gets Bearer secret-token
}

// A Token is redacted when it is printed.
func ExampleToken() {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("the identity provider gets a request")
		fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()

	manager, err := tokens.Open(tokens.Config{Backend: backend.NewMemory(nil)}, tokens.Server{
		Name: "archive",
		URL:  "https://archive.example.org/dicom-web",
		Client: provider.Config{
			TokenEndpoint: idp.URL,
			ClientID:      "radiology",
			ClientSecret:  provider.NewSecret("a client secret of more than 20 characters"),
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer manager.Close(context.Background())

	source, _ := manager.Source("archive")
	t, err := source.Token(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(t)
	fmt.Println(t.Header())
	// Output:
	// the identity provider gets a request
	// [redacted]
	// Bearer secret-token
}
