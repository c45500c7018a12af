package cluster

import (
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func sortedTestKeys(count int) (keys []string) {
	for i := range count {
		keys = append(keys, testKey(i))
	}
	slices.Sort(keys)
	return keys
}

// countNewConnsOfBurst sends as many requests at once as a node has connections to one peer.
func countNewConnsOfBurst(t *testing.T, from, to *Cluster) int {
	var opened atomic.Int32
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(conn httptrace.GotConnInfo) {
		if !conn.Reused {
			opened.Add(1)
		}
	}})
	var requests sync.WaitGroup
	for range maxOutboundPerPeer {
		requests.Go(func() {
			if err := postAndCheck(ctx, from, to, "body"); err != nil {
				t.Error(err)
			}
		})
	}
	requests.Wait()
	synctest.Wait()
	return int(opened.Load())
}

func TestManyKeys_ConnectionsAreKeptBetweenBursts(t *testing.T) {
	for name, c := range map[string]struct{ initialKeys, laterKeys, wantNew int }{
		"few keys":                   {1, 3, maxOutboundPerPeer - 2},
		"many keys from the start":   {100, 0, 0},
		"many keys during the burst": {1, 100, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tf := newTestFleet(t)
				defer tf.closeAll()
				nodes := tf.startNodes(2, func(cfg *Config) {
					cfg.Keys = sortedTestKeys(c.initialKeys)
					cfg.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						time.Sleep(100 * time.Millisecond)
						echoHandler(w, r)
					})
				})
				time.Sleep(5 * time.Second)
				if c.laterKeys > 0 {
					time.AfterFunc(50*time.Millisecond, func() { nodes[0].SetKeys(sortedTestKeys(c.laterKeys)) })
					countNewConnsOfBurst(t, nodes[0], nodes[1])
				}
				countNewConnsOfBurst(t, nodes[0], nodes[1])
				if got := countNewConnsOfBurst(t, nodes[0], nodes[1]); got != c.wantNew {
					t.Errorf("the next burst has opened %d connections, want %d", got, c.wantNew)
				}
			})
		})
	}
}

func TestManyKeys_CheckOfAMemberEndsAtItsLastProof(t *testing.T) {
	keys := sortedTestKeys(1000)
	for name, c := range map[string]struct {
		membersKeys          []string
		wantProven, wantMACs int
	}{
		"the same keys":     {keys, maxCredentialProofs, maxCredentialProofs},
		"only the last key": {keys[len(keys)-1:], 1, len(keys)},
		"no key":            {nil, 0, 0},
	} {
		macs := 0
		node := &Cluster{cfg: &Config{MAC: func(key string, fields ...string) []byte {
			macs++
			return allCredentials(key, fields...)
		}}}
		node.keys.Store(&keys)
		member := Member{ID: "peer"}
		var proofs []credentialProof
		for _, key := range c.membersKeys {
			proof, _ := node.credentialProofOf(key, member)
			proofs = append(proofs, proof)
		}
		member.Meta = member.Meta.withProofs(proofs)
		macs = 0
		if proven := len(node.withProvenKeys(member).proven); proven != c.wantProven || macs != c.wantMACs {
			t.Errorf("%s: %d keys are proven with %d MACs, want %d with %d", name, proven, macs, c.wantProven, c.wantMACs)
		}
	}
}
