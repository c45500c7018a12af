package cluster

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
)

// Bounds of connections.
const (
	maxUnauthenticated        = 64 // connections that have not authenticated
	maxUnauthenticatedPerAddr = 8  // of one address

	maxOutboundPerPeer = 8                      // what our client opens to a peer
	maxInboundPerPeer  = 2 * maxOutboundPerPeer // what a peer may hold open: a rotation has two generations
	maxInboundTotal    = 4096                   // of all, against a key holder who invents instances
)

// maxMembers bounds what a key holder who invents instances can cost: ten times
// the largest fleets, and 3 MiB. Those gone that memberlist has not forgotten
// count as well. It does not keep an inventor from filling all places, against
// newcomers: nothing is promised against a holder of the key (protocol.md, What
// is promised).
const maxMembers = 1024

// trackedConn is a stream below TLS. Its Close takes it out of the books.
type trackedConn struct {
	net.Conn
	from    netip.Addr
	epoch   uint64 // of the ring when it was made
	once    sync.Once
	onClose func(*trackedConn)
	peerID  string // the instance at its other end, once authenticated
	evicted atomic.Bool
}

// Close implements net.Conn.
func (w *trackedConn) Close() error {
	w.once.Do(func() { w.onClose(w) })
	return w.Conn.Close()
}

// unauthenticatedConns are the connections that have not authenticated, oldest first. When
// they are too many, the oldest of the newcomer's own address has to go:
// refusing the newcomer would let anybody who shares a peer's address keep that
// peer out.
type unauthenticatedConns struct {
	mu    sync.Mutex
	all   []*trackedConn
	count map[netip.Addr]int
}

// admit takes a connection in and returns the one that must be closed for it.
func (s *unauthenticatedConns) admit(w *trackedConn) (evict *trackedConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count == nil {
		s.count = make(map[netip.Addr]int)
	}
	switch {
	case s.count[w.from] >= maxUnauthenticatedPerAddr:
		evict = s.oldestFrom(w.from)
	case len(s.all) >= maxUnauthenticated && s.count[w.from] > 0:
		evict = s.oldestFrom(w.from)
	case len(s.all) >= maxUnauthenticated:
		evict = s.oldestFrom(s.busiestAddr())
	}
	if evict != nil {
		s.remove(evict)
		evict.evicted.Store(true)
	}
	s.all = append(s.all, w)
	s.count[w.from]++
	return evict
}

func (s *unauthenticatedConns) oldestFrom(from netip.Addr) *trackedConn {
	i := slices.IndexFunc(s.all, func(w *trackedConn) bool { return w.from == from })
	if i < 0 {
		return nil
	}
	return s.all[i]
}

// busiestAddr returns the address with the most strangers; among equals, that of
// the oldest.
func (s *unauthenticatedConns) busiestAddr() (addr netip.Addr) {
	maxCount := 0
	for _, w := range s.all {
		if n := s.count[w.from]; n > maxCount {
			addr, maxCount = w.from, n
		}
	}
	return addr
}

func (s *unauthenticatedConns) release(w *trackedConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remove(w)
}

func (s *unauthenticatedConns) remove(w *trackedConn) {
	i := slices.Index(s.all, w)
	if i < 0 {
		return
	}
	s.all = slices.Delete(s.all, i, i+1)
	if s.count[w.from]--; s.count[w.from] == 0 {
		delete(s.count, w.from)
	}
}

// peerConns are the connections of authenticated peers. A thief of the secret can make a
// certificate for any instance, so connections are an instance's at an address.
type peerConns struct {
	mu     sync.Mutex
	byPeer map[peerConnKey]map[*trackedConn]struct{}
	total  int
}

type peerConnKey struct {
	id   string
	from netip.Addr
}

// admit takes a connection of an instance in, unless that has too many. Where all
// together are too many, it returns one that must be closed for it: of the address
// that has the most.
func (h *peerConns) admit(w *trackedConn, id string) (evict *trackedConn, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byPeer == nil {
		h.byPeer = make(map[peerConnKey]map[*trackedConn]struct{})
	}
	w.peerID = id
	set := h.byPeer[peerConnKey{id, w.from}]
	if len(set) >= maxInboundPerPeer {
		return nil, false
	}
	if h.total >= maxInboundTotal {
		evict = h.pickVictim()
		h.remove(evict)
	}
	if set = h.byPeer[peerConnKey{id, w.from}]; set == nil {
		set = make(map[*trackedConn]struct{})
		h.byPeer[peerConnKey{id, w.from}] = set
	}
	set[w] = struct{}{}
	h.total++
	return evict, true
}

// pickVictim returns a connection of the address that has the most.
func (h *peerConns) pickVictim() (w *trackedConn) {
	count, maxCount := make(map[netip.Addr]int), 0
	for key, set := range h.byPeer {
		if count[key.from] += len(set); count[key.from] > maxCount {
			maxCount = count[key.from]
			for w = range set { // any will do
				break
			}
		}
	}
	return w
}

func (h *peerConns) release(w *trackedConn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.remove(w)
}

func (h *peerConns) remove(w *trackedConn) {
	key := peerConnKey{w.peerID, w.from}
	set := h.byPeer[key]
	if _, ok := set[w]; !ok {
		return
	}
	delete(set, w)
	h.total--
	if len(set) == 0 {
		delete(h.byPeer, key)
	}
}

// olderThan returns the connections made under an older state of the ring.
func (h *peerConns) olderThan(epoch uint64) []*trackedConn {
	h.mu.Lock()
	defer h.mu.Unlock()
	var old []*trackedConn
	for _, set := range h.byPeer {
		for w := range set {
			if w.epoch < epoch {
				old = append(old, w)
			}
		}
	}
	return old
}
