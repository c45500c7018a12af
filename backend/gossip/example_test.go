package gossip_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// Two members share one token. In a real fleet, each is a process on its own machine, and all have
// the same BindPort and Peers.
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
		member, err := gossip.NewMember(cluster.Config{BindAddr: "127.0.0.1", Peers: peers, Secrets: [][]byte{secret}})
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
