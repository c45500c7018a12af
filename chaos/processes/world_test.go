//go:build chaos

package processes

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// testWorld is a network with a fleet of nodes and the external services.
type testWorld struct {
	ctx      context.Context //nolint:containedctx // the context of the run, because nodes outlive the fault that started them
	net      *testNetwork
	timeline *history.Timeline
	fleet    *proctest.Fleet
	services *externalServices
	nodes    []*nodeProcess
	ports    nodePorts
	client   idptest.Client
	ca       *idptest.CA

	observer *peerObserver

	secret                                   []byte // the cluster secret
	gossipKey                                string // the same in base64
	secretFile, caFile, usersFile, tokenFile string
}

func newWorld(ctx context.Context, network *testNetwork, keep bool) (w *testWorld, err error) {
	w = &testWorld{
		ctx: ctx, net: network, timeline: history.NewTimeline(len(network.nodes), nil), secret: randomKey(),
		client: idptest.Client{ID: "radiology", Secrets: []string{"canary-client-" + rand.Text()}},
		ports:  nodePorts{gossip: 7946, data: 8043, admin: 8044},
	}
	w.gossipKey = base64.StdEncoding.EncodeToString(w.secret)
	if w.fleet, err = proctest.New(ctx, proctest.Options{Keep: keep}); err != nil {
		return nil, err
	}
	if !network.namespaces {
		for _, port := range []*int{&w.ports.gossip, &w.ports.data, &w.ports.admin} {
			if *port, err = freeport.Take(); err != nil {
				return w, err
			}
		}
	}
	ca, err := idptest.NewCA()
	if err != nil {
		return w, err
	}
	w.ca = ca
	conf, err := ca.Server(network.hub.addr)
	if err != nil {
		return w, err
	}
	if w.services, err = newExternalServices(ctx, w.timeline, network.hub, conf, w.client); err != nil {
		return w, err
	}
	if err := w.writeFiles(ca); err != nil {
		return w, err
	}
	if w.observer, err = newPeerObserver(w); err != nil {
		return w, err
	}
	for i := range network.nodes {
		n, err := newNode(i, w)
		if err != nil {
			return w, err
		}
		w.nodes = append(w.nodes, n)
	}
	return w, forEachNode(w.nodes, func(n *nodeProcess) error { return n.start(ctx) })
}

func (w *testWorld) writeFiles(ca *idptest.CA) error {
	users, err := fleettest.UsersLine(userName, userPassword)
	for _, f := range []struct {
		path    *string
		name    string
		content string
	}{
		{&w.secretFile, "client-secret", w.client.Secrets[0]},
		{&w.caFile, "ca.pem", string(ca.PEM())},
		{&w.usersFile, "users", users},
		{&w.tokenFile, "admin-token", adminToken + "\n"},
	} {
		if err == nil {
			*f.path, err = w.fleet.WriteFile(f.name, []byte(f.content))
		}
	}
	return err
}

func (w *testWorld) close() {
	for _, n := range w.nodes {
		n.client.CloseIdleConnections()
	}
	if w.observer != nil && w.observer.cluster != nil {
		w.observer.shutdown()
	}
	if w.fleet != nil {
		w.fleet.Close()
	}
	if w.services != nil {
		w.services.close()
	}
}

// checkConverged returns an error unless all nodes see the same hash ring and store the same entry
// for each key. A node may still hand out an older cached token, which is as good as the others'
// until it is due for renewal.
func (w *testWorld) checkConverged(ctx context.Context) error {
	var mu sync.Mutex
	orders := map[string][]int{}
	err := forEachNode(w.nodes, func(n *nodeProcess) error {
		order, err := n.checkMembersAndLeaderOrders(ctx, len(w.nodes))
		mu.Lock()
		defer mu.Unlock()
		orders[order] = append(orders[order], n.number)
		return err
	})
	switch {
	case err != nil:
		return err
	case len(orders) != 1:
		return fmt.Errorf("the nodes see %d different hash rings: %v", len(orders), orders)
	}
	members, err := w.listMembers(ctx)
	if err != nil {
		return err
	}
	return w.observer.checkAgreement(ctx, members)
}

// listMembers returns all members as the first node sees them.
func (w *testWorld) listMembers(ctx context.Context) (all []cluster.Member, err error) {
	v, err := w.nodes[0].getClusterView(ctx)
	for _, m := range v.Members {
		if err == nil {
			var member cluster.Member
			member, err = m.clusterMember()
			all = append(all, member)
		}
	}
	return all, err
}

// forEachNode calls f for all nodes concurrently and joins the errors.
func forEachNode(nodes []*nodeProcess, f func(n *nodeProcess) error) error {
	errs := make([]error, len(nodes))
	var all sync.WaitGroup
	for i, n := range nodes {
		all.Go(func() { errs[i] = f(n) })
	}
	all.Wait()
	return errors.Join(errs...)
}

const (
	// stormLength is the latest time at which a fault of a storm begins.
	stormLength = 30 * time.Second
	// stormFaults is the number of faults in a storm. Including the pause after the storm, that is
	// more than twelve per minute.
	stormFaults = 24
)

// faultInjector injects faults into the nodes, the network and the external services.
type faultInjector struct {
	*storm.Storm
	w     *testWorld
	links *storm.Links

	linkMu     sync.Mutex
	downCounts map[string]int // by device: the number of faults that want it down

	refusalMu sync.Mutex // held while the provider refuses some nodes

	revokeMu  sync.Mutex
	revokedAt map[string]time.Duration
}

func newFaultInjector(w *testWorld) *faultInjector {
	return &faultInjector{
		Storm: storm.New(w.timeline), w: w, links: storm.NewLinks(w.timeline, w.applyFilters),
		downCounts: map[string]int{}, revokedAt: map[string]time.Duration{},
	}
}

// stormSteps converts plans to the steps of a storm.
func (fi *faultInjector) stormSteps(plans []faultPlan) []storm.Step {
	steps := make([]storm.Step, len(plans))
	for i, p := range plans {
		steps[i] = storm.Step{
			Kind: p.kind.name, What: p.String(), After: p.after,
			Inject: func(ctx context.Context) error { return p.kind.inject(fi, ctx, p) },
		}
	}
	return steps
}

func randomKey() []byte {
	b := make([]byte, 32)
	rand.Read(b)
	return b
}

func requireReal() bool { return os.Getenv(requireVar) != "" }
