//go:build chaos

package sim

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/memnet"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// node is one machine's place in the fleet; instances come and go in it.
type node struct {
	w    *world
	i    int
	skew atomic.Int64 // of its wall clock

	// Guarded by the world's mutex.
	in     *instance // nil while nothing runs
	starts int
	pauses int
	silent bool // no requests of its own: a story asks
}

func newNode(w *world, i int) *node {
	n := &node{w: w, i: i}
	if w.o.skew {
		n.skew.Store(int64(time.Duration(w.rng.IntN(1200)-600) * time.Second))
	}
	return n
}

func (n *node) String() string { return fmt.Sprintf("n%d", n.i) }

// wall is the machine's idea of the time of day.
func (n *node) wall() time.Time { return time.Now().Round(0).Add(time.Duration(n.skew.Load())) }

func (n *node) running() *instance {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return n.in
}

// reachable is for holders of the world's mutex.
func (n *node) reachable() bool { return n.in != nil && n.pauses == 0 }

// instance is one process: the real code of a node, wired as internal/app/node does.
type instance struct {
	node    *node
	n       int // which start this is
	host    *memnet.Host
	gossip  *gossip.Gossip
	cluster *cluster.Cluster
	manager *tokens.Manager
	doors   [][servers]door // by key
	life    context.Context
	end     context.CancelFunc
	flying  atomic.Int32 // gets under way

	// Guarded by the world's mutex.
	dead   bool // killed: nothing of it is seen any more
	began  time.Duration
	paused time.Duration  // last moment in which it was paused
	floors map[int]uint64 // by key
	served map[*server]*sight
	gens   map[*grant]uint64 // the newest in which each token has come to it
}

// door is an instance's way to one server of a key.
type door struct {
	source *tokens.Source
	way    http.RoundTripper
}

// sight is the newest acquisition that an instance was seen to serve.
type sight struct {
	at time.Duration
	g  *grant
}

func (in *instance) String() string { return fmt.Sprintf("n%d.%d", in.node.i, in.n) }

// start runs a new instance, if none runs.
func (n *node) start() *instance {
	w := n.w
	if n.running() != nil {
		return nil
	}
	w.mu.Lock()
	n.starts++
	in := &instance{
		node: n, n: n.starts, began: w.now(), paused: -1,
		floors: make(map[int]uint64), served: make(map[*server]*sight), gens: make(map[*grant]uint64),
	}
	w.mu.Unlock()
	in.host = w.net.Host(addrOf(n.i))
	in.life, in.end = context.WithCancel(context.Background())
	if err := in.assemble(); err != nil {
		panic(err) // a fault of the simulation's own
	}
	w.mu.Lock()
	n.in = in
	if n.pauses > 0 {
		in.host.Pause()
	}
	w.judge.moved()
	w.mu.Unlock()
	w.hist.add(in.String(), "starts as %s", in.cluster.Self().ID)
	for k := range w.o.keys {
		w.tasks.Go(func() { in.load(k) })
	}
	return in
}

func (in *instance) assemble() (err error) {
	w, log := in.node.w, in.node.w.hist.logger(in.String())
	member, err := gossip.NewMember(cluster.Config{
		Name: in.node.String(), BindAddr: addrOf(in.node.i), BindPort: 7946, Peers: w.peers(),
		ClusterName: "sim", Secrets: [][]byte{[]byte("0123456789abcdef0123456789abcdef")},
		Log: log, Network: in.host, Wall: in.node.wall,
	})
	if err != nil {
		return err
	}
	in.gossip, in.cluster = member.Gossip, member.Cluster
	member.Watch(in.learn)
	in.manager, err = tokens.New(tokens.Config{Backend: spy{member, in}, BackendName: "gossip", Log: log})
	if err != nil {
		return err
	}
	in.doors = make([][servers]door, w.o.keys)
	for k := range w.o.keys {
		for n, s := range w.servers[k] {
			if in.doors[k][n], err = in.door(s); err != nil {
				return err
			}
		}
	}
	return in.manager.Start()
}

// door makes the instance's way to a server: each is configured by itself, as in
// internal/app/node, and shares the credential with the key's others.
func (in *instance) door(s *server) (d door, err error) {
	endpoint := fmt.Sprintf("https://idp.example/%d", s.key)
	client, err := provider.NewClientCredentials(provider.Config{
		TokenEndpoint: endpoint, ClientID: "sim", ClientSecret: provider.NewSecret("secret"),
		AuthStyle: provider.AuthPost, Transport: line{in, s.key},
	})
	if err != nil {
		return d, err
	}
	resilient, err := provider.NewResilient(client, provider.ResilienceConfig{Server: endpoint})
	if err != nil {
		return d, err
	}
	d.source, err = in.manager.Set(tokens.SourceConfig{
		Name: s.String(), Provider: resilient, URL: s.url(),
		Credential: tokens.Credential{TokenEndpoint: endpoint, ClientID: "sim", Grant: "client_credentials", Root: root(s.key)},
	})
	if err != nil {
		return d, err
	}
	d.way = d.source.Transport(remote{in, s})
	return d, nil
}

// key is the name of a key's token throughout the fleet.
func (in *instance) key(k int) string { return in.doors[k][0].source.Key() }

// ending is how an instance ends.
type ending int

const (
	kill  ending = iota // kill -9: its streams are reset
	crash               // of the machine: silence
	leave               // as its host asks it to
)

func (e ending) String() string { return [...]string{"killed", "crashed", "leaves"}[e] }

// closeWithin is what stopping may take (testing.md, 7).
const closeWithin = 3 * time.Second

// stop ends the running instance. A leave takes virtual time, the others none.
func (n *node) stop(how ending) {
	in := n.running()
	if in == nil {
		return
	}
	n.w.hist.add(in.String(), "%v", how)
	in.end()
	if how != leave {
		n.gone(in, how)
		if how == kill {
			in.host.Kill()
		} else {
			in.host.Crash()
		}
		n.w.tasks.Go(func() { in.close(closeWithin) }) // only to free its goroutines
		return
	}
	began := n.w.now()
	in.close(closeWithin)
	n.w.mu.Lock()
	if took := n.w.now() - began; took > closeWithin+100*time.Millisecond && n.pauses == 0 {
		n.w.judge.violated(leakless, "%v took %v to stop", in, took)
	}
	n.w.mu.Unlock()
	n.gone(in, how)
	in.host.Kill()
}

// gone takes the instance out of the world.
func (n *node) gone(in *instance, how ending) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	in.dead, n.in = true, nil
	n.w.judge.died(in, how)
	n.w.judge.moved()
}

func (in *instance) close(within time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	_ = in.manager.Close(ctx)
}

// pause stops a machine for others: nothing comes from it and it takes nothing.
// Pauses overlap.
func (n *node) pause(by int) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.pauses += by
	in := n.in
	n.w.judge.moved()
	if in == nil {
		return
	}
	if in.paused = n.w.now(); n.pauses > 0 {
		in.host.Pause()
	} else {
		in.host.Resume()
	}
}

// awake waits while the machine is paused.
func (in *instance) awake(ctx context.Context) error {
	for {
		in.node.w.mu.Lock()
		paused, dead := in.node.pauses > 0, in.dead
		in.node.w.mu.Unlock()
		switch {
		case dead:
			return errDown
		case !paused:
			return nil
		}
		if err := sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
