package redis_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
)

func floorKey() string { return valueKey() + ":floor" }

// floorValue is a floor as it stands in Redis.
func floorValue(gen uint64) string { return fmt.Sprintf("%016x", gen) }

// checkMiss demands that a member has nothing to serve.
func checkMiss(m *redis.Redis) error {
	e, err := m.Get(context.Background(), key)
	if errors.Is(err, backend.ErrMiss) {
		return nil
	}
	return fmt.Errorf("serves %v (%w)", e.Stamp, err)
}

func mustDelete(t *testing.T, m *redis.Redis) {
	t.Helper()
	if existed, err := m.Delete(t.Context(), key); !existed || err != nil {
		t.Fatalf("delete: %v, %v", existed, err)
	}
	if err := checkMiss(m); err != nil {
		t.Fatal(err)
	}
}

// watchFloor notes the floors that a member tells of.
func watchFloor(m *redis.Redis) (highest func() uint64) {
	var mu sync.Mutex
	var floor uint64
	m.Watch(func(_ string, c backend.Change) {
		mu.Lock()
		defer mu.Unlock()
		floor = max(floor, c.Floor)
	})
	return func() uint64 {
		mu.Lock()
		defer mu.Unlock()
		return floor
	}
}

// 1. A acquires.
// 2. The floor rises above the generation that A will choose, and A hears nothing
// of it.
// 3. A stores the same acquisition above the floor: the provider is asked once.
func TestDelete_AcquisitionIsStoredAboveAFloorThatRoseMeanwhile(t *testing.T) {
	s := redistest.Start(t)
	a := newMember(t, configFor(s))
	a.SetKeys(nil)
	p := &fakeProvider{}
	e := mustFill(t, a, backend.Stamp{}, func(ctx context.Context) (backend.Seal, error) {
		s.Do("SET", floorKey(), floorValue(7), "PX", "3600000")
		return p.fill(ctx)
	})
	if e.Gen != 8 {
		t.Errorf("generation %d above the floor 7", e.Gen)
	}
	awaitStored(t, s, e.Stamp)
	if s.Do("EXISTS", valueKey()+":lock") != "0" {
		t.Error("the lock is still held")
	}
	p.wantCalls(t, 1)
}

// 1. A token is deleted.
// 2. Redis fails over to a replica that has not got that yet: the entry is back,
// and the floor is not there.
// 3. A, which knows of the floor, does not serve it, and once it has asked Redis
// nobody is given it.
func TestDelete_FloorThatRedisLostIsWrittenBack(t *testing.T) {
	for name, lose := range map[string]func(s *redistest.Server){
		"failover": func(s *redistest.Server) {
			s.Do("DEL", floorKey())
			s.Do("COPY", "kept", valueKey(), "REPLACE")
		},
		"all data": func(s *redistest.Server) { s.Do("FLUSHALL") },
	} {
		t.Run(name, func(t *testing.T) {
			s := redistest.Start(t)
			a := newMember(t, configFor(s))
			p := &fakeProvider{}
			first := mustFill(t, a, backend.Stamp{}, p.fill)
			s.Do("COPY", valueKey(), "kept")
			mustDelete(t, a)
			lose(s)
			if err := checkMiss(a); err != nil {
				t.Error(err)
			}
			second := mustFill(t, a, backend.Stamp{}, p.fill)
			if floor := s.Do("GET", floorKey()); floor != floorValue(first.Gen) {
				t.Errorf("the floor is %q, want %d", floor, first.Gen)
			}
			for _, m := range []*redis.Redis{a, newMember(t, configFor(s))} {
				if e := mustFill(t, m, backend.Stamp{}, p.fill); e.Stamp != second.Stamp {
					t.Errorf("serves %v, want %v", e.Stamp, second.Stamp)
				}
			}
			p.wantCalls(t, 2)
		})
	}
}

// A Redis that has lost its data restarts before anybody asks it for anything; the
// node that knows the floor holds nothing above it.
func TestDelete_FloorIsWrittenBackAfterAnUnnoticedRestart(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	a := newMember(t, configFor(s))
	first := mustFill(t, a, backend.Stamp{}, (&fakeProvider{}).fill)
	mustDelete(t, a)
	awaitSubscribers(t, s, 1)
	s.Kill()
	s.Run()
	eventually(t, func() error {
		floor := s.Do("GET", floorKey())
		return errorUnless(floor == floorValue(first.Gen), fmt.Sprintf("the floor is %q", floor))
	})
}

// 1. Redis is away from A, which is told to delete.
// 2. A has Redis again, and nobody asks A for anything.
// 3. The floor is in Redis, and B, which has served the token so far, is told.
func TestDelete_WithoutRedisHoldsHereAndReachesAllOnceItIsBack(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	var wire cuttableLink
	cfg := configFor(s)
	cfg.Options.Dial = wire.dial
	a, b := newMember(t, cfg), newMember(t, configFor(s))
	knownFloor := watchFloor(b)
	p := &fakeProvider{}
	first := mustFill(t, a, backend.Stamp{}, p.fill)
	mustFill(t, b, backend.Stamp{}, p.fill)
	wire.disconnect()
	if existed, err := a.Delete(t.Context(), key); !existed || err == nil {
		t.Errorf("delete without redis: %v, %v", existed, err)
	}
	if err := checkMiss(a); err != nil {
		t.Error(err)
	}
	if e, err := b.Get(t.Context(), key); err != nil || e.Stamp != first.Stamp {
		t.Errorf("b has %v (%v)", e.Stamp, err)
	}
	wire.reconnect()
	eventually(t, func() error { return errorUnless(knownFloor() >= first.Gen, "b has not heard of the floor") })
	if err := checkMiss(b); err != nil {
		t.Error(err)
	}
	if raw := s.Do("GET", valueKey()); raw != "" {
		t.Errorf("redis still holds %q", raw)
	}
	p.wantCalls(t, 1)
}

// Redis has lost what is to be cleared; the nodes that hold it would give it back.
func TestClear_DeletesEntriesThatRedisHasLost(t *testing.T) {
	s := redistest.Start(t)
	a, b := newMember(t, configFor(s)), newMember(t, configFor(s))
	knownFloor := watchFloor(b)
	p := &fakeProvider{}
	first := mustFill(t, a, backend.Stamp{}, p.fill)
	mustFill(t, b, backend.Stamp{}, p.fill)
	s.Do("DEL", valueKey())
	if err := a.Clear(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error { return errorUnless(knownFloor() >= first.Gen, "b has not heard of the floor") })
	if e := mustFill(t, b, backend.Stamp{}, p.fill); e.Stamp == first.Stamp {
		t.Error("b gives back what was cleared")
	}
	p.wantCalls(t, 2)
}

// Whoever complains about what has been deleted finds nothing in service, so no
// pause keeps it from what anybody else would be given.
func TestDelete_LiftsTheCooldown(t *testing.T) {
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	p := &fakeProvider{}
	first := mustFill(t, m, backend.Stamp{}, p.fill)
	second := mustReplace(t, m, rejectedBy(first.Stamp, serverX), p.fill)
	mustHitCooldown(t, m, rejectedBy(second.Stamp, serverX))
	mustDelete(t, m)
	mustReplace(t, m, rejectedBy(second.Stamp, serverX), p.fill)
	s.Kill()
	m.Delete(t.Context(), key) // redis is away
	mustReplace(t, m, rejectedBy(second.Stamp, serverX), p.fill)
	p.wantCalls(t, 4)
}

// A Redis that takes no writes does not take the floor, and what lies above it is
// found there all the same.
func TestDelete_UnwritableFloorDoesNotBlockReads(t *testing.T) {
	s := redistest.Start(t)
	a, b := newMember(t, configFor(s)), newMember(t, configFor(s))
	a.SetKeys(nil) // hears nothing
	p := &fakeProvider{}
	first := mustFill(t, a, backend.Stamp{}, p.fill)
	mustDelete(t, a)
	second := mustFill(t, b, backend.Stamp{}, p.fill)
	s.Do("DEL", floorKey())
	s.Do("REPLICAOF", "127.0.0.1", "1")
	if e := mustFill(t, a, first.Stamp, p.fill); e.Stamp != second.Stamp {
		t.Errorf("got %v, want %v", e.Stamp, second.Stamp)
	}
	p.wantCalls(t, 2)
}

// A node that has seen nothing deletes what Redis holds, and so what others do.
func TestDelete_ByANodeThatHasSeenNothing(t *testing.T) {
	s := redistest.Start(t)
	a := newMember(t, configFor(s))
	p := &fakeProvider{}
	e := mustFill(t, a, backend.Stamp{}, p.fill)
	e = mustFill(t, a, e.Stamp, p.fill)
	b := newMember(t, configFor(s))
	b.SetKeys(nil)
	mustDelete(t, b)
	if floor := s.Do("GET", floorKey()); floor != floorValue(e.Gen) {
		t.Errorf("the floor is %q, want %d", floor, e.Gen)
	}
	eventually(t, func() error { return checkMiss(a) })
	mustFill(t, a, backend.Stamp{}, p.fill)
	p.wantCalls(t, 3)
}

// Whoever can write to Redis can put any generation there. Deleting what is forged
// leaves no floor above which nothing can be acquired.
func TestDelete_ForgedValueRaisesNoFloor(t *testing.T) {
	s := redistest.Start(t)
	m := newMember(t, configFor(s))
	s.Do("SET", valueKey(), "oo1 "+floorValue(backend.MaxGen-1)+" "+strings.Repeat("f", 32)+"\nforged", "PX", "3600000")
	if existed, err := m.Delete(t.Context(), key); existed || err != nil {
		t.Errorf("delete: %v, %v", existed, err)
	}
	if n := s.Do("EXISTS", valueKey(), floorKey()); n != "0" {
		t.Errorf("%s keys are left", n)
	}
	p := &fakeProvider{}
	e := mustFill(t, m, backend.Stamp{}, p.fill)
	awaitStored(t, s, e.Stamp)
	p.wantCalls(t, 1)
}

// A floor that a node gives back keeps what was there for as long as it would have
// been.
func TestDelete_RaisedFloorExpiresNoSooner(t *testing.T) {
	s := redistest.Start(t)
	a := newMember(t, configFor(s))
	p := &fakeProvider{}
	mustFill(t, a, mustFill(t, a, backend.Stamp{}, p.fill).Stamp, p.fill)
	mustDelete(t, a)
	s.Do("SET", floorKey(), floorValue(1), "PX", strconv.FormatInt(2*backend.MaxTTL.Milliseconds(), 10))
	mustFill(t, a, backend.Stamp{}, p.fill)
	left, err := strconv.ParseInt(s.Do("PTTL", floorKey()), 10, 64)
	if floor := s.Do("GET", floorKey()); floor != floorValue(2) || err != nil || left <= backend.MaxTTL.Milliseconds() {
		t.Errorf("the floor is %q for %d ms (%v)", floor, left, err)
	}
}

// invariantScript says what is wrong with a key.
const invariantScript = `
local v, f = redis.call('GET', KEYS[1]), redis.call('GET', KEYS[2])
if v and f and string.sub(v, 5, 20) <= f then return string.sub(v, 5, 53) .. ' lies below the floor ' .. f end
return 'fine'`

// Three nodes do all that they can at once, while what Redis holds is judged.
func TestDelete_ValueLiesAboveTheFloorAtAnyTime(t *testing.T) {
	s := redistest.Start(t)
	p := &fakeProvider{}
	var work sync.WaitGroup
	for i := range 3 {
		m := newMember(t, configFor(s))
		work.Go(func() { runRandomOperations(t, m, backend.Server{byte(i)}, p) })
	}
	done := make(chan struct{})
	go func() { work.Wait(); close(done) }()
	checks := 0
	for floors := map[string]bool{}; ; checks++ {
		if verdict := s.Do("EVAL", invariantScript, "2", valueKey(), floorKey()); verdict != "fine" {
			t.Errorf("after %d looks: %s", checks, verdict)
		}
		floors[s.Do("GET", floorKey())] = true
		select {
		case <-done:
			if len(floors) < 10 {
				t.Errorf("%d looks saw %d floors: nothing was judged", checks, len(floors))
			}
			return
		default:
		}
	}
}

// runRandomOperations does everything in turn.
func runRandomOperations(t *testing.T, m *redis.Redis, server backend.Server, p *fakeProvider) {
	var last backend.Entry
	for range 150 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		var err error
		switch rand.N(6) {
		case 0:
			_, err = m.Delete(ctx, key)
		case 1:
			err = m.Clear(ctx)
		case 2:
			err = m.Set(ctx, key, []byte("x"), lifetime)
		case 3:
			last, err = m.Fill(ctx, key, rejectedBy(last.Stamp, server), p.fill)
		default:
			last, err = m.Fill(ctx, key, backend.Want{Stale: last.Stamp}, p.fill)
		}
		cancel()
		if err != nil && !isCooldownError(err) && !strings.Contains(err.Error(), "another node was first") {
			t.Errorf("after %v: %v", last.Stamp, err)
		}
	}
}
