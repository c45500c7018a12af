package node

import (
	"fmt"
	"net/http"
	"testing"

	"orthanc-oauth/internal/testkit/idptest"
)

// TestStart_WhileTheProviderIsDownTakesThePeersToken at the first request: the node's keys
// are derived behind its start, so it joins without one.
func TestStart_WhileTheProviderIsDownTakesThePeersToken(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	file := secretFile(t, oldSecret)
	a, _ := started(t, w.section(file, gossipOn("a")))
	if got := query(a); got.Code != http.StatusOK {
		t.Fatalf("%d %s", got.Code, got.Body)
	}
	w.idp.Always(idptest.Answer{Kind: idptest.Reset})
	b, logs := started(t, w.section(file, gossipOn("b", fmt.Sprintf("127.0.0.1:%d", a.store.(*gossipStorage).Cluster.Addr().Port()))))
	if got := query(b); got.Code != http.StatusOK {
		t.Errorf("%d %s\n%s", got.Code, got.Body, logs)
	}
}
