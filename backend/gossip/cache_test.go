package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/memnet"
)

func TestCache_MethodsReachTheFleetRightAfterTheStart(t *testing.T) {
	for name, c := range map[string]struct {
		call func(context.Context, *Gossip) error
		want string // the value of the running node afterwards
	}{
		"Get":    {func(ctx context.Context, g *Gossip) error { _, err := g.Get(ctx, testKey); return err }, "token 2"},
		"Set":    {func(ctx context.Context, g *Gossip) error { return g.Set(ctx, testKey, []byte("new"), time.Hour) }, "new"},
		"Delete": {func(ctx context.Context, g *Gossip) error { _, err := g.Delete(ctx, testKey); return err }, ""},
		"Clear":  {func(ctx context.Context, g *Gossip) error { return g.Clear(ctx) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 1, func(t *testing.T, f *testFleet) {
				f.mustFillAll(1, f.mustFillAll(1, backend.Stamp{}).Stamp)
				ctx, report := backend.WithDeleteReport(t.Context())
				if err := c.call(ctx, f.startNode().gossip); err != nil || len(report.Unconfirmed()) > 0 {
					t.Errorf("error %v, unconfirmed: %v", err, report.Unconfirmed())
				}
				if e, _ := f.nodes[0].gossip.store.Get(testKey); string(e.Value) != c.want {
					t.Errorf("the running node has %q, want %q", e.Value, c.want)
				}
			})
		})
	}
}

// startLoneMember starts a member whose only peer does not exist. Its keys have a common prefix.
func startLoneMember(t *testing.T, credentials backend.Credentials) (m *Member, keys []string, logged *logtest.Buffer) {
	t.Helper()
	logged = new(logtest.Buffer)
	m, err := NewMember(cluster.Config{
		BindAddr: addrOf(0), BindPort: 7946, Peers: []string{addrOf(1)}, Secrets: [][]byte{testSecret},
		Log: logged.Logger(slog.LevelWarn), Network: memnet.New(1).Host(addrOf(0)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeMember(m) })
	for i := range 20 {
		keys = append(keys, fmt.Sprintf("%064x", i))
	}
	if err := m.Serve(keys, credentials); err != nil {
		t.Fatal(err)
	}
	return m, keys, logged
}

func TestCache_LoneMemberWaitsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, keys, logged := startLoneMember(t, fakeCredentials{fill: newFakeProvider().fillFor(0)})
		began := time.Now()
		for _, key := range keys {
			_, existsErr := m.Exists(t.Context(), key)
			if err := errors.Join(existsErr, m.Set(t.Context(), key, []byte("value"), time.Hour), m.Clear(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took != joinTimeout {
			t.Errorf("the calls took %v, want %v; log:\n%s", took, joinTimeout, logged)
		}
	})
}

func TestClear_OnALoneMemberDeletesEveryKeyWithinAShortDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, keys, logged := startLoneMember(t, fakeCredentials{fill: newFakeProvider().fillFor(0)})
		for _, key := range keys {
			m.store.Set(key, []byte("value"), time.Hour)
		}
		ctx, cancel := context.WithTimeout(t.Context(), joinTimeout/10)
		defer cancel()
		if err := m.Clear(ctx); err != nil || len(m.store.Keys()) != 0 || logged.CountLines("deleted only on this instance") != 1 {
			t.Errorf("error %v, %d keys left, log:\n%s", err, len(m.store.Keys()), logged)
		}
	})
}

// The peer still counts as a member, so the state of the cluster does not show the problem.
func TestDelete_ReportsThatNoPeerHasResponded(t *testing.T) {
	inFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.mustFillAll(1, backend.Stamp{})
		f.killNode(f.nodes[1])
		ctx, report := backend.WithDeleteReport(t.Context())
		if existed, err := f.nodes[0].gossip.Delete(ctx, testKey); !existed || err != nil {
			t.Errorf("existed: %v, error %v", existed, err)
		}
		wantUnconfirmed(t, report, backend.Unconfirmed{Name: "node1"})
	})
}
