package node

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

func TestReadiness_WaitsOnlyForTheKeys(t *testing.T) {
	t.Parallel()
	for name, endWait := range map[string]func(n *Node, finishDerivation func()){
		"the keys are derived": func(_ *Node, finishDerivation func()) { finishDerivation() },
		"30 s have passed":     func(n *Node, _ func()) { n.startedAt.Add(-30e9) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTestEnv(t)
			w.idp.Always(idptest.Response{Kind: idptest.Reset})
			n, err := newNode(t, parseSection(t, w.configSection(secretFile(t, oldSecret), gossipSettings("a"))), slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			blocked := make(chan struct{})
			finishDerivation := sync.OnceFunc(func() { close(blocked) })
			defer finishDerivation()
			n.clients.deriveRoot = func([]byte, string, string) []byte { <-blocked; return make([]byte, 32) }
			if err := n.Start(); err != nil {
				t.Fatal(err)
			}
			checkLive := func(query string, want int) error {
				rec := httptest.NewRecorder()
				n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/dicomweb-oauth/live"+query, nil))
				if rec.Code != want {
					return fmt.Errorf("live%s: status %d, want %d: %s", query, rec.Code, want, rec.Body)
				}
				return nil
			}
			for query, want := range map[string]int{"": http.StatusOK, "?ready": http.StatusServiceUnavailable} {
				if err := checkLive(query, want); err != nil {
					t.Error(err)
				}
			}
			endWait(n, finishDerivation)
			eventually(t, func() error { return checkLive("?ready", http.StatusOK) })
		})
	}
}

// The tests of real processes wait until an instance is ready, but a client need not.
func TestReadiness_AnEarlyQueryWaitsForTheKeys(t *testing.T) {
	t.Parallel()
	w := newTestEnv(t)
	n, err := newNode(t, parseSection(t, w.configSection(secretFile(t, oldSecret), gossipSettings("a"))), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	blocked := make(chan struct{})
	n.clients.deriveRoot = func([]byte, string, string) []byte { <-blocked; return make([]byte, 32) }
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	// The delay lets the query arrive first. A slow machine cannot make the test fail by missing it.
	time.AfterFunc(100*time.Millisecond, func() { close(blocked) })
	if response := queryStudies(n); response.Code != http.StatusOK {
		t.Errorf("status %d: %s", response.Code, response.Body)
	}
	w.wantRequests(t, 1)
}
