//go:build chaos

package processes

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// networkCase is a network topology with the expected behaviour of the nodes in it.
type networkCase struct {
	name  string
	hosts []hostConfig
	peers []string
	// extraGossip returns the settings that the Gossip section of node i has in addition to Peers.
	extraGossip func(i int) map[string]any
	// nat puts a NAT router in front of the last host.
	nat bool
	// firewall has the filter rules of the last host. They apply before the nodes open any connection.
	firewall []string
	// change modifies the network once the fleet is healthy or, if statusBeforeChange is set, once
	// every node's status contains that text.
	change             func(t *testing.T, f *networkFixture)
	statusBeforeChange string
	// grants is the expected number of token requests. If it is 0, the nodes cannot form a fleet
	// and must report why.
	grants int
}

// hostConfig describes a machine. The map cables gives the bridge that each interface is connected
// to, and ip lists the ip commands that configure the interfaces.
type hostConfig struct {
	cables      map[string]string
	ip          []string
	earlyIP     []string // ip commands to run before the cables are connected
	wantAddr    string   // the address that the node must advertise
	wantProblem string   // the reason that the node's degraded status must give, if any
	port        int      // gossip port, set only if the hosts are processes on one machine
}

// dockerBridge creates the bridge that every machine with Docker has.
var dockerBridge = []string{"link add docker0 type bridge", "addr add 172.17.0.1/16 dev docker0", "link set docker0 up"}

// lanHost returns a host with one interface on the LAN.
func lanHost(address string) hostConfig {
	addr, _, _ := strings.Cut(address, "/")
	return hostConfig{cables: map[string]string{"eth0": "lan"}, ip: []string{"addr add " + address + " dev eth0"}, wantAddr: addr}
}

// threeHosts returns the hosts that newHost creates for the numbers 1 to 3.
func threeHosts(newHost func(i int) hostConfig) []hostConfig {
	return []hostConfig{newHost(1), newHost(2), newHost(3)}
}

func threeAddresses(pattern string) []string {
	var list []string
	for i := range 3 {
		list = append(list, fmt.Sprintf(pattern, i+1))
	}
	return list
}

func sameForAll(more map[string]any) func(int) map[string]any {
	return func(int) map[string]any { return more }
}

var publicCIDR = sameForAll(map[string]any{"AllowedCIDRs": []string{"141.14.0.0/16"}})

func networkCases() []networkCase {
	secrets := []string{base64.StdEncoding.EncodeToString(randomKey()), base64.StdEncoding.EncodeToString(randomKey())}
	behind := func(i int) hostConfig {
		if i < 3 {
			return lanHost(fmt.Sprintf("141.14.1.%d/24", i))
		}
		return hostConfig{
			cables: map[string]string{"eth0": "inside"},
			ip:     []string{"addr add 192.168.1.2/24 dev eth0", "route add default via 192.168.1.1"}, wantAddr: "192.168.1.2",
		}
	}
	return []networkCase{
		{
			name: "public address and docker0", grants: 1, peers: threeAddresses("141.14.1.%d"), extraGossip: publicCIDR,
			hosts: threeHosts(func(i int) hostConfig {
				h := lanHost(fmt.Sprintf("141.14.1.%d/24", i))
				h.earlyIP = dockerBridge
				return h
			}),
		},
		{
			name: "public address and docker0, with one peer listed", grants: 1, peers: []string{"141.14.1.1"}, extraGossip: publicCIDR,
			hosts: threeHosts(func(i int) hostConfig {
				h := lanHost(fmt.Sprintf("141.14.1.%d/24", i))
				h.earlyIP = dockerBridge
				return h
			}),
		},
		{
			name: "isolated modality network first", grants: 1, peers: []string{"10.20.0.1", "10.20.0.2"},
			hosts: threeHosts(func(i int) hostConfig {
				return hostConfig{
					cables:   map[string]string{"eth0": "modality" + strconv.Itoa(i), "eth1": "lan"},
					ip:       []string{"addr add 10.1.1.5/24 dev eth0", fmt.Sprintf("addr add 10.20.0.%d/16 dev eth1", i)},
					wantAddr: fmt.Sprintf("10.20.0.%d", i),
				}
			}),
		},
		{
			name: "VPN with a /32 between sites with the same LAN address", grants: 1, peers: []string{"10.8.0.1"},
			hosts: threeHosts(func(i int) hostConfig {
				return hostConfig{
					cables: map[string]string{"eth0": "site" + strconv.Itoa(i), "wg0": "vpn"},
					ip: []string{
						"addr add 10.0.0.5/24 dev eth0", "route add default via 10.0.0.1 dev eth0",
						fmt.Sprintf("addr add 10.8.0.%d/32 dev wg0", i), "route add 10.8.0.0/24 dev wg0",
					},
					wantAddr: fmt.Sprintf("10.8.0.%d", i),
				}
			}),
		},
		{
			name: "IPv6 with temporary addresses", grants: 1, peers: []string{"fd00:1::1"},
			hosts: threeHosts(func(i int) hostConfig {
				return hostConfig{
					cables:   map[string]string{"eth0": "lan"},
					ip:       []string{fmt.Sprintf("addr add fd00:1::%d/64 dev eth0 mngtmpaddr nodad", i)},
					wantAddr: fmt.Sprintf("fd00:1::%d", i),
				}
			}),
		},
		{
			name: "only public", grants: 1, peers: threeAddresses("141.14.1.%d"), extraGossip: publicCIDR,
			hosts: threeHosts(func(i int) hostConfig { return lanHost(fmt.Sprintf("141.14.1.%d/24", i)) }),
		},
		{
			name: "only loopback", grants: 1, peers: []string{"127.0.0.1:7941", "127.0.0.1:7942", "127.0.0.1:7943"},
			hosts: threeHosts(func(i int) hostConfig { return hostConfig{wantAddr: "127.0.0.1", port: 7940 + i} }),
		},
		{
			name: "address changes", grants: 1, peers: []string{"10.20.0.1"},
			hosts: threeHosts(func(i int) hostConfig { return lanHost(fmt.Sprintf("10.20.0.%d/16", i)) }),
			change: func(t *testing.T, f *networkFixture) {
				must(t, f.places[2].runIP("addr del 10.20.0.3/16 dev eth0", "addr add 10.20.7.7/16 dev eth0"))
				f.testCase.hosts[2].wantAddr = "10.20.7.7"
			},
		},
		{
			name: "BindAddr comes after the start", grants: 1, peers: threeAddresses("10.20.0.%d"), statusBeforeChange: "unbound; cannot open the gossip port 10.20.0.",
			hosts: threeHosts(func(i int) hostConfig {
				return hostConfig{cables: map[string]string{"eth0": "lan"}, wantAddr: fmt.Sprintf("10.20.0.%d", i)}
			}),
			extraGossip: func(i int) map[string]any { return map[string]any{"BindAddr": fmt.Sprintf("10.20.0.%d", i+1)} },
			change: func(t *testing.T, f *networkFixture) {
				for i, p := range f.places {
					must(t, p.runIP(fmt.Sprintf("addr add 10.20.0.%d/16 dev eth0", i+1)))
				}
			},
		},
		{
			name: "behind NAT", nat: true, peers: []string{"141.14.1.1", "141.14.1.2"},
			extraGossip: sameForAll(map[string]any{"AllowedCIDRs": []string{"0.0.0.0/0"}}),
			hosts:       withProblems(threeHosts(behind), `peer "n2" advertises the address 192.168.1.2:7946`, `peer "n2" advertises the address 192.168.1.2:7946`, "cannot connect to this instance at 192.168.1.2:7946, and sees its traffic come from 141.14.1.99"),
		},
		{
			name: "behind NAT, with AdvertiseAddr", nat: true, grants: 1, peers: []string{"141.14.1.1", "141.14.1.2"},
			extraGossip: func(i int) map[string]any {
				own := map[string]any{"AllowedCIDRs": []string{"0.0.0.0/0"}}
				if i == 2 {
					own["AdvertiseAddr"] = "141.14.1.99"
				}
				return own
			},
			hosts: threeHosts(func(i int) hostConfig {
				h := behind(i)
				if i == 3 {
					h.wantAddr = "141.14.1.99"
				}
				return h
			}),
		},
		{
			name: "two fleets in one subnet", grants: 2, peers: []string{"10.20.0.1", "10.20.0.2", "10.20.0.3", "10.20.0.4"},
			hosts: []hostConfig{lanHost("10.20.0.1/16"), lanHost("10.20.0.2/16"), lanHost("10.20.0.3/16"), lanHost("10.20.0.4/16")},
			extraGossip: func(i int) map[string]any {
				return map[string]any{"ClusterName": "fleet-" + strconv.Itoa(i%2), "SecretKey": secrets[i%2]}
			},
		},
		{
			name: "all advertise the address of docker0", peers: threeAddresses("10.20.0.%d"), extraGossip: sameForAll(map[string]any{"AdvertiseAddr": "172.17.0.1"}),
			hosts: withProblems(threeHosts(func(i int) hostConfig {
				h := lanHost(fmt.Sprintf("10.20.0.%d/16", i))
				h.earlyIP, h.wantAddr = dockerBridge, "172.17.0.1"
				return h
			}), "own address", "own address", "own address"),
		},
		{
			name: "TCP shut by a firewall", peers: threeAddresses("10.20.0.%d"),
			hosts: withProblems(threeHosts(func(i int) hostConfig { return lanHost(fmt.Sprintf("10.20.0.%d/16", i)) }),
				`"n2" advertises the address 10.20.0.3:7946`, `"n2" advertises the address 10.20.0.3:7946`, "cannot connect to this instance at 10.20.0.3:7946"),
			extraGossip: func(i int) map[string]any { return map[string]any{"Name": "n" + strconv.Itoa(i)} },
			firewall:    []string{"-A INPUT -p tcp --syn --dport 7946 -j DROP"},
		},
		{
			name: "peers that are one's own", peers: []string{"10.20.0.1", "127.0.0.1"},
			hosts: withProblems([]hostConfig{lanHost("10.20.0.1/16")}, "every address in Peers belongs to this instance"),
		},
	}
}

func withProblems(hosts []hostConfig, problems ...string) []hostConfig {
	for i := range hosts {
		hosts[i].wantProblem = problems[i]
	}
	return hosts
}

// TestNetworks_EachFleetSharesOneTokenOrSaysWhyNot builds each network case and runs a fleet in it.
func TestNetworks_EachFleetSharesOneTokenOrSaysWhyNot(t *testing.T) {
	removeStaleNamespaces()
	for i, r := range networkCases() {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			f := &networkFixture{testCase: r, prefix: fmt.Sprintf("%s%d-t%d-", netnsPrefix, os.Getpid(), i), bridges: map[string]bool{}}
			t.Cleanup(f.close)
			if err := f.buildNetwork(); err != nil {
				testenv.SkipOrFail(t, "no namespaces: %v", err)
			}
			if r.firewall != nil {
				must(t, f.places[len(f.places)-1].setFilter(r.firewall))
			}
			must(t, f.startNodes(t.Context()))
			f.verifyOutcome(t)
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// networkFixture is a networkCase that has been built: a hub of bridges and a location for each
// host. One provider and one archive are served on the loopback interface of every host.
type networkFixture struct {
	testCase networkCase
	prefix   string // starts the names of its namespaces
	hub      netLocation
	router   netLocation
	places   []netLocation
	bridges  map[string]bool
	fleet    *proctest.Fleet
	idp      *idptest.IdP
	servers  []*http.Server
	nodes    []*nodeProcess
}

// buildNetwork creates the namespaces and cables.
func (f *networkFixture) buildNetwork() error {
	if os.Geteuid() != 0 {
		return errors.New("network namespaces need root")
	}
	f.hub = netLocation{name: f.prefix + "hub"}
	if err := runCommand("ip", "netns", "add", f.hub.name); err != nil {
		return err
	}
	for i, h := range f.testCase.hosts {
		p := netLocation{name: f.prefix + strconv.Itoa(i)}
		if h.port != 0 {
			p.name = f.prefix + "0" // processes on one machine
		}
		if i == 0 || h.port == 0 {
			if err := f.addMachine(p, i, h); err != nil {
				return err
			}
		}
		f.places = append(f.places, p)
	}
	if f.testCase.nat {
		return f.addRouter()
	}
	return nil
}

// addMachine creates a namespace with its interfaces.
func (f *networkFixture) addMachine(p netLocation, i int, h hostConfig) error {
	err := runCommand("ip", "netns", "add", p.name)
	if err == nil {
		err = p.runIP(append([]string{"link set lo up"}, h.earlyIP...)...)
	}
	for _, name := range slices.Sorted(maps.Keys(h.cables)) {
		if err == nil {
			err = f.addCable(p, name, h.cables[name], fmt.Sprintf("h%d%s", i, name))
		}
	}
	if err == nil && len(h.ip) > 0 {
		err = p.runIP(h.ip...)
	}
	return err
}

// addCable connects an interface of a location to a bridge of the hub.
func (f *networkFixture) addCable(p netLocation, name, bridge, port string) error {
	if !f.bridges[bridge] {
		f.bridges[bridge] = true
		if err := f.hub.runIP("link add "+bridge+" type bridge", "link set "+bridge+" up"); err != nil {
			return err
		}
	}
	err := f.hub.runIP("link add "+port+" type veth peer name "+name+" netns "+p.name, "link set "+port+" master "+bridge+" up")
	if err != nil {
		return err
	}
	for _, set := range []string{"accept_dad=0", "use_tempaddr=2"} {
		args := p.wrapCommand("sysctl", "-qw", "net.ipv6.conf."+name+"."+set)
		if err := runCommand(args[0], args[1:]...); err != nil {
			return err
		}
	}
	return p.runIP("link set " + name + " up")
}

// addRouter creates the NAT router. It masquerades traffic from the inside and, if the case expects
// a working fleet, forwards the gossip port to the inside.
func (f *networkFixture) addRouter() error {
	f.router = netLocation{name: f.prefix + "nat"}
	err := f.addMachine(f.router, 9, hostConfig{
		cables: map[string]string{"out": "lan", "in": "inside"},
		ip:     []string{"addr add 141.14.1.99/24 dev out", "addr add 192.168.1.1/24 dev in"},
	})
	if err != nil {
		return err
	}
	forward := f.router.wrapCommand("sysctl", "-qw", "net.ipv4.ip_forward=1")
	if err := runCommand(forward[0], forward[1:]...); err != nil {
		return err
	}
	rules := "*nat\n-A POSTROUTING -o out -j MASQUERADE\n"
	if f.testCase.grants > 0 {
		rules += "-A PREROUTING -i out -p tcp --dport 7946 -j DNAT --to 192.168.1.2\n-A PREROUTING -i out -p udp --dport 7946 -j DNAT --to 192.168.1.2\n"
	}
	args := f.router.wrapCommand("iptables-restore", "-w")
	return runWithInput(rules+"COMMIT\n", args[0], args[1:]...)
}

// startNodes starts the provider, the archive and a node on each host.
func (f *networkFixture) startNodes(ctx context.Context) (err error) {
	if f.fleet, err = proctest.New(context.WithoutCancel(ctx), proctest.Options{Keep: *keepFlag}); err != nil {
		return err
	}
	client := idptest.Client{ID: "radiology", Secrets: []string{"canary-client-secret-of-the-table"}}
	f.idp = idptest.New(idptest.Options{Clients: []idptest.Client{client}, Lifetime: 20 * time.Minute})
	empty := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("[]")) })
	gate := idptest.NewGate(idptest.GateConfig{State: f.idp.State, Handler: empty})
	users, err := fleettest.UsersLine(userName, userPassword)
	if err != nil {
		return err
	}
	files := map[string]string{"users": users, "admin": adminToken + "\n", "secret": client.Secrets[0]}
	for name, content := range files {
		if files[name], err = f.fleet.WriteFile(name, []byte(content)); err != nil {
			return err
		}
	}
	secret := base64.StdEncoding.EncodeToString(randomKey())
	timeline := history.NewTimeline(len(f.places), nil)
	for i, p := range f.places {
		if i == 0 || p != f.places[0] {
			if err := errors.Join(f.startLoopbackServer(ctx, p, issuerAddr, f.idp), f.startLoopbackServer(ctx, p, archiveAddr, gate)); err != nil {
				return err
			}
		}
		gossip := map[string]any{"Name": "n" + strconv.Itoa(i), "Peers": f.testCase.peers, "SecretKey": secret}
		if f.testCase.extraGossip != nil {
			maps.Copy(gossip, f.testCase.extraGossip(i))
		}
		if port := f.testCase.hosts[i].port; port != 0 {
			gossip["BindPort"] = port
		}
		data, admin := "127.0.0.1:"+strconv.Itoa(8100+i), "127.0.0.1:"+strconv.Itoa(8200+i)
		raw, err := json.Marshal(map[string]any{"DicomWebOAuth": map[string]any{
			"CacheBackend": "gossip", "Gossip": gossip, "Listen": data, "AdminListen": admin,
			"UsersFile": files["users"], "AdminTokenFile": files["admin"],
			"Servers": map[string]any{"archive": map[string]any{
				"Url": "http://" + archiveAddr, "TokenEndpoint": "http://" + issuerAddr + "/token", "ClientId": client.ID, "ClientSecretFile": files["secret"],
			}},
		}})
		if err != nil {
			return err
		}
		file, err := f.fleet.WriteFile(fmt.Sprintf("n%d.json", i), raw)
		if err != nil {
			return err
		}
		f.nodes = append(f.nodes, &nodeProcess{
			number: i, place: p, binary: os.Getenv(binaryVar), file: file, fleet: f.fleet, timeline: timeline,
			data: "http://" + data, admin: "http://" + admin,
			client: &http.Client{Transport: &http.Transport{DialContext: p.dial}},
		})
	}
	return forEachNode(f.nodes, func(n *nodeProcess) error { return n.start(ctx) })
}

// The provider and the archive have the same addresses on every host, because the nodes would
// otherwise derive different keys.
const issuerAddr, archiveAddr = "127.0.0.1:8001", "127.0.0.1:8002"

// startLoopbackServer serves a handler on the loopback interface of a location.
func (f *networkFixture) startLoopbackServer(ctx context.Context, p netLocation, addr string, h http.Handler) error {
	l, err := p.listen(ctx, addr)
	if err != nil {
		return err
	}
	s := &http.Server{Handler: h, ReadHeaderTimeout: 30 * time.Second}
	f.servers = append(f.servers, s)
	go func() { _ = s.Serve(l) }() // returns when the fixture is closed
	return nil
}

// verifyOutcome waits for the state that the case expects and checks the number of token requests.
func (f *networkFixture) verifyOutcome(t *testing.T) {
	t.Helper()
	began := time.Now()
	if f.testCase.change != nil {
		if f.testCase.statusBeforeChange == "" {
			f.waitUntil(t, f.checkHealthy)
		} else {
			f.waitUntil(t, func(ctx context.Context) error {
				return forEachNode(f.nodes, func(n *nodeProcess) error { return n.checkStatusContains(ctx, f.testCase.statusBeforeChange) })
			})
		}
		f.testCase.change(t, f)
	}
	if f.testCase.grants == 0 {
		f.waitUntil(t, f.checkDegraded)
		t.Logf("degraded with the reason after %v", time.Since(began).Round(100*time.Millisecond))
		return
	}
	f.waitUntil(t, f.checkHealthy)
	must(t, forEachNode(f.nodes, func(n *nodeProcess) error {
		a, err := n.doRequest(t.Context(), http.MethodGet, n.data+"/archive/studies")
		if err == nil && a.status != http.StatusOK {
			err = fmt.Errorf("node %d: status %d: %s", n.number, a.status, a.body)
		}
		return err
	}))
	if granted := len(f.idp.Requests()); granted != f.testCase.grants {
		t.Errorf("%d token requests, want %d", granted, f.testCase.grants)
	}
	must(t, f.checkHealthy(t.Context()))
	t.Logf("%d token requests of %d nodes after %v", len(f.idp.Requests()), len(f.nodes), time.Since(began).Round(100*time.Millisecond))
}

func (f *networkFixture) waitUntil(t *testing.T, check func(ctx context.Context) error) {
	t.Helper()
	if err := proctest.Eventually(t.Context(), time.Minute, check); err != nil {
		t.Fatalf("%v\n%s", err, f.fleet.Processes()[len(f.nodes)-1].Log(4<<10))
	}
}

// checkHealthy returns an error unless every node advertises the expected address, sees its whole
// fleet, and is healthy.
func (f *networkFixture) checkHealthy(ctx context.Context) error {
	return forEachNode(f.nodes, func(n *nodeProcess) error {
		v, err := n.getClusterView(ctx)
		if err != nil {
			return err
		}
		if want := len(f.nodes) / max(f.testCase.grants, 1); len(v.Members) != want {
			return fmt.Errorf("node %d sees %v, want %d", n.number, v.Members, want)
		}
		if err := f.checkAdvertised(n, v); err != nil {
			return err
		}
		return n.checkStatusContains(ctx, `"status":"healthy"`)
	})
}

// checkAdvertised returns an error unless n sees itself and each peer at the expected address. Counting
// the members is not enough, because n may still list a peer at its old address.
func (f *networkFixture) checkAdvertised(n *nodeProcess, v clusterView) error {
	want := map[string]string{}
	for i, h := range f.testCase.hosts {
		want["n"+strconv.Itoa(i)] = net.JoinHostPort(h.wantAddr, strconv.Itoa(cmp.Or(h.port, 7946)))
	}
	for _, m := range v.Members {
		if m.Address != want[m.Name] {
			return fmt.Errorf("node %d sees %s at %s, want %s", n.number, m.Name, m.Address, want[m.Name])
		}
	}
	if !slices.ContainsFunc(v.Members, func(m memberView) bool { return m.Name == "n"+strconv.Itoa(n.number) }) {
		return fmt.Errorf("node %d does not see itself: %v", n.number, v.Members)
	}
	return nil
}

// checkDegraded returns an error unless every node is degraded for the expected reason.
func (f *networkFixture) checkDegraded(ctx context.Context) error {
	return forEachNode(f.nodes, func(n *nodeProcess) error {
		return errors.Join(n.checkStatusContains(ctx, `"status":"degraded"`), n.checkStatusContains(ctx, f.testCase.hosts[n.number].wantProblem))
	})
}

// checkStatusContains returns an error unless the node's status contains text.
func (n *nodeProcess) checkStatusContains(ctx context.Context, text string) error {
	a, err := n.doRequest(ctx, http.MethodGet, n.admin+"/dicomweb-oauth/status")
	if err != nil {
		return err
	}
	status := strings.ReplaceAll(strings.ReplaceAll(string(a.body), `\"`, `"`), `": "`, `":"`)
	if !strings.Contains(status, text) {
		return fmt.Errorf("node %d does not say %q: %s", n.number, text, status)
	}
	return nil
}

func (f *networkFixture) close() {
	for _, n := range f.nodes {
		n.client.CloseIdleConnections()
	}
	if f.fleet != nil {
		f.fleet.Close()
	}
	for _, s := range f.servers {
		_ = s.Close()
	}
	for _, p := range append(f.places, f.router, f.hub) {
		if p.name != "" {
			_ = runCommand("ip", "netns", "del", p.name) // fails harmlessly if hosts share a namespace
		}
	}
}
