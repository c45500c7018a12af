package gossip

import (
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

// Digests keep arriving until the node leaves the cluster, which happens after Close. This test
// relies on the race detector.
func TestClose_WhileDigestsArrive(t *testing.T) {
	p, _ := prefixOf(testKey)
	newer := digestRecord{kind: recEntry, prefix: p, stamp: backend.Stamp{Gen: 1, ID: backend.NewID()}, remaining: time.Hour}
	digest := newer.appendTo(beginDigest("a peer"))
	for range 20 {
		g := newStandalone(t)
		closed := make(chan struct{})
		var peers sync.WaitGroup
		for range 4 {
			peers.Go(func() {
				for {
					select {
					case <-closed:
						return
					default:
						g.Gossip(digest)
					}
				}
			})
		}
		if err := g.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		close(closed)
		peers.Wait()
	}
}
