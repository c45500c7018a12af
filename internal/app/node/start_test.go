package node

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/logtest"
)

// A node derives its keys in the background after Start, so it joins the fleet without any. Its
// first request must still find the peer's token.
func TestStart_UsesAPeersTokenWhileTheProviderIsDown(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	file := secretFile(t, oldSecret)
	a, _ := startNode(t, w.configSection(file, gossipSettings("a")))
	if got := queryStudies(a); got.Code != http.StatusOK {
		t.Fatalf("%d %s", got.Code, got.Body)
	}
	w.idp.Always(idptest.Response{Kind: idptest.Reset})
	peer := a.backend.(*gossipBackend).Cluster.Addr().String()
	logs := new(logtest.Buffer)
	b, err := newNode(t, parseSection(t, w.configSection(file, gossipSettings("b", peer))), slog.New(slog.NewTextHandler(logs, nil)))
	if err != nil {
		t.Fatal(err)
	}
	hasJoined := make(chan struct{})
	finishDerivation := sync.OnceFunc(func() { close(hasJoined) })
	defer finishDerivation()
	b.clients.deriveRoot = func(secret []byte, tokenEndpoint, clientID string) []byte {
		<-hasJoined
		return deriveQuickly(secret, tokenEndpoint, clientID)
	}
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	// A request waits only a second for the join, which a busy machine can miss. Package gossip tests
	// that wait in virtual time.
	eventually(t, func() error {
		if !strings.Contains(logs.String(), "joined the fleet") {
			return fmt.Errorf("not joined:\n%s", logs)
		}
		return nil
	})
	finishDerivation()
	if got := queryStudies(b); got.Code != http.StatusOK {
		t.Errorf("%d %s\n%s", got.Code, got.Body, logs)
	}
}
