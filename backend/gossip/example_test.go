package gossip_test

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// Two members share one token. In a real fleet, each is a process on its own machine, and all have
// the same BindPort and Peers instead of AnyPort.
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

	// A real fleet reads its gossip secret from a file, with cluster.ReadSecrets.
	secret := make([]byte, 32)
	rand.Read(secret)

	var peers []string
	for range 2 {
		member, err := gossip.NewMember(cluster.Config{BindAddr: "127.0.0.1", AnyPort: true, Peers: peers, Secrets: [][]byte{secret}})
		if err != nil {
			log.Fatal(err)
		}
		peers = append(peers, member.Cluster.Self().Addr.String())
		manager, err := tokens.Open(tokens.Config{Backend: member}, tokens.Server{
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

		// This wait is optional. Without it, a member waits a second for its peers, and then requests a
		// token of its own.
		if len(peers) > 1 {
			<-member.Cluster.Joined()
		}
		resp, err := manager.Client("archive").Get(archive.URL)
		if err != nil {
			log.Fatal(err)
		}
		resp.Body.Close()
	}
	// Output:
	// the identity provider gets a request
	// the archive gets Bearer secret-token
	// the archive gets Bearer secret-token
}

// Every copy of this program uses the same token.
func ExampleNewMember() {
	secrets, err := cluster.ReadSecrets("gossip.key")
	if err != nil {
		log.Fatal(err)
	}
	member, err := gossip.NewMember(cluster.Config{Peers: []string{"app-1", "app-2"}, Secrets: secrets})
	if err != nil {
		log.Fatal(err)
	}
	manager, err := tokens.Open(tokens.Config{Backend: member}, tokens.Server{
		Name: "archive",
		URL:  "https://dicom.example.com/dicom-web/",
		Client: provider.Config{
			TokenEndpoint: "https://login.example.com/oauth2/token",
			ClientID:      "radiology",
			ClientSecret:  provider.NewSecret(os.Getenv("CLIENT_SECRET")),
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer manager.Close(context.Background())
	resp, err := manager.Client("archive").Get("https://dicom.example.com/dicom-web/studies")
	if err != nil {
		log.Fatal(err)
	}
	resp.Body.Close()
}

// Two members that no token manager uses share plain values. Only the gossip secret protects them.
func ExampleMember_Serve() {
	ctx := context.Background()
	secret := make([]byte, 32)
	rand.Read(secret)
	key := fmt.Sprintf("%x", sha256.Sum256([]byte("greeting"))) // A key has 64 hexadecimal digits.

	start := func(peers ...string) *gossip.Member {
		member, err := gossip.NewMember(cluster.Config{BindAddr: "127.0.0.1", AnyPort: true, Peers: peers, Secrets: [][]byte{secret}})
		if err != nil {
			log.Fatal(err)
		}
		if err := member.Serve([]string{key}, nil); err != nil {
			log.Fatal(err)
		}
		return member
	}
	first := start()
	defer first.Close(ctx)
	second := start(first.Cluster.Self().Addr.String())
	defer second.Close(ctx)
	<-second.Cluster.Joined()

	fmt.Println("Set:", second.Set(ctx, key, []byte("hello"), time.Hour))
	entry, err := first.Get(ctx, key)
	fmt.Printf("Get: %s %v\n", entry.Value, err)
	existed, err := second.Delete(ctx, key)
	fmt.Println("Delete:", existed, err)
	exists, err := first.Exists(ctx, key)
	fmt.Println("Exists:", exists, err)
	fmt.Println("Clear:", second.Clear(ctx))
	// Output:
	// Set: <nil>
	// Get: hello <nil>
	// Delete: true <nil>
	// Exists: false <nil>
	// Clear: <nil>
}

// Two members share a token that a library requests. There is no client secret to encrypt it with, so they
// need an EncryptionKey.
func Example_tokenSource() {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("the identity provider gets a request")
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	defer idp.Close()

	// A TokenSource caches its token, even a revoked one, so each call creates another source. A real
	// program has one such as google.DefaultTokenSource(ctx, scope).
	library := &clientcredentials.Config{TokenURL: idp.URL, ClientID: "radiology@example.org", Scopes: []string{"dicom"}}
	account := provider.FromTokenFunc(func(ctx context.Context) (*oauth2.Token, error) {
		return library.TokenSource(ctx).Token()
	})

	gossipSecret, encryptionKey := []byte(rand.Text()+rand.Text()), []byte(rand.Text()) // A real fleet reads both from files.
	var peers []string
	for range 2 {
		member, err := gossip.NewMember(cluster.Config{BindAddr: "127.0.0.1", AnyPort: true, Peers: peers, Secrets: [][]byte{gossipSecret}})
		if err != nil {
			log.Fatal(err)
		}
		peers = append(peers, member.Cluster.Self().Addr.String())
		manager, err := tokens.Open(tokens.Config{Backend: member}, tokens.Server{
			Name:          "archive",
			URL:           "https://archive.example.org/dicom-web",
			Account:       account,
			Client:        provider.Config{ClientID: "radiology@example.org", Scope: "dicom"}, // the account, and what it requests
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
	// the identity provider gets a request
	// Bearer secret-token <nil>
	// Bearer secret-token <nil>
}
