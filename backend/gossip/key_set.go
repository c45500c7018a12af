package gossip

import (
	"maps"
	"slices"
	"sync"
)

// keySet holds the keys that this node is configured for, indexed by the prefix that digests use.
// It is safe for concurrent use.
type keySet struct {
	mu   sync.RWMutex
	keys map[keyPrefix]string
}

// set replaces all keys of the set.
func (k *keySet) set(keys []string) {
	byPrefix := make(map[keyPrefix]string, len(keys))
	for _, key := range keys {
		if p, ok := prefixOf(key); ok {
			byPrefix[p] = key
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.keys = byPrefix
}

func (k *keySet) byPrefix(p keyPrefix) (string, bool) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	key, ok := k.keys[p]
	return key, ok
}

// isSetButLacks reports whether the set is not empty and does not contain key.
func (k *keySet) isSetButLacks(key string) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return len(k.keys) > 0 && !slices.Contains(slices.Collect(maps.Values(k.keys)), key)
}

// unionWith returns the configured keys together with others, sorted and without duplicates.
func (k *keySet) unionWith(others []string) []string {
	k.mu.RLock()
	defer k.mu.RUnlock()
	for _, key := range k.keys {
		others = append(others, key)
	}
	slices.Sort(others)
	return slices.Compact(others)
}
