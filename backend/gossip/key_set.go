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
	all  map[string]bool // also has the keys that share their prefix with another
}

// set replaces all keys of the set.
func (k *keySet) set(keys []string) {
	byPrefix := make(map[keyPrefix]string, len(keys))
	all := make(map[string]bool, len(keys))
	for _, key := range keys {
		if p, ok := prefixOf(key); ok {
			byPrefix[p] = key
			all[key] = true
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.keys = byPrefix
	k.all = all
}

func (k *keySet) byPrefix(p keyPrefix) (string, bool) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	key, ok := k.keys[p]
	return key, ok
}

func (k *keySet) has(key string) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.all[key]
}

// isSetButLacks reports whether the set is not empty and does not contain key.
func (k *keySet) isSetButLacks(key string) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return len(k.all) > 0 && !k.all[key]
}

// unionWith returns the configured keys together with others, sorted and without duplicates.
func (k *keySet) unionWith(others []string) []string {
	k.mu.RLock()
	defer k.mu.RUnlock()
	others = slices.AppendSeq(others, maps.Keys(k.all))
	slices.Sort(others)
	return slices.Compact(others)
}
