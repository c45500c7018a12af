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

// running returns memberlist, or nil where there is none.
func (c *Cluster) running() *memberlist.Memberlist {
	c.stateMu.Lock()
	defer c.stateMu.Unlock()
	return c.list
}

// sayFarewell ends the instance at the old address. Nobody else waits for that: until
// there is another one, this node has no memberlist.
func (c *Cluster) sayFarewell() {
	c.stateMu.Lock()
	list := c.list
	if c.closing || c.left.Load() || list == nil {
		c.stateMu.Unlock()
		return
	}
	c.witness.over.Store(true)
	c.list = nil
	c.stateMu.Unlock()
	_ = list.Leave(farewell) // whoever does not hear it will notice
	_ = list.Shutdown()
}

// create starts memberlist, as the instance that this node is, on our transport.
// The caller holds stateMu.
func (c *Cluster) create() error {
	conf, err := timings(c.cfg.Profile)
	if err != nil {
		return err
	}
	w := &witness{Cluster: c, ids: make(map[string]time.Time)}
	conf.Name = c.Self().ID
	conf.Transport = lease{c.transport}
	conf.BindPort = int(c.transport.port()) // the port of addresses that name none
	conf.AdvertisePort = int(c.Self().Addr.Port())
	conf.Delegate, conf.Events, conf.Ping, conf.Alive = c.gossip, w, c.gossip, w
	conf.Logger = newChatter(c.log)
	list, err := memberlist.Create(conf)
	if err != nil {
		return err
	}
	c.list, c.witness = list, w
	return nil
}

// witness hears for us what one memberlist has heard, and says what it is to
// believe. Timers of memberlist outlive its Shutdown, and what they say then is
// not news.
type witness struct {
	*Cluster
	over atomic.Bool

	mu    sync.Mutex
	ids   map[string]time.Time // that memberlist has in memory, and when it was last told of them
	swept time.Time
}

// keepIDs is longer than memberlist keeps maxMembers instances that are gone: half a
// minute, and until it has probed all others, one a second. Of those alive it is told with
// every exchange.
const keepIDs = 20 * time.Minute

// room reports whether there is a place for an id. If there is none, it looks for those
// forgotten once a second: each message about another id asks.
func (w *witness) room(id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if _, known := w.ids[id]; !known && len(w.ids) >= maxMembers {
		if now.Sub(w.swept) < time.Second {
			return false
		}
		w.swept = now
		maps.DeleteFunc(w.ids, func(_ string, told time.Time) bool { return now.Sub(told) > keepIDs })
		if len(w.ids) >= maxMembers {
			return false
		}
	}
	w.ids[id] = now
	return true
}

// vouched reports whether an instance shows a credential of ours: there is a place for it in
// any crowd.
func (w *witness) vouched(node *memberlist.Node) bool {
	m, err := member(node)
	return err == nil && w.judged(m).Vouched()
}

// NotifyAlive implements memberlist.AliveDelegate: what it refuses, memberlist
// never hears of.
func (w *witness) NotifyAlive(node *memberlist.Node) error {
	err := w.gossip.vet(node)
	switch {
	case errors.Is(err, errOutside):
		w.metrics.turn(refusedAddress)
	case err != nil:
		w.metrics.turn(refusedProtocol)
	case !w.room(node.Name) && !w.vouched(node):
		w.metrics.turn(refusedLimit)
		w.quiet.warn("members", "member limit reached, ignoring a new member", "limit", maxMembers)
		return fmt.Errorf("%w: %d are known", errMember, maxMembers)
	}
	return err
}

// NotifyJoin implements memberlist.EventDelegate.
func (w *witness) NotifyJoin(node *memberlist.Node) { w.NotifyUpdate(node) }

// NotifyUpdate implements memberlist.EventDelegate.
func (w *witness) NotifyUpdate(node *memberlist.Node) {
	if w.over.Load() {
		return
	}
	w.news.reconciling.Lock()
	defer w.news.reconciling.Unlock()
	if m, err := member(node); err == nil {
		w.doubt(m.ID, m.same)
	}
	w.news.put(node)
}

// NotifyLeave implements memberlist.EventDelegate.
func (w *witness) NotifyLeave(node *memberlist.Node) {
	if w.over.Load() {
		return
	}
	w.past.add(nodeAddr(node))
	w.news.reconciling.Lock()
	defer w.news.reconciling.Unlock()
	w.doubt(node.Name, func(Member) bool { return false })
	w.news.change(func() { delete(w.news.told, node.Name) })
}

// doubt has a member asked that has shown a credential of ours, if gossip does not agree
// with what is known of it. What is known counts until it has answered.
func (w *witness) doubt(id string, agrees func(Member) bool) {
	known, ok := w.snap.Load().byID[id]
	if !ok { // in no snapshot yet
		w.news.mu.Lock()
		if told := w.news.told[id]; told != nil {
			known = w.judged(*told)
		}
		w.news.mu.Unlock()
	}
	if known.Vouched() && !agrees(known) {
		w.ask(known, &known, 0)
	}
}

// How long an instance has to answer, and how often it is asked.
const (
	askTime  = time.Second
	askEvery = 4 * time.Second
	maxAsks  = 15 // a minute, until it is said: more than gossip needs to hear of a member again
)

// ask lets an instance speak for itself, from after on and for as long as gossip tells
// otherwise. Whoever has the secret can gossip anything about anybody, faster than anybody
// can deny it; but only a member with a credential of ours can show one. Until it answers,
// known counts, if there is any. If it does not answer, or shows no credential, gossip is
// right.
func (c *Cluster) ask(m Member, known *Member, after time.Duration) {
	c.news.mu.Lock()
	own, asked := c.news.own[m.ID]
	begin := !asked && len(c.news.own) < maxMembers
	if begin || asked && own == nil {
		c.news.own[m.ID] = known
	}
	c.news.mu.Unlock()
	if !begin {
		return
	}
	c.news.poke()
	c.life.Go("ask", func(ctx context.Context) {
		for tries := 0; taskgroup.Sleep(ctx, after) && c.news.asks(m.ID); tries++ {
			after = askEvery
			if tries == maxAsks {
				c.quiet.warn("contested", "gossip contradicts a member that answers; check that UDP is open between the nodes", "member", m.Name, "address", m.Addr)
			}
			brief, cancel := context.WithTimeout(ctx, askTime)
			if err := c.Ping(brief, m); err != nil && ctx.Err() == nil { // else it has said what it is
				c.news.change(func() { delete(c.news.own, m.ID) })
			}
			cancel()
		}
	})
}

// advertise tells the others of changed metadata.
func (c *Cluster) advertise(ctx context.Context) {
	for {
		select {
		case <-c.announced:
		case <-ctx.Done():
			return
		}
		// It is queued at once; the wait is for its first transmission.
		if list := c.running(); list != nil {
			_ = list.UpdateNode(time.Second)
		}
	}
}

// Broadcast gossips msg to all members, within seconds and with high
// probability. It replaces a message of the same name that is still queued.
func (c *Cluster) Broadcast(name string, msg []byte) {
	if len(msg) > MaxGossip {
		c.quiet.warn("broadcast", "message is too long to be gossiped", "bytes", len(msg), "limit", MaxGossip)
		return
	}
	c.gossip.queue.QueueBroadcast(broadcast{name, slices.Clone(msg)})
	c.gossip.queue.Prune(maxBroadcast)
}
