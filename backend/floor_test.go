package backend

import (
	"testing"
	"time"
)

func TestFloor_CoversEveryIDOfAGenerationForMaxTTL(t *testing.T) {
	clock := newManualClock()
	s := NewStore(clock.Clock)
	if s.Delete(testKey) {
		t.Error("Delete reported an entry in an empty store")
	}
	s.Merge(testKey, makeEntry(3, 9, time.Hour))
	if !s.Delete(testKey) {
		t.Error("Delete reported no entry")
	}
	clock.advance(MaxTTL - time.Minute)
	for _, e := range []Entry{makeEntry(3, 9, time.Hour), makeEntry(3, 200, time.Hour), makeEntry(2, 1, time.Hour)} {
		if s.Merge(testKey, e) {
			t.Errorf("accepted %v, at or below a floor of 3", e.Stamp)
		}
	}
	if f := s.Floor(testKey); f.Gen != 3 || f.TTL > time.Minute {
		t.Errorf("floor %+v", f)
	}
	clock.advance(time.Minute)
	if f := s.Floor(testKey); f != (Floor{}) {
		t.Errorf("floor %+v is kept longer than any entry below it can live", f)
	}
	if !s.Merge(testKey, makeEntry(3, 9, time.Hour)) {
		t.Error("an expired floor still blocks an entry")
	}
}

func TestFloor_RisesToTheHighestGenerationSeen(t *testing.T) {
	s := NewStore(NewClock(nil))
	s.Merge(testKey, makeEntry(3, 3, time.Hour))
	s.Saw(testKey, 7)
	s.Delete(testKey)
	if f := s.Floor(testKey); f.Gen != 7 {
		t.Errorf("floor %d, want 7", f.Gen)
	}
	if err := s.Set(testKey, []byte("new"), time.Hour); err != nil {
		t.Fatal(err)
	}
	if e, ok := s.Get(testKey); !ok || e.Gen != 8 {
		t.Errorf("set %v, %v, want generation 8", e.Stamp, ok)
	}
}

// One node deletes at generation 10. Twelve hours later another node, which was cut off, deletes at
// generation 3. The entries that the second node deleted may still be unexpired when the first
// floor would be forgotten.
func TestFloor_LowerFloorWithALongerTTLExtendsIt(t *testing.T) {
	clock := newManualClock()
	s := NewStore(clock.Clock)
	s.Raise(testKey, Floor{Gen: 10, TTL: 12 * time.Hour})
	s.Raise(testKey, Floor{Gen: 3, TTL: 24 * time.Hour})
	clock.advance(13 * time.Hour)
	if s.Merge(testKey, makeEntry(2, 2, time.Hour)) {
		t.Error("a deleted entry came back")
	}
}

func TestFloor_RaiseReportsWhetherItRose(t *testing.T) {
	s := NewStore(NewClock(nil))
	for _, c := range []struct {
		floor  Floor
		higher bool
		gen    uint64
		ttl    time.Duration
	}{
		{Floor{}, false, 0, 0},
		{Floor{Gen: 4}, false, 0, 0},
		{Floor{Gen: 4, TTL: time.Hour}, true, 4, time.Hour},
		{Floor{Gen: 4, TTL: time.Hour}, false, 4, time.Hour},
		{Floor{Gen: 4, TTL: time.Minute}, false, 4, time.Hour},
		{Floor{Gen: 4, TTL: 2 * time.Hour}, false, 4, 2 * time.Hour},
		{Floor{Gen: 3, TTL: time.Hour}, false, 4, 2 * time.Hour},
		{Floor{Gen: 5, TTL: 100 * MaxTTL}, true, 5, MaxTTL},
		{Floor{Gen: 1 << 63, TTL: time.Hour}, true, MaxGen, MaxTTL},
		{Floor{Gen: 1 << 63, TTL: time.Hour}, false, MaxGen, MaxTTL},
	} {
		if got := s.Raise(testKey, c.floor); got != c.higher {
			t.Errorf("%+v is higher: %v", c.floor, got)
		}
		if f := s.Floor(testKey); f.Gen != c.gen || f.TTL.Round(time.Minute) != c.ttl {
			t.Errorf("after %+v: %+v", c.floor, f)
		}
	}
}
