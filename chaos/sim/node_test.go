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

// simNode is one machine of the fleet. It runs one instance after another.
type simNode struct {
	w    *simWorld
	i    int
	skew atomic.Int64 // offset of its wall clock

	// Guarded by the world's mutex.
	in            *nodeInstance // nil while nothing runs
	starts        int
	pauses        int
	loadSuspended bool // it sends no background load, so that a scenario controls all requests

	secretVersions  []int         // by key
	secretChangedAt time.Duration // -1 if never
	clockJumpedAt   time.Duration // -1 if never
}

func newNode(w *simWorld, i int) *simNode {
	n := &simNode{w: w, i: i, secretVersions: make([]int, w.o.keys), secretChangedAt: -1, clockJumpedAt: -1}
	if w.o.skew {
		n.skew.Store(int64(time.Duration(w.rng.IntN(1200)-600) * time.Second))
	}
	return n
}

func (n *simNode) String() string { return fmt.Sprintf("n%d", n.i) }

// wallClock returns the machine's time of day, including its skew.
func (n *simNode) wallClock() time.Time { return time.Now().Round(0).Add(time.Duration(n.skew.Load())) }

func (n *simNode) runningInstance() *nodeInstance {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return n.in
}

// isReachable reports whether the node runs and is not paused. The caller must hold the world's
// mutex.
func (n *simNode) isReachable() bool { return n.in != nil && n.pauses == 0 }

// nodeInstance is one process: the real code of a node, wired together as in internal/app/node.
type nodeInstance struct {
	node     *simNode
	n        int // counts the starts of the node
	host     *memnet.Host
	gossip   *gossip.Gossip
	cluster  *cluster.Cluster
	manager  *tokens.Manager
	clients  [][serversPerKey]serverClient // by key
	ctx      context.Context
	cancel   context.CancelFunc
	inFlight atomic.Int32 // number of requests in progress

	// Guarded by the world's mutex.
	dead      bool // it was stopped, and its actions are no longer observed
	startedAt time.Duration
	pausedAt  time.Duration  // the last time at which it was paused
	floors    map[int]uint64 // by key
	served    map[*fakeArchive]*servedToken
	gens      map[*tokenGrant]uint64 // the newest generation in which each token has reached the instance
}

// serverClient is an instance's token source and HTTP transport for one server of a key.
type serverClient struct {
	source    *tokens.Source
	transport http.RoundTripper
}

// servedToken is the newest token that an instance was seen to send.
type servedToken struct {
	at time.Duration
	g  *tokenGrant
}

func (in *nodeInstance) String() string { return fmt.Sprintf("n%d.%d", in.node.i, in.n) }

// start runs a new instance, if none runs.
func (n *simNode) start() *nodeInstance {
	w := n.w
	if n.runningInstance() != nil {
		return nil
	}
	w.mu.Lock()
	n.starts++
	in := &nodeInstance{
		node: n, n: n.starts, startedAt: w.now(), pausedAt: -1,
		floors: make(map[int]uint64), served: make(map[*fakeArchive]*servedToken), gens: make(map[*tokenGrant]uint64),
	}
	w.mu.Unlock()
	in.host = w.net.Host(addrOf(n.i))
	in.ctx, in.cancel = context.WithCancel(context.Background())
	if err := in.buildAndStartManager(); err != nil {
		panic(err) // a bug in the simulation itself
	}
	w.mu.Lock()
	n.in = in
	if n.pauses > 0 {
		in.host.Pause()
	}
	w.judge.recordTopologyChange()
	w.mu.Unlock()
	w.events.add(in.String(), "starts as %s", in.cluster.Self().ID)
	for k := range w.o.keys {
		w.tasks.Go(func() { in.generateLoad(k) })
	}
	return in
}

func (in *nodeInstance) buildAndStartManager() (err error) {
	w, log := in.node.w, in.node.w.events.newLogger(in.String(), in.checkSuspect)
	member, err := gossip.NewMember(cluster.Config{
		Name: in.node.String(), BindAddr: addrOf(in.node.i), BindPort: 7946, Peers: w.seedAddresses(),
		ClusterName: "sim", Secrets: [][]byte{[]byte("0123456789abcdef0123456789abcdef")},
		Log: log, Network: in.host, Wall: in.node.wallClock,
	})
	if err != nil {
		return err
	}
	in.gossip, in.cluster = member.Gossip, member.Cluster
	member.Watch(in.observeChange)
	in.manager, err = tokens.New(tokens.Config{Backend: observedBackend{member, in}, BackendName: "gossip", Log: log})
	if err != nil {
		return err
	}
	in.clients = make([][serversPerKey]serverClient, w.o.keys)
	for k, secret := range in.node.currentSecrets() {
		for n, s := range w.servers[k] {
			if in.clients[k][n], err = in.newServerClient(s, secret); err != nil {
				return err
			}
		}
	}
	return in.manager.Start()
}

// newServerClient creates the instance's client for a server. As in internal/app/node, each server
// is configured separately and shares its credential with the other servers of the key.
func (in *nodeInstance) newServerClient(s *fakeArchive, secret clientSecret) (d serverClient, err error) {
	endpoint := secret.endpoint()
	client, err := provider.NewClientCredentials(provider.Config{
		TokenEndpoint: endpoint, ClientID: "sim", ClientSecret: provider.NewSecret("secret"),
		AuthStyle: provider.AuthPost, Transport: providerTransport{in, secret},
	})
	if err != nil {
		return d, err
	}
	resilient, err := provider.NewResilient(client, provider.ResilienceConfig{Server: endpoint})
	if err != nil {
		return d, err
	}
	d.source, err = in.manager.Set(tokens.SourceConfig{Name: s.String(), Provider: resilient, URL: s.url(), Credential: secret.credential()})
	if err != nil {
		return d, err
	}
	d.transport = d.source.Transport(archiveTransport{in, s})
	return d, nil
}

// cacheKey returns the fleet-wide name of the token of key k.
func (in *nodeInstance) cacheKey(k int) string { return in.clients[k][0].source.Key() }

// stopMode says how an instance stops.
type stopMode int

const (
	kill  stopMode = iota // kill -9: its connections are reset
	crash                 // the machine fails, and peers get no response
	leave                 // graceful shutdown
)

func (m stopMode) String() string { return [...]string{"killed", "crashed", "leaves"}[m] }

// closeWithin is how long stopping may take (chaos/faults.md, 7).
const closeWithin = 3 * time.Second

// stop ends the running instance. Only a graceful leave takes virtual time.
func (n *simNode) stop(how stopMode) {
	in := n.runningInstance()
	if in == nil {
		return
	}
	n.w.events.add(in.String(), "%v", how)
	in.cancel()
	if how != leave {
		n.removeInstance(in, how)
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
		n.w.judge.addViolation(leakless, "%v took %v to stop", in, took)
	}
	n.w.mu.Unlock()
	n.removeInstance(in, how)
	in.host.Kill()
}

// removeInstance marks the instance as dead and informs the judge.
func (n *simNode) removeInstance(in *nodeInstance, how stopMode) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	in.dead, n.in = true, nil
	n.w.judge.recordStop(in, how)
	n.w.judge.recordTopologyChange()
}

func (in *nodeInstance) close(within time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	_ = in.manager.Close(ctx)
}

// addPause adds delta to the number of overlapping pauses of the machine. A paused machine neither
// sends nor receives.
func (n *simNode) addPause(delta int) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.pauses += delta
	in := n.in
	n.w.judge.recordTopologyChange()
	if in == nil {
		return
	}
	if in.pausedAt = n.w.now(); n.pauses > 0 {
		in.host.Pause()
	} else {
		in.host.Resume()
	}
}

// waitUntilResumed waits while the machine is paused. It returns errDown if the instance is dead.
func (in *nodeInstance) waitUntilResumed(ctx context.Context) error {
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
