package provider_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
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

// cloudLibrary stands for any oauth2.TokenSource, such as google.DefaultTokenSource.
type cloudLibrary struct{}

func (cloudLibrary) Token() (*oauth2.Token, error) {
	fmt.Println("the library requests a token")
	return &oauth2.Token{AccessToken: "secret-token", Expiry: time.Now().Add(time.Hour)}, nil
}

// Two members share the token of a TokenSource. There is no client secret to encrypt it with, so they
// need an EncryptionKey.
func ExampleFromTokenSource() {
	gossipSecret, encryptionKey := []byte(rand.Text()+rand.Text()), []byte(rand.Text()) // A real fleet reads both from files.
	var peers []string
	for range 2 {
		member, err := gossip.NewMember(cluster.Config{BindAddr: "127.0.0.1", Peers: peers, Secrets: [][]byte{gossipSecret}})
		if err != nil {
			log.Fatal(err)
		}
		peers = append(peers, member.Cluster.Self().Addr.String())
		manager, err := tokens.Open(tokens.Config{Backend: member}, tokens.Server{
			Name:          "archive",
			URL:           "https://archive.example.org/dicom-web",
			Account:       provider.FromTokenSource(cloudLibrary{}),
			Client:        provider.Config{ClientID: "radiology@example.org"}, // the account's name
			EncryptionKey: encryptionKey,
		})
		if err != nil {
			log.Fatal(err)
		}
		defer manager.Close(context.Background())
		if len(peers) > 1 {
			<-member.Cluster.Joined()
		}

		source, _ := manager.Source("archive")
		token, err := source.Token(context.Background())
		fmt.Println(token.Header(), err)
	}
	// Output:
	// the library requests a token
	// Bearer secret-token <nil>
	// Bearer secret-token <nil>
}
