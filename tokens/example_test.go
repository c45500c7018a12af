package tokens_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"

	"golang.org/x/oauth2"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// openExampleManager starts a provider and an archive, and returns a manager for the archive and
// its URL.
func openExampleManager() (manager *tokens.Manager, url string, stop func()) {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	archive := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, "got ", r.Header.Get("Authorization"))
	}))
	manager, err := tokens.Open(tokens.Config{Backend: backend.NewMemory(nil)}, tokens.Server{Name: "archive", URL: archive.URL, Client: provider.Config{
		TokenEndpoint: idp.URL, ClientID: "radiology", ClientSecret: provider.NewSecret("a client secret of more than 20 characters"),
	}})
	if err != nil {
		panic(err)
	}
	return manager, archive.URL, func() {
		_ = manager.Close(context.Background())
		archive.Close()
		idp.Close()
	}
}

// A standalone program. Its client sends each request with a token that is renewed in time, and
// replaced if the server rejects it.
func Example() {
	manager, archive, stop := openExampleManager()
	defer stop()

	resp, err := manager.Client("archive").Get(archive) //nolint:noctx // an example
	if err != nil {
		fmt.Println(err)
		return
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	fmt.Println(string(body))
	// Output: got Bearer secret-token
}

// A program that uses golang.org/x/oauth2 can use a Source as its TokenSource.
func ExampleSource_OAuth2() {
	manager, _, stop := openExampleManager()
	defer stop()

	source, _ := manager.Source("archive")
	ts := oauth2.ReuseTokenSource(nil, source.OAuth2())
	t, err := ts.Token()
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(t.Type(), t.AccessToken, t.Valid())
	// Output: Bearer secret-token true
}

// Transport adds the token to the requests of your own http.Client.
func ExampleSource_Transport() {
	manager, archive, stop := openExampleManager()
	defer stop()

	source, _ := manager.Source("archive")
	client := &http.Client{Transport: source.Transport(http.DefaultTransport)}
	resp, err := client.Get(archive) //nolint:noctx // an example
	if err != nil {
		fmt.Println(err)
		return
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	fmt.Println(string(body))
	// Output: got Bearer secret-token
}

// A Token is redacted when it is printed.
func ExampleToken() {
	manager, _, stop := openExampleManager()
	defer stop()

	source, _ := manager.Source("archive")
	t, err := source.Token(context.Background())
	fmt.Println(t, err)
	fmt.Println(t.Header())
	// Output:
	// [redacted] <nil>
	// Bearer secret-token
}
