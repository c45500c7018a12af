package gossip

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
)

// Peers is the part of a cluster that this package uses. *[cluster.Cluster] implements it and
// documents the methods.
type Peers interface {
	Self() cluster.Member
	Order(key string) []cluster.Member
	Members() []cluster.Member
	Do(req *http.Request, to cluster.Member) (*http.Response, error)
	RTT(id string) time.Duration
	Broadcast(name string, msg []byte)
	Joined() <-chan struct{}
	JoinNow()
	Meet(ctx context.Context, key string)
	Changed() <-chan struct{}
	HasPeers() bool
}

// credentials returns the credentials that were passed to Serve, or noCredentials before that.
func (g *Gossip) credentials() backend.Credentials { return *g.creds.Load() }

func (g *Gossip) setCredentials(credentials backend.Credentials) { g.creds.Store(&credentials) }

// noCredentials implements backend.Credentials for a node on which Serve has not been called yet.
// It knows no key and cannot authenticate anything.
type noCredentials struct{}

func (noCredentials) Resolve(string) (backend.FillFunc, bool) { return nil, false }
func (noCredentials) Vet(string, backend.Entry) error         { return nil }
func (noCredentials) MAC(string, ...string) []byte            { return nil }
func (noCredentials) Tell(string) []byte                      { return nil }
func (noCredentials) Hear(string, []byte)                     {}

// selfID returns this node's member ID, or "" before Start.
func (g *Gossip) selfID() string {
	if p := g.peers.Load(); p != nil {
		return (*p).Self().ID
	}
	return ""
}

// leaderOrder returns the key's order: the members in the sequence in which they are asked to lead.
// Before Start, it contains only this node.
func (g *Gossip) leaderOrder(key string) []cluster.Member {
	if p := g.peers.Load(); p != nil {
		return (*p).Order(key)
	}
	return []cluster.Member{{Self: true}}
}

// eligiblePeers returns the key's order without this node and without suspects. Members at the end
// of the order only claim to have the key, and anyone with the gossip secret can forge them. They
// are included only to fill the list up to readFanout.
func (g *Gossip) eligiblePeers(key string) (out []cluster.Member) {
	for _, m := range g.leaderOrder(key) {
		if !m.Self && !g.suspects.has(m.ID) && (m.Vouched() || len(out) < readFanout) {
			out = append(out, m)
		}
	}
	return out
}

// peerByID returns the member with the given ID, unless that is this node.
func (g *Gossip) peerByID(id string) (cluster.Member, bool) {
	if p := g.peers.Load(); p != nil {
		for _, m := range (*p).Members() {
			if m.ID == id && !m.Self {
				return m, true
			}
		}
	}
	return cluster.Member{}, false
}

// peerRTT returns the measured round-trip time to a member, or 0 if it is unknown.
func (g *Gossip) peerRTT(id string) time.Duration {
	if p := g.peers.Load(); p != nil {
		return (*p).RTT(id)
	}
	return 0
}

// expiringSet is a set whose elements expire. It is safe for concurrent use.
type expiringSet[K comparable] struct {
	clock *backend.Clock
	mu    sync.Mutex
	until map[K]time.Duration
}

func newExpiringSet[K comparable](clock *backend.Clock) *expiringSet[K] {
	return &expiringSet[K]{clock: clock, until: make(map[K]time.Duration)}
}

// add keeps k in the set for at least d, and reports whether k is new.
func (r *expiringSet[K]) add(k K, d time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.clock.Now()
	maps.DeleteFunc(r.until, func(_ K, until time.Duration) bool { return now >= until })
	_, already := r.until[k]
	r.until[k] = max(r.until[k], now+d)
	return !already
}

func (r *expiringSet[K]) has(k K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.clock.Now() < r.until[k]
}

func (r *expiringSet[K]) remove(k K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.until, k)
}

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

// excludes reports whether the set is not empty and does not contain key.
func (k *keySet) excludes(key string) bool {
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
