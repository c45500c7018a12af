//go:build chaos

package containers

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/internal/testkit/proctest"
)

// Every orthanc.json defines these servers: the archive behind the gate, and the same archive
// without the gate and without OAuth.
const (
	archive = "archive"
	control = "control"
)

// These are the demo credentials from config/.
const (
	demoUser, demoPassword = "demo", "demo-value-only"
	clientID               = "radiology"
	gateUser               = "gate"
)

// serviceContainer is the container of one compose service.
type serviceContainer struct {
	service  string
	hostname string // set only for the Orthancs, whose services are named after the backend
	engine   *containerEngine

	mu   sync.Mutex
	id   string
	pid  int // as the engine reports it; use it only through withProcess
	addr string
}

// refresh rereads the container's id, pid and address, which a start may have changed.
func (c *serviceContainer) refresh(ctx context.Context) error {
	id, err := c.engine.containerID(ctx, c.service)
	if err != nil {
		return err
	}
	out, err := c.engine.runDocker(ctx, "inspect", "-f", "{{.State.Pid}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", id)
	if err != nil {
		return err
	}
	pidText, addr, _ := strings.Cut(out, " ")
	pid, err := strconv.Atoi(pidText)
	if err != nil {
		return fmt.Errorf("read the PID of %s: %w", c.name(), err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.id, c.pid, c.addr = id, pid, addr
	return nil
}

// name returns the container's name in all output.
func (c *serviceContainer) name() string { return cmp.Or(c.hostname, c.service) }

// address returns the container's IP address.
func (c *serviceContainer) address() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addr
}

func (c *serviceContainer) runDocker(ctx context.Context, verb string, args ...string) error {
	c.mu.Lock()
	id := c.id
	c.mu.Unlock()
	_, err := c.engine.runDocker(ctx, slices.Concat([]string{verb}, args, []string{id})...)
	return err
}

// directClient returns a client that connects to the container directly, bypassing the load
// balancer.
func (c *serviceContainer) directClient(port string) proctest.Client {
	addr := c.address()
	return proctest.Client{Base: "http://" + addr + ":" + port, HTTP: directHTTP, User: demoUser, Password: demoPassword}
}

// directHTTP keeps no connections alive, because an address may later belong to another container.
var directHTTP = &http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// orthancNode is an Orthanc with the plugin.
type orthancNode struct {
	serviceContainer
	number       int
	world        *testWorld
	incarnations int
	released     bool // whether the container has the released plugin
}

// startTimeout is how long an Orthanc may take to register the archive on a busy machine.
const startTimeout = 60 * time.Second

// awaitReady waits until a started node has registered the archive, and records its new
// incarnation.
func (n *orthancNode) awaitReady(ctx context.Context) error {
	if err := n.refresh(ctx); err != nil {
		return err
	}
	n.incarnations++
	n.world.recordAddress(n)
	if err := n.world.links.Apply(ctx); err != nil { // a new namespace has no filter rules
		return err
	}
	err := proctest.Eventually(ctx, startTimeout, func(ctx context.Context) error {
		o := proctest.Orthanc{Client: n.directClient("8042")}
		return errors.Join(o.CheckServerRegistered(ctx, archive), n.checkHandlesSIGTERM())
	})
	if err != nil {
		return fmt.Errorf("%s: %w", n.hostname, err)
	}
	n.world.timeline.Change(func(m *history.Moment) { m.Life[n.number] = n.incarnations })
	return nil
}

// isNodeName reports whether name is the hostname of a node.
func (w *testWorld) isNodeName(name string) bool {
	return slices.ContainsFunc(w.nodes, func(n *orthancNode) bool { return n.hostname == name })
}

// markDown records in the timeline that the node is down. Call it before the node is stopped.
func (n *orthancNode) markDown() {
	n.world.timeline.Change(func(m *history.Moment) { m.Life[n.number] = 0 })
}

func (n *orthancNode) start(ctx context.Context) error {
	if err := n.runDocker(ctx, "start"); err != nil {
		return err
	}
	return n.awaitReady(ctx)
}

// stopTimeout is how long an Orthanc may take to stop before it is killed.
const stopTimeout = 10 * time.Second

func (n *orthancNode) stop(ctx context.Context) (err error) {
	n.markDown()
	if n.released {
		err = n.stopThroughMainThread(ctx)
	} else {
		err = n.runDocker(ctx, "stop", "-t", strconv.Itoa(int(stopTimeout.Seconds())))
	}
	if err != nil {
		return err
	}
	return n.world.checkExit(ctx, n)
}

// stopThroughMainThread is like docker stop, but sends SIGTERM to Orthanc's main thread. The released
// plugin can crash if another thread receives that signal; see plugin/signals.c. Avoiding that known
// fault lets the suite treat every other crash of the released plugin as a failure.
func (n *orthancNode) stopThroughMainThread(ctx context.Context) error {
	// If Orthanc has already ended, checkExit reports why.
	if err := n.terminateMainThread(); err != nil {
		return fmt.Errorf("cannot stop %s: %w", n.hostname, err)
	}
	waitCtx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	if err := n.runDocker(waitCtx, "wait"); waitCtx.Err() == nil {
		return err
	}
	return n.runDocker(ctx, "kill")
}

// clusterView is a node's view of the fleet.
type clusterView struct {
	Members []struct{ Name, State string }
	Leaders []struct {
		Server, Leader string
		Order          []string
	}
	Fingerprints []string `json:"key_fingerprints"`
}

func (n *orthancNode) getClusterView(ctx context.Context) (clusterView, error) {
	var v struct{ Data clusterView }
	err := n.directClient("8042").Get(ctx, "/dicomweb-oauth/cluster", &v)
	return v.Data, err
}

// checkMembersAndLeaderOrder returns an error unless the node sees the given number of live members. It also
// returns the leader order that the node sees.
func (n *orthancNode) checkMembersAndLeaderOrder(ctx context.Context, all int) (string, error) {
	v, err := n.getClusterView(ctx)
	if err != nil {
		return "", err
	}
	alive := 0
	for _, m := range v.Members {
		if m.State == "alive" {
			alive++
		}
	}
	if alive != all || len(v.Leaders) != 1 {
		return "", fmt.Errorf("%s sees %d of %d Orthancs", n.hostname, alive, all)
	}
	return strings.Join(v.Leaders[0].Order, " "), nil
}

// serverView is a node's token state for the archive.
type serverView struct {
	Valid bool   `json:"token_valid"`
	Key   string `json:"key_prefix"`
}

func (n *orthancNode) getServerView(ctx context.Context) (serverView, error) {
	var v struct {
		Data struct{ Servers []serverView }
	}
	err := n.directClient("8042").Get(ctx, "/dicomweb-oauth/servers", &v)
	if err != nil || len(v.Data.Servers) != 1 {
		return serverView{}, errors.Join(err, fmt.Errorf("%s has %d servers, want one", n.hostname, len(v.Data.Servers)))
	}
	return v.Data.Servers[0], nil
}

// checkHasToken returns an error unless the node holds a valid token.
func (n *orthancNode) checkHasToken(ctx context.Context) error {
	v, err := n.getServerView(ctx)
	if err == nil && !v.Valid {
		err = errors.New(n.hostname + " holds no valid token")
	}
	return err
}

// callForToken makes the node get a token of its current client secret, unless it has one.
func (n *orthancNode) callForToken(ctx context.Context) error {
	return n.directClient("8042").Post(ctx, "/dicomweb-oauth/servers/"+archive+"/token", struct{}{}, nil)
}

// pluginVersion returns the version that the node's plugin reports.
func (n *orthancNode) pluginVersion(ctx context.Context) (string, error) {
	raw, err := n.directClient("8042").Do(ctx, http.MethodGet, "/dicomweb-oauth/status", "", nil)
	var v struct {
		Version string `json:"plugin_version"`
	}
	if err == nil {
		err = json.Unmarshal(raw, &v)
	}
	return v.Version, err
}
