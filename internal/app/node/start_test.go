package node

import (
	"fmt"
	"net/http"
	"testing"

	"orthanc-oauth/internal/testkit/idptest"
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
	b, logs := startNode(t, w.configSection(file, gossipSettings("b", fmt.Sprintf("127.0.0.1:%d", a.backend.(*gossipBackend).Cluster.Addr().Port()))))
	if got := queryStudies(b); got.Code != http.StatusOK {
		t.Errorf("%d %s\n%s", got.Code, got.Body, logs)
	}
}
