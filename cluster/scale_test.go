package cluster

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestScale_TwentyNodesSeeAllWithinSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestFleet(t)
		nodes := l.startNodes(20)
		defer l.closeAll()
		start := time.Now()
		waitFor(t, 15*time.Second, func() error { return checkMemberCount(20, nodes...) })
		t.Logf("20 nodes see all after %v", time.Since(start))
	})
}
