package cluster

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
)

// These constants limit the number of connections.
const (
	maxUnauthenticated        = 64 // connections that have not authenticated yet
	maxUnauthenticatedPerAddr = 8  // such connections from one address, for each member at that address

	maxOutboundPerPeer = 8                      // connections that our client opens to a peer
	maxInboundPerPeer  = 2 * maxOutboundPerPeer // during a rotation a peer has old and new connections
	maxInboundTotal    = 4096                   // guards against a peer that invents instances
)

// maxMembers limits the number of instances that a node keeps track of, including departed ones
// that memberlist still remembers. It is ten times the size of the largest fleets, and takes 3 MiB.
//
// The limit bounds the memory and processor time that a peer with the gossip secret can use up by
// inventing instances. It does not stop such a peer from filling all slots and keeping newcomers
// out: there is no guarantee against a holder of the secret (protocol.md, Guarantees).
const maxMembers = 1024

// trackedConn is an inbound connection below TLS. Closing it removes it from the set that counts
// it.
type trackedConn struct {
	net.Conn
	from    netip.Addr
	epoch   uint64 // epoch of the keyring when the connection was accepted
	once    sync.Once
	onClose func(*trackedConn)
	peerID  string // the instance at the other end, once authenticated
	evicted atomic.Bool
}

// Close implements net.Conn.
func (conn *trackedConn) Close() error {
	conn.once.Do(func() { conn.onClose(conn) })
	return conn.Conn.Close()
}

// unauthenticatedConns holds the connections that have not authenticated yet, oldest first.
//
// If a new connection exceeds a limit, an old one is evicted: the oldest from the same address or,
// if there is none, the oldest from the busiest address. Refusing the new connection instead would
// let any client that shares a peer's address lock that peer out.
type unauthenticatedConns struct {
	membersAt func(netip.Addr) int // counts the members that advertise an address; may be nil

	mu    sync.Mutex
	all   []*trackedConn
	count map[netip.Addr]int
}

// admit adds a connection. If that exceeds a limit, it returns the connection that the caller must
// close.
func (c *unauthenticatedConns) admit(conn *trackedConn) (evict *trackedConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count == nil {
		c.count = make(map[netip.Addr]int)
	}
	switch {
	case c.isAddrFull(conn.from):
		evict = c.oldestFrom(conn.from)
	case len(c.all) >= maxUnauthenticated && c.count[conn.from] > 0:
		evict = c.oldestFrom(conn.from)
	case len(c.all) >= maxUnauthenticated:
		evict = c.oldestFrom(c.busiestAddr())
	}
	if evict != nil {
		c.remove(evict)
		evict.evicted.Store(true)
	}
	c.all = append(c.all, conn)
	c.count[conn.from]++
	return evict
}

// isAddrFull reports whether an address has used up its share. Instances on one machine have the same
// address, and each opens several connections if many tokens are needed at once. With one share for
// all of them, their handshakes would keep evicting each other.
func (c *unauthenticatedConns) isAddrFull(from netip.Addr) bool {
	count := c.count[from]
	return count >= maxUnauthenticatedPerAddr && (c.membersAt == nil || count >= maxUnauthenticatedPerAddr*c.membersAt(from))
}

func (c *unauthenticatedConns) oldestFrom(from netip.Addr) *trackedConn {
	i := slices.IndexFunc(c.all, func(conn *trackedConn) bool { return conn.from == from })
	if i < 0 {
		return nil
	}
	return c.all[i]
}

// busiestAddr returns the address with the most connections. In a tie, it returns the address with
// the oldest connection.
func (c *unauthenticatedConns) busiestAddr() (addr netip.Addr) {
	maxCount := 0
	for _, conn := range c.all {
		if n := c.count[conn.from]; n > maxCount {
			addr, maxCount = conn.from, n
		}
	}
	return addr
}

func (c *unauthenticatedConns) release(conn *trackedConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(conn)
}

func (c *unauthenticatedConns) remove(conn *trackedConn) {
	i := slices.Index(c.all, conn)
	if i < 0 {
		return
	}
	c.all = slices.Delete(c.all, i, i+1)
	if c.count[conn.from]--; c.count[conn.from] == 0 {
		delete(c.count, conn.from)
	}
}

// peerConns holds the connections of authenticated peers. They are counted per instance and
// address, because a peer with the gossip secret can create a certificate for any instance id.
type peerConns struct {
	mu     sync.Mutex
	byPeer map[peerConnKey][]*trackedConn
	total  int
}

type peerConnKey struct {
	id   string
	from netip.Addr
}

// admit adds a connection of an instance. It returns false if that instance already has too many.
// If the total limit is reached, it returns a connection from the busiest address, which the caller
// must close.
func (c *peerConns) admit(conn *trackedConn, id string) (evict *trackedConn, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byPeer == nil {
		c.byPeer = make(map[peerConnKey][]*trackedConn)
	}
	conn.peerID = id
	key := peerConnKey{id, conn.from}
	if len(c.byPeer[key]) >= maxInboundPerPeer {
		return nil, false
	}
	if c.total >= maxInboundTotal {
		evict = c.connFromBusiestAddr()
		c.remove(evict)
	}
	c.byPeer[key] = append(c.byPeer[key], conn)
	c.total++
	return evict, true
}

// connFromBusiestAddr returns a connection from the address that has the most.
func (c *peerConns) connFromBusiestAddr() (conn *trackedConn) {
	count, maxCount := make(map[netip.Addr]int), 0
	for key, conns := range c.byPeer {
		if count[key.from] += len(conns); count[key.from] > maxCount {
			maxCount = count[key.from]
			conn = conns[0]
		}
	}
	return conn
}

func (c *peerConns) release(conn *trackedConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(conn)
}

func (c *peerConns) remove(conn *trackedConn) {
	key := peerConnKey{conn.peerID, conn.from}
	i := slices.Index(c.byPeer[key], conn)
	if i < 0 {
		return
	}
	c.byPeer[key] = slices.Delete(c.byPeer[key], i, i+1)
	c.total--
	if len(c.byPeer[key]) == 0 {
		delete(c.byPeer, key)
	}
}

// olderThan returns the connections that were accepted under an earlier keyring epoch.
func (c *peerConns) olderThan(epoch uint64) []*trackedConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	var old []*trackedConn
	for _, conns := range c.byPeer {
		for _, conn := range conns {
			if conn.epoch < epoch {
				old = append(old, conn)
			}
		}
	}
	return old
}
