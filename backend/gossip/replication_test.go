package gossip

import (
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

// broadcastCounter wraps a cluster, and counts the digests that a node broadcasts.
type broadcastCounter struct {
	Peers
	count atomic.Int32
}

func (p *broadcastCounter) Broadcast(name string, msg []byte) {
	p.count.Add(1)
	p.Peers.Broadcast(name, msg)
}

// After a short partition, only the larger side has new members, so only that side pushes. The test
// has several rounds, because a periodic state exchange can deliver the entry by chance.
func TestPush_FromAPeerThatIsBehindSpreadsTheNewerEntry(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		behind := f.nodes[0]
		ahead := f.nodes[1]
		for gen := uint64(1); gen <= 20; gen++ {
			newer := backend.Entry{Stamp: backend.Stamp{Gen: gen, ID: backend.NewID()}, Value: []byte("token"), TTL: time.Hour}
			ahead.gossip.store.Merge(testKey, newer)
			behind.gossip.pushToPeers(t.Context(), testKey, nil)
			f.eventually(2*time.Second, func() error { return checkHeld(newer, f.nodes...) })
		}
		f.wantCalls(0)
	})
}

func TestPush_FromAPeerThatIsNotBehindCausesNoBroadcast(t *testing.T) {
	for name, lifetime := range map[string]time.Duration{
		"the push offers the same entry":        time.Hour,
		"the entry expires too soon to be sent": minReplicatedTTL / 2,
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 2, func(t *testing.T, f *testFleet) {
				sender := f.nodes[0]
				receiver := f.nodes[1]
				entry := backend.Entry{Stamp: backend.Stamp{Gen: 1, ID: backend.NewID()}, Value: []byte("token"), TTL: lifetime}
				sender.gossip.store.Merge(testKey, entry)
				receiver.gossip.store.Merge(testKey, entry)
				broadcasts := &broadcastCounter{Peers: receiver.cluster}
				receiver.gossip.peers.Store(new(Peers(broadcasts)))

				sender.gossip.pushToPeers(t.Context(), testKey, nil)
				if n := broadcasts.count.Load(); n != 0 {
					t.Errorf("the receiver has broadcast %d digests", n)
				}
			})
		})
	}
}
