package redis_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/testenv"
)

func firstKeys(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = keyOf(i)
	}
	return keys
}

// mustFillAll asks all members at once for entries of all keys that are newer than those in stale. It
// returns the stamps that the first member has got.
func mustFillAll(t *testing.T, keys []string, stale map[string]backend.Stamp, p *fakeProvider, members ...*redis.Redis) map[string]backend.Stamp {
	t.Helper()
	var mu sync.Mutex
	stamps := make(map[string]backend.Stamp)
	var callers sync.WaitGroup
	for _, m := range members {
		for _, key := range keys {
			callers.Go(func() {
				e, err := m.Fill(t.Context(), key, backend.Want{Stale: stale[key]}, p.fill)
				if err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				if m == members[0] {
					stamps[key] = e.Stamp
				}
			})
		}
	}
	callers.Wait()
	return stamps
}

func TestBatch_ManyKeysOnADistantServerAreNoOutage(t *testing.T) {
	testenv.SkipIfShort(t)
	withDistantFleet(t, longRoundTrip, redis.Options{}, func(t *testing.T, f *distantFleet) {
		keys := firstKeys(500)
		f.a.SetKeys(keys)
		f.b.SetKeys(keys)
		time.Sleep(20 * time.Second) // The first pings open the connections.
		p := &fakeProvider{delay: 1500 * time.Millisecond}
		first := mustFillAll(t, keys, nil, p, f.a, f.b)
		p.wantCalls(t, len(keys))
		mustFillAll(t, keys, first, p, f.a, f.b)
		p.wantCalls(t, 2*len(keys))
		f.wantNoWarning(t)
	})
}

// Redis does not respond for longer than one timeout, and for less than two.
func TestBatch_OnePauseIsOneFailure(t *testing.T) {
	for name, pauseAt := range map[string]time.Duration{
		"while the locks are taken":   30 * time.Millisecond,
		"while the tokens are stored": 530 * time.Millisecond,
	} {
		t.Run(name, func(t *testing.T) {
			withDistantFleet(t, 20*time.Millisecond, redis.Options{}, func(t *testing.T, f *distantFleet) {
				time.AfterFunc(pauseAt, func() { f.link.pauseFor(300 * time.Millisecond) })
				p := &fakeProvider{delay: 500 * time.Millisecond}
				mustFillAll(t, firstKeys(200), nil, p, f.a, f.b)
				p.wantCalls(t, 200)
				if !strings.Contains(f.log.String(), "reason=timeout") {
					t.Error("no operation has timed out")
				}
			})
		})
	}
}

// The callers arrive one after the other, so that most of them find their lane busy.
func TestBatch_HungServerDelaysNoCallerByMoreThanHalfASecond(t *testing.T) {
	withHungRedis(t, func(t *testing.T, m *redis.Redis) {
		m.Prepare()
		p := &fakeProvider{}
		var callers sync.WaitGroup
		for _, key := range firstKeys(1000) {
			callers.Go(func() {
				began := time.Now()
				_, err := m.Fill(t.Context(), key, backend.Want{}, p.fill)
				if took := time.Since(began); err != nil || took > 500*time.Millisecond {
					t.Errorf("took %v, error %v", took, err)
				}
			})
			time.Sleep(3 * time.Millisecond)
		}
		callers.Wait()
	})
}

func TestBatch_HungMasterDoesNotHoldUpTheOthers(t *testing.T) {
	t.Parallel()
	nodes := redistest.StartCluster(t, 2, 0)
	cfg := withGenerousTimeouts(clusterConfigFor(nodes))
	m := newMember(t, cfg)
	p := &fakeProvider{}
	keyOn := make(map[*redistest.Server]string)
	for _, key := range firstKeys(20) {
		mustFillAll(t, []string{key}, nil, p, m)
		for _, n := range nodes {
			if n.Do("EXISTS", prefix+"{"+key+"}") == "1" {
				keyOn[n] = key
			}
		}
	}
	paused, working := nodes[0], nodes[1]
	paused.Do("CLIENT", "PAUSE", "600000", "WRITE")
	var blocked sync.WaitGroup
	blocked.Go(func() { m.Get(t.Context(), keyOn[paused]) })
	awaitBusyLane(t, m, 0)
	if e, err := m.Get(t.Context(), keyOn[working]); err != nil || e.From != backend.FromRedis {
		t.Errorf("the entry comes from %v: %v", e.From, err)
	}
	if ok, reason, _ := m.State(); !ok {
		t.Errorf("the read has waited for the other master's %s", reason)
	}
	paused.Do("CLIENT", "UNPAUSE")
	blocked.Wait()
}

// awaitBusyLane waits until one lane of m is busy, and a number of calls wait for it.
func awaitBusyLane(t *testing.T, m *redis.Redis, wantQueued int) {
	t.Helper()
	eventually(t, func() error {
		busy, queued := m.CallerLanes()
		return errorUnless(busy == 1 && queued == wantQueued, fmt.Sprintf("%d lanes are busy, and %d calls are queued", busy, queued))
	})
}

// runAsOneBatch holds the lane of m with a read, until all calls wait for it.
func runAsOneBatch(t *testing.T, s *redistest.Server, m *redis.Redis, calls ...func()) {
	t.Helper()
	s.Do("CLIENT", "PAUSE", "600000", "WRITE")
	var all sync.WaitGroup
	all.Go(func() { m.Get(t.Context(), key) })
	awaitBusyLane(t, m, 0)
	for _, call := range calls {
		all.Go(call)
	}
	awaitBusyLane(t, m, len(calls))
	s.Do("CLIENT", "UNPAUSE")
	all.Wait()
}

// Redis has not seen the script before, and the ACL denies one of the keys.
func TestBatch_EachCallGetsItsOwnResult(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	const allowed = 4
	s.Do("ACL", "SETUSER", "oauth", "on", ">pw", "+@all", "&*", "~"+valueKey()+"*", "~"+prefix+"{*[0-3]}*")
	cfg := configFor(s)
	cfg.Options.Username = "oauth"
	cfg.Options.Password = redis.NewSecret("pw")
	m := newMember(t, cfg)
	mustFillAll(t, []string{keyOf(1), keyOf(3)}, nil, &fakeProvider{}, newMember(t, configFor(s)))
	var deletes []func()
	for i := range allowed + 1 {
		deletes = append(deletes, func() {
			existed, err := m.Delete(t.Context(), keyOf(i))
			if existed != (i%2 == 1) || (err == nil) != (i < allowed) {
				t.Errorf("key %d: existed: %v, error %v", i, existed, err)
			}
		})
	}
	runAsOneBatch(t, s, m, deletes...)
}

func TestBatch_CallRunsAfterItsCallerHasGivenUp(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	s.Do("CLIENT", "PAUSE", "600000", "WRITE")
	var read sync.WaitGroup
	defer read.Wait()
	read.Go(func() { m.Get(t.Context(), keyOf(1)) })
	awaitBusyLane(t, m, 0)
	ctx, cancel := context.WithCancel(t.Context())
	var remove sync.WaitGroup
	remove.Go(func() { m.Delete(ctx, key) })
	awaitBusyLane(t, m, 1)
	cancel()
	remove.Wait()
	s.Do("CLIENT", "UNPAUSE")
	eventually(t, func() error { return errorUnless(s.Do("EXISTS", valueKey()+":floor") == "1", "Redis has no floor") })
}

func TestBatch_CloseReleasesTheWaitingCallers(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	s.Do("CLIENT", "PAUSE", "600000", "WRITE")
	var reads sync.WaitGroup
	for _, key := range firstKeys(200) {
		reads.Go(func() {
			if _, err := m.Get(t.Context(), key); err == nil {
				t.Error("no error")
			}
		})
	}
	awaitBusyLane(t, m, 199)
	if err := m.Close(t.Context()); err != nil {
		t.Error(err)
	}
	reads.Wait()
}
