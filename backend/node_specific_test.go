package backend

import (
	"testing"
	"time"
)

func TestBackoff_APeersNodeSpecificRefusalBindsOnlyARefusedNode(t *testing.T) {
	const refusedAt = time.Hour
	withdrawnKey := Refusal{Code: "AUTH-001", NodeSpecific: true, RetryAfter: 30 * time.Second}
	throttle := Refusal{Code: "AUTH-003", RetryAfter: 30 * time.Second}
	for name, c := range map[string]struct {
		own      *Refusal
		hasToken bool          // A peer has got a token since this node's refusal.
		after    time.Duration // from this node's refusal to the peer's
		want     time.Duration
	}{
		"never refused":           {nil, false, time.Minute, 0},
		"only throttled":          {&throttle, false, time.Minute, 0},
		"refused a minute ago":    {&withdrawnKey, false, time.Minute, 10 * time.Second},
		"refused before a token":  {&withdrawnKey, true, time.Minute, 0},
		"its turn comes in 3 s":   {&withdrawnKey, false, refusalMemory - 3*time.Second, 3 * time.Second},
		"refused six minutes ago": {&withdrawnKey, false, 6 * time.Minute, 0},
	} {
		var b Backoff
		if c.own != nil {
			b.recordRefusal(refusedAt, 0, c.own)
		}
		if c.hasToken {
			b.recordGrant(refusedAt + time.Second)
		}
		now := refusedAt + c.after
		binds := b.adoptFromPeer(now, &Refusal{Code: "AUTH-001", Reach: Unanswered, NodeSpecific: true, RetryAfter: 30 * time.Second})
		var got time.Duration
		if left := b.left(now); left != nil {
			got = left.RetryAfter
		}
		if got != c.want || binds != (c.want > 0) {
			t.Errorf("%s: waits %v (binds: %v), want %v", name, got, binds, c.want)
		}
		if b.ordered.activeRefusal(now) != nil {
			t.Errorf("%s: an operator has to wait", name)
		}
	}
}

// The first refusal of a client whose token is still valid gets a short backoff. Without its mark, peers would
// count it as a request without a response, and one broken proxy besides would stop the fleet.
func TestStore_FirstRefusalOfAValidClientStaysNodeSpecific(t *testing.T) {
	clock := newManualClock()
	s := NewStore(clock.Clock)
	s.Merge(testKey, makeEntry(1, 1, time.Hour))
	got := s.startBackoff(testKey, Want{}, clock.Now(), &Refusal{Code: "AUTH-001", Client: true, NodeSpecific: true, RetryAfter: 30 * time.Second})
	if got.Reach != Unanswered || !got.NodeSpecific {
		t.Errorf("got %#v", got)
	}
}
