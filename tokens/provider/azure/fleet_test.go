package azure_test

import (
	"context"
	"crypto/rand"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/cloudtest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
	"orthanc-oauth/tokens/provider/azure"
)

// fakeArchive is a DICOMweb server that accepts valid tokens at the host "takes". At any other host
// it rejects all tokens, as if an Azure role were missing.
type fakeArchive struct{ cloud *cloudtest.Cloud }

func (a fakeArchive) RoundTrip(r *http.Request) (*http.Response, error) {
	status := http.StatusUnauthorized
	if r.URL.Host == "takes" && a.cloud.Granted(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")) {
		status = http.StatusOK
	}
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader("")), Request: r}, nil
}

// newMachine simulates a machine with its own identity and two archives. The returned function
// sends a request to one of them and returns the status.
func newMachine(t *testing.T) (get func(host string) int, cloud *cloudtest.Cloud) {
	cloud = &cloudtest.Cloud{Lifetime: 12 * time.Hour}
	clock := backend.NewClock(nil)
	store := backend.NewMemory(clock)
	manager, err := tokens.New(tokens.Config{Backend: store, Clock: clock})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = manager.Close(context.Background())
		_ = store.Close(context.Background())
	})
	root := make([]byte, 32)
	rand.Read(root) // a random root, because the tokens of an unnamed identity are not shared
	clients := make(map[string]*http.Client)
	for _, host := range []string{"takes", "refuses"} {
		cfg := machineConfig(azure.Config{}, vm)
		cfg.Transport = cloud
		m, err := azure.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		resilient, err := provider.NewResilient(m, provider.ResilienceConfig{})
		if err != nil {
			t.Fatal(err)
		}
		s, err := manager.Set(tokens.SourceConfig{
			Name: host, URL: "https://" + host, Provider: resilient,
			Credential: tokens.Credential{TokenEndpoint: "managed identity", Scope: scope, Grant: "managed_identity", Root: root},
		})
		if err != nil {
			t.Fatal(err)
		}
		clients[host] = &http.Client{Transport: s.Transport(fakeArchive{cloud})}
	}
	return func(host string) int {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+host+"/studies", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := clients[host].Do(req)
		if err != nil {
			return 0
		}
		resp.Body.Close()
		return resp.StatusCode
	}, cloud
}

// One archive rejects every token, and IMDS keeps repeating the same one. Over 20 token lifetimes
// of 12 h, the other archive is never affected.
func TestFleet_OneArchiveRejectsTheTokenThatIMDSRepeats(t *testing.T) {
	machines := 5
	if testenv.IsShortened(t) {
		machines = 1
	}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(2 * 366 * 24 * time.Hour) // Unix times in the bubble's year 2000 are too small to be read as timestamps
		for range machines {
			get, cloud := newMachine(t)
			for range 20 * 12 * 20 { // every three minutes
				get("refuses")
				if status := get("takes"); status != http.StatusOK {
					t.Fatalf("status %d", status)
				}
				synctest.Wait()
				time.Sleep(3 * time.Minute)
			}
			if n := len(cloud.Calls()); n > 20*12*7 {
				t.Errorf("IMDS was asked %d times in ten days", n)
			} else {
				t.Logf("IMDS was asked %d times in ten days", n)
			}
		}
	})
}
