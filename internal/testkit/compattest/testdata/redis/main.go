// Redis represents a third-party program written against the released API, so its code must never
// be adapted. It sends a request, prints the archive's status, and exits when its standard input is
// closed.
//
// Usage: redis TOKEN-ENDPOINT ARCHIVE REDIS.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2], os.Args[3]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, endpoint, archive, address string) error {
	redis.RedirectDriverLog(slog.New(slog.DiscardHandler))
	shared, err := redis.New(redis.Config{Options: redis.Options{Addrs: []string{address}}, Prefix: redis.DefaultPrefix})
	if err != nil {
		return err
	}
	manager, err := tokens.Open(tokens.Config{Backend: shared}, tokens.Server{Name: "archive", URL: archive, Client: provider.Config{
		TokenEndpoint: endpoint, ClientID: "radiology", ClientSecret: provider.NewSecret("a client secret of more than 20 characters"), Scope: "dicom",
	}})
	if err != nil {
		return err
	}
	defer manager.Close(ctx)
	resp, err := manager.Client("archive").Get(archive + "/studies")
	if err != nil {
		return err
	}
	resp.Body.Close()
	if ok, reason, _ := shared.State(); !ok {
		return fmt.Errorf("redis: %s", reason)
	}
	fmt.Println(resp.Status)
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}
