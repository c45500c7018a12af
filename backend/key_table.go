package backend

import "github.com/golang/groupcache/lru"

// maxKeys is how many keys a Store keeps in addition to the reserved ones, unless those are more.
const maxKeys = 1024

// keyTable holds the state of each key of a Store, and decides which keys are evicted. The Store
// provides the locking.
//
// A reserved key is never evicted. The Store would forget its generation, so a later delete would
// miss the token that callers still use. One larger limit for all keys would be simpler, but keys from
// Set or of earlier secrets could then evict a reserved one.
type keyTable struct {
	states    map[string]*keyState
	reserved  map[string]bool
	evictable *lru.Cache // the other keys of states, in the order of their last update
}

func newKeyTable() *keyTable {
	t := &keyTable{states: make(map[string]*keyState), evictable: lru.New(maxKeys)}
	t.evictable.OnEvicted = func(key lru.Key, _ any) { // Remove calls it too.
		if !t.reserved[key.(string)] {
			delete(t.states, key.(string))
		}
	}
	return t
}

// stateForUpdate returns the state of key. Creating it can evict another key.
func (t *keyTable) stateForUpdate(key string) *keyState {
	state, ok := t.states[key]
	if !ok {
		state = &keyState{}
		t.states[key] = state
	}
	if !t.reserved[key] {
		t.evictable.Add(key, nil)
	}
	return state
}

// reserve replaces the set of reserved keys.
func (t *keyTable) reserve(keys []string) {
	previous := t.reserved
	t.reserved = make(map[string]bool, len(keys))
	for _, key := range keys {
		t.reserved[key] = true
		t.evictable.Remove(key)
	}
	// If all secrets are replaced, each earlier key still needs its floor (delete tombstone).
	t.evictable.MaxEntries = max(t.evictable.MaxEntries, len(keys))
	for key := range previous {
		if !t.reserved[key] && t.states[key] != nil {
			t.evictable.Add(key, nil)
		}
	}
}
