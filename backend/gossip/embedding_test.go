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
	"strings"
	"testing"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// These variables replace the program's flags.
var (
	bind                         = new("127.0.0.1")
	peers                        = new("127.0.0.1")
	port                         *int
	listen, tokenURL, archiveURL *string
)

// This test runs the program in docs/embedding.md.
func TestEmbedding_ProgramSendsTheTokenUntilItIsStopped(t *testing.T) {
	testenv.SkipIfShort(t)
	startExampleEnvironment(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	result := make(chan error, 1)
	go func() { result <- serve(ctx) }()

	var resp *http.Response
	waitfor.Success(t, waitfor.HangTimeout, func() error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+*listen, nil)
		if err == nil {
			resp, err = http.DefaultClient.Do(req)
		}
		return err
	})
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); string(body) != *listen+" got 200 OK\n" {
		t.Errorf("the program responds %q", body)
	}
	stop()
	if err := <-result; !errors.Is(err, http.ErrServerClosed) {
		t.Errorf("the program returns %v", err)
	}
}

func serve(ctx context.Context) error {
	secrets, err := cluster.ReadSecrets("fleet.key")
	if err != nil {
		return err
	}
	member, err := gossip.NewMember(cluster.Config{
		BindAddr: *bind, BindPort: *port, Peers: strings.Split(*peers, ","), Secrets: secrets, Log: slog.Default(),
	})
	if err != nil {
		return err
	}
	archive := tokens.Server{Name: "archive", URL: *archiveURL, Client: provider.Config{
		TokenEndpoint: *tokenURL, ClientID: "radiology", ClientSecret: provider.NewSecret(os.Getenv("CLIENT_SECRET")), Scope: "dicom",
	}}
	manager, err := tokens.Open(tokens.Config{Backend: member, Log: slog.Default()}, archive)
	if err != nil {
		return err
	}
	defer manager.Close(context.Background())
	if err := manager.Ready(ctx); err != nil {
		return err
	}

	server := &http.Server{Addr: *listen, Handler: queryHandler(manager.Client("archive"))}
	context.AfterFunc(ctx, func() { server.Close() })
	return server.ListenAndServe()
}

func queryHandler(client *http.Client) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query, err := http.NewRequestWithContext(r.Context(), http.MethodGet, *archiveURL+"/studies", nil)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		resp, err := client.Do(query)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer resp.Body.Close()
		fmt.Fprintln(w, *listen, "got", resp.Status)
	}
}

// startExampleEnvironment gives the program its ports, its secrets, a provider, and an archive that requires a token.
func startExampleEnvironment(t *testing.T) {
	t.Helper()
	const clientSecret = "a client secret of more than 20 characters"
	t.Setenv("CLIENT_SECRET", clientSecret)
	idp := idptest.New(idptest.Options{Clients: []idptest.Client{{ID: "radiology", Secrets: []string{clientSecret}}}})
	endpoint := httptest.NewServer(idp)
	t.Cleanup(endpoint.Close)
	archive := httptest.NewServer(idptest.NewGate(idptest.GateConfig{State: idp.State, Handler: idptest.NewTarget(idptest.TargetConfig{})}))
	t.Cleanup(archive.Close)
	tokenURL = new(endpoint.URL + "/token")
	archiveURL = &archive.URL

	t.Chdir(t.TempDir())
	keyErr := os.WriteFile("fleet.key", []byte("YXQgbGVhc3QgMzIgYnl0ZXMsIHRoZSBzYW1lIGV2ZXJ5d2hlcmU=\n"), 0o600)
	gossipPort, gossipErr := freeport.Take()
	httpPort, httpErr := freeport.Take()
	if err := errors.Join(keyErr, gossipErr, httpErr); err != nil {
		t.Fatal(err)
	}
	port = &gossipPort
	listen = new(fmt.Sprint("127.0.0.1:", httpPort))
}
