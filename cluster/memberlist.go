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

// currentMemberlist returns the running memberlist, or nil if there is none.
func (c *Cluster) currentMemberlist() *memberlist.Memberlist {
	c.stateMu.Lock()
	defer c.stateMu.Unlock()
	return c.list
}

// stopMemberlist makes the instance at the old address leave and shuts its memberlist down. It
// holds no lock while it waits. The node has no memberlist until startMemberlist is called.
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
	_ = list.Leave(moveLeaveTimeout) // Peers that miss the message will detect the failure.
	_ = list.Shutdown()
}

// startMemberlist starts a memberlist for the current instance on our transport. The caller must
// hold stateMu.
func (c *Cluster) startMemberlist() error {
	conf, err := memberlistConfig(c.cfg.Profile)
	if err != nil {
		return err
	}
	events := &eventDelegate{Cluster: c, lastSeen: make(map[string]time.Time)}
	conf.Name = c.Self().ID
	conf.Transport = sharedTransport{c.transport}
	conf.BindPort = int(c.transport.port()) // the default for addresses without a port
	conf.AdvertisePort = int(c.Self().Addr.Port())
	conf.Delegate, conf.Events, conf.Ping, conf.Alive = c.gossip, events, c.gossip, events
	conf.Logger = newLibraryLogger(c.log)
	list, err := memberlist.Create(conf)
	if err != nil {
		return err
	}
	c.list, c.events = list, events
	return nil
}

// eventDelegate receives the events of one memberlist, and decides which members that memberlist
// accepts. memberlist's timers outlive its Shutdown, so events are ignored once stopped is set.
type eventDelegate struct {
	*Cluster
	stopped atomic.Bool

	mu       sync.Mutex
	lastSeen map[string]time.Time // the ids that memberlist has in memory, and when each was last reported alive
	sweptAt  time.Time
}

// idRetention is how long an id counts towards maxMembers after it was last reported alive. It must
// exceed the time for which memberlist remembers a departed instance. That time is half a minute
// plus one round of probes, which takes a second per member. The ids of live members never expire,
// because every full exchange reports them again.
const idRetention = 20 * time.Minute

// admitID records an id and reports whether it fits within maxMembers. If the limit is reached, it
// first drops expired ids. It does that at most once a second, because every message about an
// unknown id leads to a call.
func (events *eventDelegate) admitID(id string) bool {
	events.mu.Lock()
	defer events.mu.Unlock()
	now := time.Now()
	if _, known := events.lastSeen[id]; !known && len(events.lastSeen) >= maxMembers {
		if now.Sub(events.sweptAt) < time.Second {
			return false
		}
		events.sweptAt = now
		maps.DeleteFunc(events.lastSeen, func(_ string, seenAt time.Time) bool { return now.Sub(seenAt) > idRetention })
		if len(events.lastSeen) >= maxMembers {
			return false
		}
	}
	events.lastSeen[id] = now
	return true
}

// provesCredential reports whether an instance proves one of this node's credentials. Such an
// instance is admitted even beyond maxMembers.
func (events *eventDelegate) provesCredential(node *memberlist.Node) bool {
	m, err := memberFromNode(node)
	return err == nil && events.withProvenKeys(m).Vouched()
}

// NotifyAlive implements memberlist.AliveDelegate. If it returns an error, memberlist ignores the
// message.
func (events *eventDelegate) NotifyAlive(node *memberlist.Node) error {
	err := events.gossip.validateMember(node)
	switch {
	case errors.Is(err, errAddrNotAllowed):
		events.metrics.countRefusedMember(refusedAddress)
	case err != nil:
		events.metrics.countRefusedMember(refusedProtocol)
	case !events.admitID(node.Name) && !events.provesCredential(node):
		events.metrics.countRefusedMember(refusedLimit)
		events.throttled.warn("members", "the fleet has reached its size limit, so a new instance is ignored; look for instances that keep restarting", "address", node.Address(), "limit", maxMembers)
		return fmt.Errorf("%w: the fleet has reached its limit of %d instances", errMemberRefused, maxMembers)
	}
	return err
}

// NotifyJoin implements memberlist.EventDelegate.
func (events *eventDelegate) NotifyJoin(node *memberlist.Node) { events.NotifyUpdate(node) }

// NotifyUpdate implements memberlist.EventDelegate.
func (events *eventDelegate) NotifyUpdate(node *memberlist.Node) {
	m, err := memberFromNode(node)
	if events.stopped.Load() || err != nil { // validateMember has already refused an invalid node.
		return
	}
	events.table.reconciling.Lock()
	defer events.table.reconciling.Unlock()
	events.verifyIfContradicted(m.ID, m.sameAddrAndMeta)
	events.table.storeGossip(m)
}

// NotifyLeave implements memberlist.EventDelegate.
func (events *eventDelegate) NotifyLeave(node *memberlist.Node) {
	if events.stopped.Load() {
		return
	}
	m, _ := memberFromNode(node) // Even with invalid metadata, the address is set.
	events.departed.add(m)
	events.table.reconciling.Lock()
	defer events.table.reconciling.Unlock()
	events.verifyIfContradicted(node.Name, func(Member) bool { return false })
	events.table.update(func() { delete(events.table.gossiped, node.Name) })
}

// verifyIfContradicted is called for new gossip about the member id. The function agrees reports
// whether that gossip matches the member's known state. If it does not, and the member has proven
// one of our credentials, the member is pinged to find out which is right. The known state stays in
// effect in the meantime.
func (events *eventDelegate) verifyIfContradicted(id string, agrees func(Member) bool) {
	known, ok := events.snap.Load().byID[id]
	if !ok { // The member is not in a snapshot yet.
		events.table.mu.Lock()
		if gossiped := events.table.gossiped[id]; gossiped != nil {
			known = events.withProvenKeys(*gossiped)
		}
		events.table.mu.Unlock()
	}
	if known.Vouched() && !agrees(known) {
		events.pingWhileGossipDisagrees(known, &known, 0)
	}
}

// These constants set the timeout and the interval of the pings that verify a member.
const (
	verifyTimeout        = time.Second
	verifyInterval       = 4 * time.Second
	verifyWarnAfterTries = 15 // one minute, which is longer than gossip needs to correct itself
)

// pingWhileGossipDisagrees pings an instance in the background, starting after delay, for as long
// as gossip contradicts its responses.
//
// Gossip alone cannot be trusted, because any peer with the gossip secret can spread false messages
// faster than a member can refute them. A direct response that proves one of our credentials
// therefore overrides gossip. If the instance does not respond or proves no credential, gossip
// wins.
//
// If known is not nil, it describes the member until the first response arrives.
func (c *Cluster) pingWhileGossipDisagrees(m Member, known *Member, delay time.Duration) {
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
	c.tasks.Go("verify member", func(ctx context.Context) {
		for tries := 0; taskgroup.Sleep(ctx, delay) && c.table.isVerifying(m.ID); tries++ {
			delay = verifyInterval
			if tries == verifyWarnAfterTries {
				c.throttled.warn("contested", "peer is reported as down but still responds; check that UDP is open between the instances", "member", m.Name, "address", m.Addr)
			}
			pingCtx, cancel := c.stalls.WithTimeout(ctx, verifyTimeout)
			if err := c.Ping(pingCtx, m); err != nil && ctx.Err() == nil { // On success, Ping has applied the response.
				c.table.update(func() { delete(c.table.direct, m.ID) })
			}
			cancel()
		}
	})
}

// publishMetaLoop gossips this node's metadata whenever it changes.
func (c *Cluster) publishMetaLoop(ctx context.Context) {
	for {
		select {
		case <-c.metaChanged:
		case <-ctx.Done():
			return
		}
		// The update is queued at once. The timeout only bounds the wait for its transmission.
		if list := c.currentMemberlist(); list != nil {
			_ = list.UpdateNode(time.Second)
		}
	}
}

// Broadcast gossips msg to the [Delegate] of every other member. Delivery is best effort and
// usually takes seconds. The message replaces a queued one of the same name. A message longer than
// maxGossip is dropped with a warning. Broadcast exists for the gossip backend.
func (c *Cluster) Broadcast(name string, msg []byte) {
	if len(msg) > maxGossip {
		c.throttled.warn("broadcast", "internal error: a gossip message is too long to send; please report this bug", "bytes", len(msg), "limit", maxGossip)
		return
	}
	c.gossip.queue.QueueBroadcast(namedBroadcast{name, slices.Clone(msg)})
	c.gossip.queue.Prune(maxQueuedBroadcasts)
}
