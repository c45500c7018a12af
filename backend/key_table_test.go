package backend

import (
	"fmt"
	"testing"
	"time"
)

func numberedKeys(prefix string, count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprint(prefix, i))
	}
	return keys
}

func mergeKeys(s *Store, keys []string) {
	for _, key := range keys {
		s.Merge(key, makeEntry(1, 1, time.Hour))
	}
}

func wantHeld(t *testing.T, s *Store, keys []string, want int) {
	t.Helper()
	held := 0
	for _, key := range keys {
		if _, ok := s.Get(key); ok {
			held++
		}
	}
	if held != want {
		t.Errorf("%d of the keys from %s on are held, want %d", held, keys[0], want)
	}
}

func TestReserve_OtherKeysAreBoundedAndEvictNoReservedKey(t *testing.T) {
	for _, count := range []int{3, 2 * maxKeys} {
		s := NewStore(NewClock(nil))
		reserved := numberedKeys("reserved", count)
		mergeKeys(s, reserved[:1]) // An entry can arrive before its key is reserved.
		s.Reserve(reserved)
		mergeKeys(s, reserved[1:])
		others := numberedKeys("other", 3*maxKeys)
		mergeKeys(s, others)
		wantHeld(t, s, reserved, count)
		wantHeld(t, s, others, max(count, maxKeys))
	}
}

func TestReserve_KeepsTheKeysOfOneEarlierConfiguration(t *testing.T) {
	const count = 2 * maxKeys
	s := NewStore(NewClock(nil))
	for _, prefix := range []string{"first", "second", "third"} {
		s.Reserve(numberedKeys(prefix, count))
		mergeKeys(s, numberedKeys(prefix, count))
	}
	wantHeld(t, s, numberedKeys("first", count), 0)
	wantHeld(t, s, numberedKeys("second", count), count)
	wantHeld(t, s, numberedKeys("third", count), count)
}
