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
			b.Refused(refusedAt, 0, c.own)
		}
		if c.hasToken {
			b.Granted(refusedAt + time.Second)
		}
		now := refusedAt + c.after
		binds := b.adoptFromPeer(now, &Refusal{Code: "AUTH-001", Reach: Unanswered, NodeSpecific: true, RetryAfter: 30 * time.Second})
		var got time.Duration
		if left := b.Left(now); left != nil {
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
