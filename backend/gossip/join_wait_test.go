package gossip

import (
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
)

// The token arrives by a push while the new member waits for the membership to settle.
func TestFill_JoiningMemberGetsTheFleetsTokenAtOnce(t *testing.T) {
	inFleet(t, 1, func(t *testing.T, f *testFleet) {
		f.mustFillAll(1, backend.Stamp{})
		for range 3 {
			n, began := f.startNode(), time.Now()
			if _, err := n.fillWant(t.Context(), backend.Want{}); err != nil || time.Since(began) > 300*time.Millisecond {
				t.Errorf("the first token took %v: %v", time.Since(began), err)
			}
		}
		f.wantCalls(1)
	})
}

func TestFill_LoneMemberWaitsOnceForAllKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newFakeProvider()
		idp.latency = 0
		m, keys, _ := startLoneMember(t, fakeCredentials{fill: idp.fillFor(0)})
		began := time.Now()
		for _, key := range keys {
			if _, err := m.Fill(t.Context(), key, backend.Want{}, idp.fillFor(0)); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took != joinTimeout {
			t.Errorf("%d keys took %v, want %v", len(keys), took, joinTimeout)
		}
	})
}
