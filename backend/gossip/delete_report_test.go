package gossip

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/testenv"
)

func mustDeleteWithReport(t *testing.T, b backend.Backend) *backend.DeleteReport {
	t.Helper()
	ctx, report := backend.WithDeleteReport(t.Context())
	if _, err := b.Delete(ctx, testKey); err != nil {
		t.Fatal(err)
	}
	return report
}

func wantUnconfirmed(t *testing.T, report *backend.DeleteReport, want ...backend.Unconfirmed) {
	t.Helper()
	if got := report.Unconfirmed(); !slices.Equal(got, want) {
		t.Errorf("unconfirmed: %v, want %v", got, want)
	}
}

func TestDeleteReport_NamesWhoHasNotConfirmed(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(f *testFleet, n *testNode)
		want  []backend.Unconfirmed
	}{
		"no fault":    {func(*testFleet, *testNode) {}, nil},
		"a hung peer": {func(_ *testFleet, n *testNode) { n.host.Pause() }, []backend.Unconfirmed{{Name: "node2"}}},
		"a suspect": {
			func(f *testFleet, n *testNode) { f.nodes[0].gossip.suspects.add(n.cluster.Self().ID, time.Minute) },
			[]backend.Unconfirmed{{Name: "node2"}},
		},
		"a peer that is no longer a member": {
			func(f *testFleet, n *testNode) { f.killNode(n); f.awaitMembers(2) },
			[]backend.Unconfirmed{{Name: addrOf(2)}},
		},
		"a peer with another secret": {
			func(_ *testFleet, n *testNode) { serveManyKeys(1, n); time.Sleep(5 * time.Second) },
			[]backend.Unconfirmed{{Name: "node2", LacksKey: true}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 3, func(t *testing.T, f *testFleet) {
				f.mustFillAll(1, backend.Stamp{})
				c.fault(f, f.nodes[2])
				wantUnconfirmed(t, mustDeleteWithReport(t, f.nodes[0].gossip), c.want...)
				wantDeleted(t, 1, f.nodes[:2]...)
				mayStillBeUsed := c.want != nil && !c.want[0].LacksKey
				if log := f.nodes[0].warnings.String(); strings.Contains(log, "may still use") != mayStillBeUsed {
					t.Errorf("the token may still be used: %t; warnings:\n%s", mayStillBeUsed, log)
				}
			})
		})
	}
}

// The instance that ran at an address before is still a member.
func TestDeleteReport_LeavesOutTheEarlierInstanceOfARestartedMember(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		old := f.nodes[2]
		defer func() { f.nodes = append(f.nodes, old) }()
		f.killNode(old)
		f.nodes = f.nodes[:2]
		restarted := f.startNode()
		f.awaitMembers(4)
		for _, n := range []*testNode{f.nodes[0], restarted} {
			wantUnconfirmed(t, mustDeleteWithReport(t, n.gossip))
		}
	})
}

func TestClear_DeletesEveryKeyDespiteAHungPeer(t *testing.T) {
	inFleet(t, 3, func(t *testing.T, f *testFleet) {
		keys := serveManyKeys(50, f.nodes...)
		time.Sleep(5 * time.Second)
		f.mustFillKeys(keys, f.nodes...)
		f.net.SetLatency(25 * time.Millisecond)
		f.nodes[2].host.Pause()
		ctx, report := backend.WithDeleteReport(t.Context())
		began := time.Now()
		if err := f.nodes[0].gossip.Clear(ctx); err != nil || time.Since(began) > 3*time.Second {
			t.Errorf("the clear took %v: %v", time.Since(began), err)
		}
		wantUnconfirmed(t, report, backend.Unconfirmed{Name: "node2"})
		if err := checkEmpty(f.nodes[:2]...); err != nil {
			t.Error(err)
		}
		f.nodes[2].host.Resume()
		f.eventually(time.Minute, func() error { return checkEmpty(f.nodes...) })
	})
}

func TestClear_DeletesEveryKeyLocallyIfItsTimeRunsOut(t *testing.T) {
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		keys := serveManyKeys(20, f.nodes...)
		time.Sleep(5 * time.Second)
		f.mustFillKeys(keys, f.nodes...)
		f.nodes[1].host.Pause()
		ctx, cancel := context.WithTimeout(t.Context(), minPeekTimeout/2)
		defer cancel()
		if err := f.nodes[0].gossip.Clear(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
		if err := checkEmpty(f.nodes[0]); err != nil {
			t.Error(err)
		}
	})
}

func checkEmpty(nodes ...*testNode) error {
	for _, n := range nodes {
		if keys := n.gossip.store.Keys(); len(keys) > 0 {
			return errors.New(n.cluster.Self().Name + " still holds " + keys[0])
		}
	}
	return nil
}

// The connections to the peer are full of held requests for the same keys.
func TestClear_IsQuickWhileManyKeysAreAcquired(t *testing.T) {
	testenv.SkipIfShort(t)
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.idp.configure(func(p *fakeProvider) { p.latency = 8 * time.Second })
		keys := serveManyKeys(100, f.nodes...)
		time.Sleep(5 * time.Second)
		var callers sync.WaitGroup
		defer callers.Wait()
		callers.Go(func() { f.mustFillKeys(keys, f.nodes[0]) })
		time.Sleep(time.Second)
		ctx, report := backend.WithDeleteReport(t.Context())
		began := time.Now()
		if err := f.nodes[0].gossip.Clear(ctx); err != nil || time.Since(began) > 2*time.Second {
			t.Errorf("the clear took %v: %v", time.Since(began), err)
		}
		wantUnconfirmed(t, report)
	})
}
