// Gossip represents a third-party program written against the released API, so its code must never
// be adapted. It sends a request, prints the archive's status, and exits when its standard input is
// closed.
//
// Usage: gossip TOKEN-ENDPOINT ARCHIVE PORT PEER.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

func main() {
	port, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	if err := send(context.Background(), "127.0.0.1", port, os.Args[1], os.Args[2], os.Args[4:]); err != nil {
		log.Fatal(err)
	}
}

func send(ctx context.Context, address string, port int, endpoint, archive string, peers []string) error {
	key := []byte("at least 32 bytes, the same on every instance")
	secret := provider.NewSecret("a client secret of more than 20 characters")

	member, err := gossip.NewMember(cluster.Config{BindAddr: address, BindPort: port, Peers: peers, Secrets: [][]byte{key}})
	if err != nil {
		return err
	}
	manager, err := tokens.Open(tokens.Config{Backend: member}, tokens.Server{Name: "archive", URL: archive, Client: provider.Config{
		TokenEndpoint: endpoint, ClientID: "radiology", ClientSecret: secret, Scope: "dicom",
	}})
	if err != nil {
		return err
	}
	defer manager.Close(context.Background())
	return search(ctx, manager.Client("archive"), archive+"/studies")
}

func search(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	resp.Body.Close()
	fmt.Println(resp.Status)
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}
