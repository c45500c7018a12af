package tokens

import (
	"crypto/sha256"

	"orthanc-oauth/tokens/internal/usage"
)

// sourceIndex finds what belongs to one cache key or client without visiting all sources. Its user
// provides the locking. Its slices only grow, so they may be read after the lock is released.
type sourceIndex struct {
	keys   map[string][]*activeCredential       // the sources' credentials by cache key, one for each server
	usages map[[sha256.Size]byte]*usage.Counter // the counters of those credentials by their identity

	// holders has the sources that may hold a token of a cache key. A source caches new tokens only
	// for its current credential, so the lists stay complete until a credential is replaced.
	holders map[string][]*Source
}

func newSourceIndex(sources map[string]*Source) sourceIndex {
	index := sourceIndex{
		keys:    make(map[string][]*activeCredential, len(sources)),
		usages:  make(map[[sha256.Size]byte]*usage.Counter, len(sources)),
		holders: make(map[string][]*Source, len(sources)),
	}
	for _, s := range sources {
		index.indexSource(s)
	}
	return index
}

// indexSource adds s, unless its keys have not been derived yet.
func (x *sourceIndex) indexSource(s *Source) {
	c := s.cred.Load()
	if c == nil {
		return
	}
	x.keys[c.key] = append(x.keys[c.key], c)
	x.usages[c.identity] = c.usage
	x.holders[c.key] = append(x.holders[c.key], s)
	if held := s.cached.Load(); held != nil && held.cred.key != c.key { // The token is of an earlier secret.
		x.holders[held.cred.key] = append(x.holders[held.cred.key], s)
	}
}

// shareState makes a new credential share its token history and usage counter with the related
// credentials in use.
func (x *sourceIndex) shareState(c *activeCredential) {
	if same := x.keys[c.key]; len(same) > 0 {
		c.history = same[0].history // The history belongs to the cache key.
	}
	if counter, ok := x.usages[c.identity]; ok {
		c.usage = counter // The counter belongs to the client, whatever its secret.
	}
}
