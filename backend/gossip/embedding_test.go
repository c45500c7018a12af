package gossip_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

var (
	keyFile              string // written by orthanc-oauth keygen
	bindAddr             = "127.0.0.1"
	port                 int // usually 7946
	peers                = []string{"127.0.0.1"}
	tokenURL, archiveURL string
)

// This test runs the program in docs/embedding.md.
func TestEmbedding_ProgramSendsTheToken(t *testing.T) {
	testenv.SkipIfShort(t)
	stop, err := startExampleEnvironment()
	defer stop()
	var out strings.Builder
	if err == nil {
		err = joinFleetAndQuery(t.Context(), &out)
	}
	if err != nil || out.String() != "the archive gets Bearer secret-token\n" {
		t.Errorf("the program prints %q, and returns %v", out.String(), err)
	}
}

func joinFleetAndQuery(ctx context.Context, out io.Writer) error {
	secrets, err := cluster.ReadSecrets(keyFile)
	if err != nil {
		return err
	}
	member, err := gossip.NewMember(cluster.Config{BindAddr: bindAddr, BindPort: port, Peers: peers, Secrets: secrets, Log: slog.Default()})
	if err != nil {
		return err
	}
	manager, err := tokens.Open(tokens.Config{Backend: member, Log: slog.Default()}, tokens.Server{Name: "archive", URL: archiveURL, Client: provider.Config{
		TokenEndpoint: tokenURL, ClientID: "radiology", ClientSecret: provider.NewSecret(os.Getenv("CLIENT_SECRET")), Scope: "dicom",
	}})
	if err != nil {
		return err
	}
	defer manager.Close(context.Background())
	if err := manager.Ready(ctx); err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, archiveURL+"/studies", nil)
	if err != nil {
		return err
	}
	resp, err := manager.Client("archive").Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(out, resp.Body)
	return err
}

// startExampleEnvironment sets up the example's environment: a key file, a provider, and an archive that echoes the
// Authorization header.
func startExampleEnvironment() (stop func(), err error) {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, `{"access_token":"secret-token","token_type":"Bearer","expires_in":3600}`)
	}))
	pacs := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintln(w, "the archive gets", r.Header.Get("Authorization"))
	}))
	tokenURL, archiveURL = idp.URL, pacs.URL
	dir, err := os.MkdirTemp("", "")
	stop = func() { idp.Close(); pacs.Close(); _ = os.RemoveAll(dir) }
	if err != nil {
		return stop, err
	}
	if port, err = freeport.Take(); err != nil {
		return stop, err
	}
	keyFile = filepath.Join(dir, "gossip.key")
	err = os.WriteFile(keyFile, []byte("YXQgbGVhc3QgMzIgYnl0ZXMsIHRoZSBzYW1lIGV2ZXJ5d2hlcmU=\n"), 0o600)
	return stop, errors.Join(err, os.Setenv("CLIENT_SECRET", "a client secret of more than 20 characters"))
}
