package redis_test

import (
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
)

// loadGenerator is a fleet whose members call Fill continuously.
type loadGenerator struct {
	members                []*redis.Redis
	idp                    fakeProvider
	stop                   chan struct{}
	wg                     sync.WaitGroup
	calls, failed, slowest atomic.Int64
}

// startLoad starts n members with two callers each. Every member has already fetched the token
// once, as in a running fleet.
func startLoad(t *testing.T, cfg redis.Config, n int) *loadGenerator {
	t.Helper()
	l := &loadGenerator{stop: make(chan struct{})}
	for range n {
		m := newMember(t, cfg)
		mustFill(t, m, backend.Stamp{}, l.idp.fill)
		l.members = append(l.members, m)
	}
	for _, m := range l.members {
		for range 2 {
			l.wg.Go(func() { l.callUntilStopped(t, m) })
		}
	}
	return l
}

func (l *loadGenerator) callUntilStopped(t *testing.T, m *redis.Redis) {
	for {
		select {
		case <-l.stop:
			return
		case <-time.After(time.Millisecond):
		}
		began := time.Now()
		if _, err := m.Fill(t.Context(), key, backend.Want{}, l.idp.fill); err != nil {
			l.failed.Add(1)
		}
		l.calls.Add(1)
		storeMax(&l.slowest, int64(time.Since(began)))
	}
}

// awaitRecovery waits until every member is using Redis again and a new member finds the token
// there. It then stops the load and checks the results.
func (l *loadGenerator) awaitRecovery(t *testing.T, cfg redis.Config, began time.Time) {
	t.Helper()
	eventually(t, func() error {
		for _, m := range l.members {
			if ok, reason, _ := m.State(); !ok {
				return errorUnless(false, "still "+reason)
			}
		}
		_, err := getAsNewMember(t, cfg)
		return err
	})
	took := time.Since(began)
	close(l.stop)
	l.wg.Wait()
	t.Logf("%d gets, %d failed, slowest %v; %d acquisitions; settled after %v",
		l.calls.Load(), l.failed.Load(), time.Duration(l.slowest.Load()), l.idp.calls.Load(), took)
	if l.failed.Load() != 0 || l.idp.calls.Load() > 2 {
		t.Error("want none failed and one extra acquisition at most")
	}
}

// awaitOutage waits until some member has noticed the outage.
func (l *loadGenerator) awaitOutage(t *testing.T) {
	t.Helper()
	eventually(t, func() error {
		for _, m := range l.members {
			if ok, _, _ := m.State(); !ok {
				return nil
			}
		}
		return errorUnless(false, "nobody has noticed")
	})
}

// startSentinelGroup starts a master, two replicas and three Sentinels.
func startSentinelGroup(t *testing.T) (master *redistest.Server, cfg redis.Config) {
	t.Helper()
	master, addrs := redistest.StartSentinels(t, "main", "canary", "sentinel-canary")
	return master, redis.Config{Prefix: prefix, Options: redis.Options{
		Mode: redis.ModeSentinel, MasterName: "main", Addrs: addrs, Password: redis.NewSecret("canary"), SentinelPassword: redis.NewSecret("sentinel-canary"),
	}}
}

func TestFailover_SentinelUnderLoad(t *testing.T) {
	t.Parallel()
	master, cfg := startSentinelGroup(t)
	cfg = withGenerousTimeouts(cfg)
	l := startLoad(t, cfg, 5)
	began := time.Now()
	master.Kill()
	l.awaitOutage(t)
	l.awaitRecovery(t, cfg, began)
}

func TestFailover_ClusterMasterUnderLoad(t *testing.T) {
	t.Parallel()
	nodes := redistest.StartCluster(t, 3, 1, redistest.QuickFailover)
	cfg := withGenerousTimeouts(clusterConfigFor(nodes))
	l := startLoad(t, cfg, 5)
	slot, err := strconv.Atoi(nodes[0].Do("CLUSTER", "KEYSLOT", valueKey()))
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	nodes[slot*3/16384].Kill()
	l.awaitOutage(t)
	l.awaitRecovery(t, cfg, began)
}
