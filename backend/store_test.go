package backend

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

var testKey = strings.Repeat("0123456789abcdef", 4)

func makeEntry(gen uint64, id byte, ttl time.Duration) Entry {
	return Entry{Gen: gen, ID: ID{id}, Value: []byte{id}, TTL: ttl}
}

func withAge(e Entry, age time.Duration) Entry {
	e.Age = age
	return e
}

// manualClock is a Clock that a test can advance.
type manualClock struct{ *Clock }

func newManualClock() manualClock { return manualClock{&Clock{base: time.Now(), wall: time.Now}} }

func (c manualClock) advance(d time.Duration) { c.suspended.Add(int64(d)) }

// peerMessage is an entry or a floor that reaches a node. Expiry times are on the sender's clock,
// which all nodes share in these tests.
type peerMessage struct {
	entry     Entry
	floor     uint64
	expiresAt time.Duration
}

func (m peerMessage) applyTo(s *Store, now time.Duration) {
	if m.floor > 0 {
		s.Raise(testKey, Floor{Gen: m.floor, TTL: m.expiresAt - now})
		return
	}
	e := m.entry
	e.TTL = m.expiresAt - now
	s.Merge(testKey, e)
}

// messageGenerator draws up to maxLen floors and entries. It uses few generations, so that some
// entries share a generation and differ in their ID.
func messageGenerator(maxLen int) *rapid.Generator[[]peerMessage] {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) peerMessage {
		gen := rapid.Uint64Range(1, 6).Draw(t, "gen")
		m := peerMessage{expiresAt: time.Duration(rapid.IntRange(1, 5).Draw(t, "end")) * time.Hour}
		if rapid.Bool().Draw(t, "is floor") {
			m.floor = gen
			return m
		}
		m.entry = makeEntry(gen, byte(rapid.IntRange(1, 3).Draw(t, "id"))+8*byte(gen), 0)
		return m
	}), 1, maxLen)
}

// stateSnapshot is the part of a key's state that merging affects.
type stateSnapshot struct {
	stamp    Stamp
	floor    uint64
	highest  uint64
	entryTTL time.Duration // rounded to minutes
	floorTTL time.Duration // rounded to minutes
}

func snapshotOf(s *Store) (p stateSnapshot) {
	e, _ := s.Get(testKey)
	f := s.Floor(testKey)
	return stateSnapshot{e.Stamp, f.Gen, s.Highest(testKey), e.TTL.Round(time.Minute), f.TTL.Round(time.Minute)}
}

// pullFrom merges the floor and the entry of b into s, like an exchange between two nodes.
func (s *Store) pullFrom(b *Store) {
	s.Raise(testKey, b.Floor(testKey))
	if e, ok := b.Get(testKey); ok {
		s.Merge(testKey, e)
	}
}

func TestStore_MergingIsIdempotentAndCommutative(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		messages := messageGenerator(12).Draw(t, "messages")
		clock := newManualClock()
		a, b := NewStore(clock.Clock), NewStore(clock.Clock)
		for _, m := range messages {
			m.applyTo(a, 0)
		}
		shuffled := append(append([]peerMessage(nil), messages...), messages...)
		rand.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
		for _, m := range shuffled {
			m.applyTo(b, 0)
		}
		for range 10 {
			if one, other := snapshotOf(a), snapshotOf(b); one != other {
				t.Fatalf("one order gives %+v, the other %+v", one, other)
			}
			clock.advance(time.Hour)
		}
	})
}

func TestStore_MergingIsAssociative(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		clock := NewClock(nil)
		var nodes [6]*Store // two copies each of three states
		for i := range 3 {
			messages := messageGenerator(4).Draw(t, "messages")
			for _, n := range []int{i, i + 3} {
				nodes[n] = NewStore(clock)
				for _, m := range messages {
					m.applyTo(nodes[n], 0)
				}
			}
		}
		nodes[0].pullFrom(nodes[1])
		nodes[0].pullFrom(nodes[2])
		nodes[4].pullFrom(nodes[5])
		nodes[3].pullFrom(nodes[4])
		if one, other := snapshotOf(nodes[0]), snapshotOf(nodes[3]); one != other {
			t.Fatalf("(a+b)+c gives %+v, a+(b+c) %+v", one, other)
		}
	})
}

// The store must never return a deleted entry, whatever the order of the messages and the delays
// between them.
func TestStore_NeverReturnsAnEntryBelowAKnownFloor(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		clock := newManualClock()
		s, now := NewStore(clock.Clock), time.Duration(0)
		var floors []peerMessage
		check := func() {
			e, ok := s.Get(testKey)
			for _, f := range floors {
				if ok && e.Gen <= f.floor && now < f.expiresAt {
					t.Fatalf("at %v: returns %v below the floor %d, which holds until %v", now, e.Stamp, f.floor, f.expiresAt)
				}
			}
		}
		for _, m := range messageGenerator(40).Draw(t, "messages") {
			m.applyTo(s, now)
			if m.floor > 0 {
				floors = append(floors, m)
			}
			check()
			if rapid.Bool().Draw(t, "wait") {
				clock.advance(time.Hour)
				now += time.Hour
				check()
			}
		}
	})
}

func TestStore_EntryAgesAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		s.Merge(testKey, makeEntry(1, 1, time.Minute))
		time.Sleep(20 * time.Second)
		if e, ok := s.Get(testKey); !ok || e.TTL != 40*time.Second {
			t.Fatalf("after 20 s: %v, %v, want 40 s left", e.TTL, ok)
		}
		time.Sleep(40 * time.Second)
		if e, ok := s.Get(testKey); ok {
			t.Fatalf("serves an entry with %v left", e.TTL)
		}
		if got := s.Highest(testKey); got != 1 {
			t.Fatalf("highest generation %d after expiry, want 1", got)
		}
	})
}

func TestStore_OlderLiveEntryReplacesAnExpiredOne(t *testing.T) {
	clock := newManualClock()
	s := NewStore(clock.Clock)
	s.Merge(testKey, makeEntry(5, 5, time.Minute))
	if s.Merge(testKey, makeEntry(4, 4, time.Hour)) {
		t.Fatal("an older entry replaced a live one")
	}
	clock.advance(time.Minute)
	if !s.Merge(testKey, makeEntry(4, 4, time.Hour)) {
		t.Fatal("an expired entry blocks a live one")
	}
}

func TestStore_SameStampKeepsTheLongestRemaining(t *testing.T) {
	s := NewStore(NewClock(nil))
	s.Merge(testKey, makeEntry(1, 1, time.Hour))
	s.Merge(testKey, makeEntry(1, 1, time.Minute))
	if e, _ := s.Get(testKey); e.TTL < 59*time.Minute {
		t.Fatalf("%v left, an aged copy shortened it", e.TTL)
	}
}

func TestStore_RepeatedTokenKeepsTheLaterExpiry(t *testing.T) {
	s := NewStore(NewClock(nil))
	s.Merge(testKey, makeEntry(1, 1, time.Hour))
	s.Merge(testKey, makeEntry(2, 1, time.Minute))
	if e, _ := s.Get(testKey); e.Gen != 2 || e.TTL < 59*time.Minute {
		t.Fatalf("%v with %v left, want generation 2 with the hour of generation 1", e.Stamp, e.TTL)
	}
	s.Merge(testKey, makeEntry(3, 3, time.Minute))
	if e, _ := s.Get(testKey); e.TTL > time.Minute {
		t.Fatalf("a different token with a TTL of one minute has %v left", e.TTL)
	}
}

func TestStore_DropsInvalidEntries(t *testing.T) {
	for name, e := range map[string]Entry{
		"expired":               makeEntry(1, 1, 0),
		"immortal":              makeEntry(1, 1, MaxTTL+1),
		"no stamp":              {Value: []byte("x"), TTL: time.Hour},
		"impossible generation": makeEntry(MaxGen+1, 1, time.Hour),
		"oversized":             {Stamp: Stamp{Gen: 1}, Value: make([]byte, MaxValue+1), TTL: time.Hour},
	} {
		s := NewStore(NewClock(nil))
		if s.Merge(testKey, e) {
			t.Errorf("%s: accepted", name)
		}
		if got := s.Highest(testKey); got != 0 {
			t.Errorf("%s: counted as generation %d", name, got)
		}
	}
	if !NewStore(NewClock(nil)).Merge(testKey, makeEntry(MaxGen, 1, time.Hour)) {
		t.Error("the last generation: refused")
	}
}

// A generation that arrives without an entry may have been forged by a sender without the
// credential.
func TestStore_UnprovenGenerationIsCredibleOnlyWithinALimit(t *testing.T) {
	s := NewStore(NewClock(nil))
	wantMaxCredible := func(want uint64) {
		t.Helper()
		if !s.Credible(testKey, want) || s.Credible(testKey, want+1) {
			t.Errorf("credible %d: %v, the next: %v", want, s.Credible(testKey, want), s.Credible(testKey, want+1))
		}
	}
	wantMaxCredible(maxGenAhead)
	s.Saw(testKey, 1000)
	s.Raise(testKey, Floor{Gen: 2000, TTL: time.Hour})
	wantMaxCredible(maxGenAhead) // otherwise a forger could raise the limit step by step
	s.Merge(testKey, makeEntry(1500, 1, time.Hour))
	wantMaxCredible(1500 + maxGenAhead) // the entry is below the floor, but it still raises the limit
}

func TestWatch_ReportsRefusalsOfOtherNodes(t *testing.T) {
	s := NewStore(NewClock(nil))
	h := s.recordChanges()
	s.startBackoff(testKey, Want{}, s.clock.Now(), &Refusal{Code: "AUTH-003"}) // this node's own refusal: its caller already knows
	if changes := h.takeChanges(); len(changes) != 0 {
		t.Errorf("reported %+v", changes)
	}
	s.AdoptRefusal(testKey, &Refusal{Code: "AUTH-003", RetryAfter: time.Minute})
	if changes := h.takeChanges(); len(changes) != 1 || !changes[0].ReplacementEnded || changes[0].Floor != 0 || !changes[0].Entry.IsZero() {
		t.Errorf("reported %+v", changes)
	}
	want := rejectedBy(Stamp{Gen: 1, ID: ID{1}}, 'x')
	s.Notify(testKey, Change{Replacing: want})
	if changes := h.takeChanges(); len(changes) != 1 || changes[0].Replacing != want {
		t.Errorf("reported %+v", changes)
	}
}

func TestStore_BoundsKeys(t *testing.T) {
	s := NewStore(NewClock(nil))
	for i := range maxKeys + 10 {
		s.Merge(fmt.Sprintf("%064x", i), makeEntry(1, 1, time.Hour))
	}
	if n := len(s.Keys()); n != maxKeys {
		t.Fatalf("%d keys held, want %d", n, maxKeys)
	}
}

func TestStore_KeepsTheHighestKnownAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStore(NewClock(nil))
		s.Merge(testKey, withAge(makeEntry(1, 1, time.Hour), time.Minute))
		time.Sleep(time.Second)
		s.Merge(testKey, makeEntry(1, 1, time.Hour)) // from a node that does not know the age
		if e, _ := s.Get(testKey); e.Age != time.Minute+time.Second {
			t.Fatalf("%v old, want 61 s", e.Age)
		}
		s.Merge(testKey, makeEntry(2, 2, time.Hour))
		if e, _ := s.Get(testKey); e.Age != 0 {
			t.Fatalf("its successor is %v old", e.Age)
		}
	})
}

// changeRecorder records the calls of a watcher.
type changeRecorder struct {
	changes []Change
	keys    map[string]bool
}

func (s *Store) recordChanges() *changeRecorder {
	h := &changeRecorder{keys: map[string]bool{}}
	s.Watch(func(key string, c Change) {
		s.Get(key) // would deadlock if watchers ran under the lock
		h.changes, h.keys[key] = append(h.changes, c), true
	})
	return h
}

// takeChanges returns the changes recorded since its last call.
func (r *changeRecorder) takeChanges() []Change {
	out := r.changes
	r.changes = nil
	return out
}

func TestWatch_ReportsNewerEntriesAndHigherFloors(t *testing.T) {
	s := NewStore(NewClock(nil))
	h, other := s.recordChanges(), s.recordChanges()
	for _, c := range []struct {
		name      string
		do        func()
		gen       uint64 // generation of the reported entry, 0 for none
		id        byte
		wantFloor uint64 // 99 if no change is reported
	}{
		{"the first entry", func() { s.Merge(testKey, makeEntry(2, 2, time.Hour)) }, 2, 2, 0},
		{"the same again, with a longer life", func() { s.Merge(testKey, makeEntry(2, 2, 2*time.Hour)) }, 0, 0, 99},
		{"an older one", func() { s.Merge(testKey, makeEntry(1, 1, time.Hour)) }, 0, 0, 99},
		{"the same generation, a greater id", func() { s.Merge(testKey, makeEntry(2, 3, time.Hour)) }, 2, 3, 0},
		{"the same token again", func() { s.Merge(testKey, makeEntry(3, 3, time.Hour)) }, 3, 3, 0},
		{"an acquisition", func() { s.mustAcquire(t, Want{Stale: Stamp{Gen: 3, ID: ID{3}}}, 4) }, 4, 4, 0},
		{"an entry stored with Set", func() { _ = s.Set(testKey, []byte("x"), time.Hour) }, 5, 0, 0},
		{"a floor below it", func() { s.Raise(testKey, Floor{Gen: 4, TTL: time.Hour}) }, 5, 0, 4},
		{"the same floor", func() { s.Raise(testKey, Floor{Gen: 4, TTL: 2 * time.Hour}) }, 0, 0, 99},
		{"a deletion", func() { s.Delete(testKey) }, 0, 0, 5},
		{"an entry below the floor", func() { s.Merge(testKey, makeEntry(5, 200, time.Hour)) }, 0, 0, 99},
		{"reads", func() { s.Get(testKey); s.Backoff(testKey); s.runningCooldown(testKey, Want{}); s.Saw(testKey, 9) }, 0, 0, 99},
		{"the next one", func() { s.Merge(testKey, makeEntry(10, 10, time.Hour)) }, 10, 10, 5},
	} {
		c.do()
		changes := h.takeChanges()
		if c.wantFloor == 99 {
			if len(changes) != 0 {
				t.Errorf("%s: reported %+v", c.name, changes)
			}
			continue
		}
		switch {
		case len(changes) != 1:
			t.Errorf("%s: reported %+v", c.name, changes)
		case changes[0].Entry.Gen != c.gen || c.id != 0 && changes[0].Entry.ID != (ID{c.id}) || changes[0].Floor != c.wantFloor:
			t.Errorf("%s: reported %+v", c.name, changes[0])
		case c.gen != 0 && changes[0].Entry.TTL <= 0:
			t.Errorf("%s: reported an expired entry", c.name)
		}
	}
	if len(other.changes) != 8 || len(h.keys) != 1 || !h.keys[testKey] {
		t.Errorf("the second watcher was told %d times, the first of %v", len(other.changes), h.keys)
	}
}

// runningCooldown returns the cooldown that the rejection in want has to wait for, or nil.
func (s *Store) runningCooldown(key string, want Want) *CooldownError {
	_, err := s.Decide(key, want)
	p, _ := errors.AsType[*CooldownError](err)
	return p
}

// ask runs fill. If a backoff is running, it returns that backoff's refusal instead.
func (s *Store) ask(ctx context.Context, key string, fill FillFunc) (Acquisition, error) {
	if r := s.Backoff(key); r != nil {
		return Acquisition{}, r
	}
	return s.AskFor(ctx, key, Want{}, fill)
}
