package gossip

import (
	"testing"
	"time"

	"orthanc-oauth/backend"
)

// replacedCredentials are those of a node that has got another client secret, and so no longer knows the key.
type replacedCredentials struct{ fakeCredentials }

func (replacedCredentials) MAC(string, ...string) []byte { return nil }

// The response can then not be signed, or not be verified. A ban would keep the peer out of the next minute's
// token requests and deletes.
func TestFill_ANewSecretDuringARequestBansNobody(t *testing.T) {
	for name, replaced := range map[string]int{"on the leader": 0, "on the requester": 1} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 2, func(t *testing.T, f *testFleet) {
				f.idp.configure(func(p *fakeProvider) { p.latency = 400 * time.Millisecond })
				time.Sleep(10 * time.Second)
				nodes := f.nodesInOrder()
				leader, requester := nodes[0], nodes[1]
				time.AfterFunc(200*time.Millisecond, func() { nodes[replaced].serveKeys(replacedCredentials{}, testKey) })
				if _, err := requester.fillWant(t.Context(), backend.Want{}); err != nil {
					t.Fatal(err)
				}
				if requester.gossip.suspects.has(leader.cluster.Self().ID) {
					t.Error("the requester has banned the leader")
				}
			})
		})
	}
}
