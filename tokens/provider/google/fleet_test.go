package google_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
	"orthanc-oauth/tokens/provider/google"
)

// The metadata server repeats a token until four minutes before it expires, and must still get only
// one request per token.
func TestRepeats_MetadataServerIsAskedOnceForEachToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCloud()
		clock := backend.NewClock(nil)
		store := backend.NewMemory(clock)
		manager, err := tokens.New(tokens.Config{Backend: store, Clock: clock})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close(context.Background())
		defer manager.Close(context.Background())
		source, err := manager.SetServer(tokens.Server{
			Name: "pacs", URL: "https://pacs", Account: newProvider(t, google.Config{Transport: c}),
			Client: provider.Config{TokenEndpoint: "google"},
		})
		if err != nil {
			t.Fatal(err)
		}
		archive := source.Transport(roundTripper(func(r *http.Request) (*http.Response, error) {
			status := http.StatusOK
			if !c.Granted(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")) {
				status = http.StatusUnauthorized
			}
			return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader("")), Request: r}, nil
		}))
		const day = 24 * time.Hour
		for range day / (5 * time.Second) {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://pacs/studies", nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := archive.RoundTrip(req)
			if err != nil || resp.StatusCode != http.StatusOK {
				t.Fatalf("%v, %v", resp, err)
			}
			resp.Body.Close()
			synctest.Wait()
			time.Sleep(5 * time.Second)
		}
		if n, want := len(c.Calls()), int(day/(time.Hour-4*time.Minute)); n > want+1 {
			t.Errorf("asked %d times in a day, want %d", n, want)
		}
	})
}
