package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"orthanc-oauth/internal/util/taskgroup"
)

// currentMemberlist returns memberlist, or nil where there is none.
func (c *Cluster) currentMemberlist() *memberlist.Memberlist {
	c.stateMu.Lock()
	defer c.stateMu.Unlock()
	return c.list
}

// stopMemberlist ends the instance at the old address. Nobody else waits for that: until
// there is another one, this node has no memberlist.
func (c *Cluster) stopMemberlist() {
	c.stateMu.Lock()
	list := c.list
	if c.closing || c.left.Load() || list == nil {
		c.stateMu.Unlock()
		return
	}
	c.events.stopped.Store(true)
	c.list = nil
	c.stateMu.Unlock()
	_ = list.Leave(moveLeaveTimeout) // whoever does not hear it will notice
	_ = list.Shutdown()
}

// startMemberlist starts memberlist, as the instance that this node is, on our transport.
// The caller holds stateMu.
func (c *Cluster) startMemberlist() error {
	conf, err := memberlistConfig(c.cfg.Profile)
	if err != nil {
		return err
	}
	w := &eventDelegate{Cluster: c, lastSeen: make(map[string]time.Time)}
	conf.Name = c.Self().ID
	conf.Transport = sharedTransport{c.transport}
	conf.BindPort = int(c.transport.port()) // the port of addresses that name none
	conf.AdvertisePort = int(c.Self().Addr.Port())
	conf.Delegate, conf.Events, conf.Ping, conf.Alive = c.gossip, w, c.gossip, w
	conf.Logger = newLibraryLogger(c.log)
	list, err := memberlist.Create(conf)
	if err != nil {
		return err
	}
	c.list, c.events = list, w
	return nil
}

// eventDelegate hears for us what one memberlist has heard, and says what it is to
// believe. Timers of memberlist outlive its Shutdown, and what they say then is
// not news.
type eventDelegate struct {
	*Cluster
	stopped atomic.Bool

	mu       sync.Mutex
	lastSeen map[string]time.Time // that memberlist has in memory, and when it was last told of them
	sweptAt  time.Time
}

// idRetention is longer than memberlist keeps maxMembers instances that are gone: half a
// minute, and until it has probed all others, one a second. Of those alive it is told with
// every exchange.
const idRetention = 20 * time.Minute

// admitID reports whether there is a place for an id. If there is none, it looks for those
// forgotten once a second: each message about another id asks.
func (w *eventDelegate) admitID(id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if _, known := w.lastSeen[id]; !known && len(w.lastSeen) >= maxMembers {
		if now.Sub(w.sweptAt) < time.Second {
			return false
		}
		w.sweptAt = now
		maps.DeleteFunc(w.lastSeen, func(_ string, seenAt time.Time) bool { return now.Sub(seenAt) > idRetention })
		if len(w.lastSeen) >= maxMembers {
			return false
		}
	}
	w.lastSeen[id] = now
	return true
}

// provesCredential reports whether an instance shows a credential of ours: there is a place for it in
// any crowd.
func (w *eventDelegate) provesCredential(node *memberlist.Node) bool {
	m, err := memberFromNode(node)
	return err == nil && w.withProvenKeys(m).Vouched()
}

// NotifyAlive implements memberlist.AliveDelegate: what it refuses, memberlist
// never hears of.
func (w *eventDelegate) NotifyAlive(node *memberlist.Node) error {
	err := w.gossip.validateMember(node)
	switch {
	case errors.Is(err, errAddrNotAllowed):
		w.metrics.countRefusedMember(refusedAddress)
	case err != nil:
		w.metrics.countRefusedMember(refusedProtocol)
	case !w.admitID(node.Name) && !w.provesCredential(node):
		w.metrics.countRefusedMember(refusedLimit)
		w.throttled.warn("members", "member limit reached, ignoring a new member", "limit", maxMembers)
		return fmt.Errorf("%w: %d are known", errMemberRefused, maxMembers)
	}
	return err
}

// NotifyJoin implements memberlist.EventDelegate.
func (w *eventDelegate) NotifyJoin(node *memberlist.Node) { w.NotifyUpdate(node) }

// NotifyUpdate implements memberlist.EventDelegate.
func (w *eventDelegate) NotifyUpdate(node *memberlist.Node) {
	if w.stopped.Load() {
		return
	}
	w.table.reconciling.Lock()
	defer w.table.reconciling.Unlock()
	if m, err := memberFromNode(node); err == nil {
		w.verifyIfContradicted(m.ID, m.sameAddrAndMeta)
	}
	w.table.storeGossip(node)
}

// NotifyLeave implements memberlist.EventDelegate.
func (w *eventDelegate) NotifyLeave(node *memberlist.Node) {
	if w.stopped.Load() {
		return
	}
	w.departed.add(nodeAddr(node))
	w.table.reconciling.Lock()
	defer w.table.reconciling.Unlock()
	w.verifyIfContradicted(node.Name, func(Member) bool { return false })
	w.table.update(func() { delete(w.table.gossiped, node.Name) })
}

// verifyIfContradicted has a member asked that has shown a credential of ours, if gossip does not agree
// with what is known of it. What is known counts until it has answered.
func (w *eventDelegate) verifyIfContradicted(id string, agrees func(Member) bool) {
	known, ok := w.snap.Load().byID[id]
	if !ok { // in no snapshot yet
		w.table.mu.Lock()
		if gossiped := w.table.gossiped[id]; gossiped != nil {
			known = w.withProvenKeys(*gossiped)
		}
		w.table.mu.Unlock()
	}
	if known.Vouched() && !agrees(known) {
		w.verifyDirectly(known, &known, 0)
	}
}

// How long an instance has to answer, and how often it is asked.
const (
	verifyTimeout        = time.Second
	verifyInterval       = 4 * time.Second
	verifyWarnAfterTries = 15 // a minute, until it is said: more than gossip needs to hear of a member again
)

// verifyDirectly lets an instance speak for itself, from after on and for as long as gossip tells
// otherwise. Whoever has the secret can gossip anything about anybody, faster than anybody
// can deny it; but only a member with a credential of ours can show one. Until it answers,
// known counts, if there is any. If it does not answer, or shows no credential, gossip is
// right.
func (c *Cluster) verifyDirectly(m Member, known *Member, delay time.Duration) {
	c.table.mu.Lock()
	direct, verifying := c.table.direct[m.ID]
	begin := !verifying && len(c.table.direct) < maxMembers
	if begin || verifying && direct == nil {
		c.table.direct[m.ID] = known
	}
	c.table.mu.Unlock()
	if !begin {
		return
	}
	c.table.notifyChange()
	c.tasks.Go("ask", func(ctx context.Context) {
		for tries := 0; taskgroup.Sleep(ctx, delay) && c.table.isVerifying(m.ID); tries++ {
			delay = verifyInterval
			if tries == verifyWarnAfterTries {
				c.throttled.warn("contested", "gossip contradicts a member that answers; check that UDP is open between the nodes", "member", m.Name, "address", m.Addr)
			}
			pingCtx, cancel := context.WithTimeout(ctx, verifyTimeout)
			if err := c.Ping(pingCtx, m); err != nil && ctx.Err() == nil { // else it has said what it is
				c.table.update(func() { delete(c.table.direct, m.ID) })
			}
			cancel()
		}
	})
}

// publishMetaLoop tells the others of changed metadata.
func (c *Cluster) publishMetaLoop(ctx context.Context) {
	for {
		select {
		case <-c.metaChanged:
		case <-ctx.Done():
			return
		}
		// It is queued at once; the wait is for its first transmission.
		if list := c.currentMemberlist(); list != nil {
			_ = list.UpdateNode(time.Second)
		}
	}
}

// Broadcast gossips msg to all members, within seconds and with high
// probability. It replaces a message of the same name that is still queued.
func (c *Cluster) Broadcast(name string, msg []byte) {
	if len(msg) > MaxGossip {
		c.throttled.warn("broadcast", "message is too long to be gossiped", "bytes", len(msg), "limit", MaxGossip)
		return
	}
	c.gossip.queue.QueueBroadcast(namedBroadcast{name, slices.Clone(msg)})
	c.gossip.queue.Prune(maxQueuedBroadcasts)
}
