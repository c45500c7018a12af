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
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// row is a network of the table: what its hosts have, and what the nodes on them
// must make of it.
type row struct {
	name  string
	hosts []host
	peers []string
	// more is what the section Gossip of one node has beside Peers.
	more func(i int) map[string]any
	// nat puts a router before the last host.
	nat bool
	// then changes the network once all is as it should be, or says first.
	then  func(t *testing.T, f *field)
	first string
	// grants is how many tokens the provider is asked for; 0: the fleet cannot be
	// one, and says so.
	grants int
}

// host is a machine: cables by interface to the bridge at their other end, and
// what ip is told of them.
type host struct {
	cables map[string]string
	ip     []string
	first  []string // before the cables are in
	tell   string   // address that the node on it must advertise; "": any
	says   string   // what is degraded there; "": nothing
	port   int      // of gossip, where hosts are processes on one machine
}

// bridge is what every machine with containers has.
var bridge = []string{"link add docker0 type bridge", "addr add 172.17.0.1/16 dev docker0", "link set docker0 up"}

// lan is a host with one cable.
func lan(address string) host {
	addr, _, _ := strings.Cut(address, "/")
	return host{cables: map[string]string{"eth0": "lan"}, ip: []string{"addr add " + address + " dev eth0"}, tell: addr}
}

// each3 makes three hosts of a pattern with one %d.
func each3(make func(i int) host) []host { return []host{make(1), make(2), make(3)} }

func three(pattern string) []string {
	var list []string
	for i := range 3 {
		list = append(list, fmt.Sprintf(pattern, i+1))
	}
	return list
}

func same(more map[string]any) func(int) map[string]any {
	return func(int) map[string]any { return more }
}

var publicCIDR = same(map[string]any{"AllowedCIDRs": []string{"141.14.0.0/16"}})

func networks() []row {
	secrets := []string{base64.StdEncoding.EncodeToString(randomKey()), base64.StdEncoding.EncodeToString(randomKey())}
	behind := func(i int) host {
		if i < 3 {
			return lan(fmt.Sprintf("141.14.1.%d/24", i))
		}
		return host{
			cables: map[string]string{"eth0": "inside"},
			ip:     []string{"addr add 192.168.1.2/24 dev eth0", "route add default via 192.168.1.1"}, tell: "192.168.1.2",
		}
	}
	return []row{
		{
			name: "public address beside docker0", grants: 1, peers: three("141.14.1.%d"), more: publicCIDR,
			hosts: each3(func(i int) host {
				h := lan(fmt.Sprintf("141.14.1.%d/24", i))
				h.first = bridge
				return h
			}),
		},
		{
			name: "public address beside docker0, and only one named", grants: 1, peers: []string{"141.14.1.1"}, more: publicCIDR,
			hosts: each3(func(i int) host {
				h := lan(fmt.Sprintf("141.14.1.%d/24", i))
				h.first = bridge
				return h
			}),
		},
		{
			name: "isolated modality network first", grants: 1, peers: []string{"10.20.0.1", "10.20.0.2"},
			hosts: each3(func(i int) host {
				return host{
					cables: map[string]string{"eth0": "modality" + strconv.Itoa(i), "eth1": "lan"},
					ip:     []string{"addr add 10.1.1.5/24 dev eth0", fmt.Sprintf("addr add 10.20.0.%d/16 dev eth1", i)},
					tell:   fmt.Sprintf("10.20.0.%d", i),
				}
			}),
		},
		{
			name: "VPN with a /32 between sites of one address", grants: 1, peers: []string{"10.8.0.1"},
			hosts: each3(func(i int) host {
				return host{
					cables: map[string]string{"eth0": "site" + strconv.Itoa(i), "wg0": "vpn"},
					ip: []string{
						"addr add 10.0.0.5/24 dev eth0", "route add default via 10.0.0.1 dev eth0",
						fmt.Sprintf("addr add 10.8.0.%d/32 dev wg0", i), "route add 10.8.0.0/24 dev wg0",
					},
					tell: fmt.Sprintf("10.8.0.%d", i),
				}
			}),
		},
		{
			name: "IPv6 with temporary addresses", grants: 1, peers: []string{"fd00:1::1"},
			hosts: each3(func(i int) host {
				return host{
					cables: map[string]string{"eth0": "lan"},
					ip:     []string{fmt.Sprintf("addr add fd00:1::%d/64 dev eth0 mngtmpaddr nodad", i)},
					tell:   fmt.Sprintf("fd00:1::%d", i),
				}
			}),
		},
		{
			name: "only public", grants: 1, peers: three("141.14.1.%d"), more: publicCIDR,
			hosts: each3(func(i int) host { return lan(fmt.Sprintf("141.14.1.%d/24", i)) }),
		},
		{
			name: "only loopback", grants: 1, peers: []string{"127.0.0.1:7941", "127.0.0.1:7942", "127.0.0.1:7943"},
			hosts: each3(func(i int) host { return host{tell: "127.0.0.1", port: 7940 + i} }),
		},
		{
			name: "address changes", grants: 1, peers: []string{"10.20.0.1"},
			hosts: each3(func(i int) host { return lan(fmt.Sprintf("10.20.0.%d/16", i)) }),
			then: func(t *testing.T, f *field) {
				must(t, f.places[2].batch("addr del 10.20.0.3/16 dev eth0", "addr add 10.20.7.7/16 dev eth0"))
				f.row.hosts[2].tell = "10.20.7.7"
			},
		},
		{
			name: "BindAddr comes after the start", grants: 1, peers: three("10.20.0.%d"), first: "unbound; bind 10.20.0.",
			hosts: each3(func(i int) host {
				return host{cables: map[string]string{"eth0": "lan"}, tell: fmt.Sprintf("10.20.0.%d", i)}
			}),
			more: func(i int) map[string]any { return map[string]any{"BindAddr": fmt.Sprintf("10.20.0.%d", i+1)} },
			then: func(t *testing.T, f *field) {
				for i, p := range f.places {
					must(t, p.batch(fmt.Sprintf("addr add 10.20.0.%d/16 dev eth0", i+1)))
				}
			},
		},
		{
			name: "behind NAT", nat: true, peers: []string{"141.14.1.1", "141.14.1.2"},
			more:  same(map[string]any{"AllowedCIDRs": []string{"0.0.0.0/0"}}),
			hosts: says(each3(behind), `member "n2" says it is at 192.168.1.2:7946`, `member "n2" says it is at 192.168.1.2:7946`, "cannot call this node at 192.168.1.2:7946 and sees it come from 141.14.1.99"),
		},
		{
			name: "behind NAT, told", nat: true, grants: 1, peers: []string{"141.14.1.1", "141.14.1.2"},
			more: func(i int) map[string]any {
				own := map[string]any{"AllowedCIDRs": []string{"0.0.0.0/0"}}
				if i == 2 {
					own["AdvertiseAddr"] = "141.14.1.99"
				}
				return own
			},
			hosts: each3(func(i int) host {
				h := behind(i)
				if i == 3 {
					h.tell = "141.14.1.99"
				}
				return h
			}),
		},
		{
			name: "two fleets in one subnet", grants: 2, peers: []string{"10.20.0.1", "10.20.0.2", "10.20.0.3", "10.20.0.4"},
			hosts: []host{lan("10.20.0.1/16"), lan("10.20.0.2/16"), lan("10.20.0.3/16"), lan("10.20.0.4/16")},
			more: func(i int) map[string]any {
				return map[string]any{"ClusterName": "fleet-" + strconv.Itoa(i%2), "SecretKey": secrets[i%2]}
			},
		},
		{
			name: "all told the bridge", peers: three("10.20.0.%d"), more: same(map[string]any{"AdvertiseAddr": "172.17.0.1"}),
			hosts: says(each3(func(i int) host {
				h := lan(fmt.Sprintf("10.20.0.%d/16", i))
				h.first, h.tell = bridge, "172.17.0.1"
				return h
			}), "own address", "own address", "own address"),
		},
		{
			name: "TCP shut by a firewall", peers: three("10.20.0.%d"),
			hosts: says(each3(func(i int) host { return lan(fmt.Sprintf("10.20.0.%d/16", i)) }),
				`"n2" says it is at 10.20.0.3:7946`, `"n2" says it is at 10.20.0.3:7946`, "cannot call this node at 10.20.0.3:7946"),
			more: func(i int) map[string]any { return map[string]any{"Name": "n" + strconv.Itoa(i)} },
			then: func(t *testing.T, f *field) {
				must(t, f.places[2].filter([]string{"-A INPUT -p tcp --syn --dport 7946 -j DROP"}))
			},
		},
		{
			name: "peers that are one's own", peers: []string{"10.20.0.1", "127.0.0.1"},
			hosts: says([]host{lan("10.20.0.1/16")}, "every address of Peers is this node's own"),
		},
	}
}

func says(hosts []host, what ...string) []host {
	for i := range hosts {
		hosts[i].says = what[i]
	}
	return hosts
}

// TestNetworks_EachFleetSharesOneTokenOrSaysWhyNot is the table.
func TestNetworks_EachFleetSharesOneTokenOrSaysWhyNot(t *testing.T) {
	sweep()
	for i, r := range networks() {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			f := &field{row: r, mine: fmt.Sprintf("%s%d-t%d-", netnsPrefix, os.Getpid(), i), bridges: map[string]bool{}}
			t.Cleanup(f.close)
			if err := f.lay(); err != nil {
				testenv.Missing(t, "no namespaces: %v", err)
			}
			must(t, f.populate(t.Context()))
			f.play(t)
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// field is a row that has been built: a hub of bridges, a place for each host,
// and a provider and an archive on the loopback of each, which are one provider.
type field struct {
	row     row
	mine    string // begins the names of its namespaces
	hub     place
	router  place
	places  []place
	bridges map[string]bool
	fleet   *proctest.Fleet
	idp     *idptest.IdP
	servers []*http.Server
	nodes   []*node
}

// lay makes the network.
func (f *field) lay() error {
	if os.Geteuid() != 0 {
		return errors.New("network namespaces need root")
	}
	f.hub = place{name: f.mine + "hub"}
	if err := run("ip", "netns", "add", f.hub.name); err != nil {
		return err
	}
	for i, h := range f.row.hosts {
		p := place{name: f.mine + strconv.Itoa(i)}
		if h.port != 0 {
			p.name = f.mine + "0" // processes on one machine
		}
		if i == 0 || h.port == 0 {
			if err := f.machine(p, i, h); err != nil {
				return err
			}
		}
		f.places = append(f.places, p)
	}
	if f.row.nat {
		return f.route()
	}
	return nil
}

// machine makes a namespace with its interfaces.
func (f *field) machine(p place, i int, h host) error {
	err := run("ip", "netns", "add", p.name)
	if err == nil {
		err = p.batch(append([]string{"link set lo up"}, h.first...)...)
	}
	for _, name := range slices.Sorted(maps.Keys(h.cables)) {
		if err == nil {
			err = f.cable(p, name, h.cables[name], fmt.Sprintf("h%d%s", i, name))
		}
	}
	if err == nil && len(h.ip) > 0 {
		err = p.batch(h.ip...)
	}
	return err
}

// cable connects an interface of a place with a bridge of the hub.
func (f *field) cable(p place, name, bridge, port string) error {
	if !f.bridges[bridge] {
		f.bridges[bridge] = true
		if err := f.hub.batch("link add "+bridge+" type bridge", "link set "+bridge+" up"); err != nil {
			return err
		}
	}
	err := f.hub.batch("link add "+port+" type veth peer name "+name+" netns "+p.name, "link set "+port+" master "+bridge+" up")
	if err != nil {
		return err
	}
	for _, set := range []string{"accept_dad=0", "use_tempaddr=2"} {
		args := p.command("sysctl", "-qw", "net.ipv6.conf."+name+"."+set)
		if err := run(args[0], args[1:]...); err != nil {
			return err
		}
	}
	return p.batch("link set " + name + " up")
}

// route makes the router of a row with NAT: what comes from inside leaves from its
// own address outside, and the gossip port there leads inside.
func (f *field) route() error {
	f.router = place{name: f.mine + "nat"}
	err := f.machine(f.router, 9, host{
		cables: map[string]string{"out": "lan", "in": "inside"},
		ip:     []string{"addr add 141.14.1.99/24 dev out", "addr add 192.168.1.1/24 dev in"},
	})
	if err != nil {
		return err
	}
	forward := f.router.command("sysctl", "-qw", "net.ipv4.ip_forward=1")
	if err := run(forward[0], forward[1:]...); err != nil {
		return err
	}
	rules := "*nat\n-A POSTROUTING -o out -j MASQUERADE\n"
	if f.row.grants > 0 {
		rules += "-A PREROUTING -i out -p tcp --dport 7946 -j DNAT --to 192.168.1.2\n-A PREROUTING -i out -p udp --dport 7946 -j DNAT --to 192.168.1.2\n"
	}
	args := f.router.command("iptables-restore", "-w")
	return feed(rules+"COMMIT\n", args[0], args[1:]...)
}

// populate starts the provider and a node on each host.
func (f *field) populate(ctx context.Context) (err error) {
	if f.fleet, err = proctest.New(context.WithoutCancel(ctx), proctest.Options{Keep: *keepFlag}); err != nil {
		return err
	}
	client := idptest.Client{ID: "radiology", Secrets: []string{"canary-client-secret-of-the-table"}}
	f.idp = idptest.New(idptest.Options{Clients: []idptest.Client{client}, Lifetime: 20 * time.Minute})
	empty := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("[]")) })
	gate := idptest.NewGate(idptest.GateConfig{State: f.idp.State, Handler: empty})
	users, err := usersLine()
	if err != nil {
		return err
	}
	files := map[string]string{"users": users, "admin": adminWord + "\n", "secret": client.Secrets[0]}
	for name, content := range files {
		if files[name], err = f.fleet.WriteFile(name, []byte(content)); err != nil {
			return err
		}
	}
	secret := base64.StdEncoding.EncodeToString(randomKey())
	timeline := history.NewTimeline(len(f.places), nil)
	for i, p := range f.places {
		if i == 0 || p != f.places[0] {
			if err := errors.Join(f.serve(ctx, p, issuerAt, f.idp), f.serve(ctx, p, archiveAt, gate)); err != nil {
				return err
			}
		}
		gossip := map[string]any{"Name": "n" + strconv.Itoa(i), "Peers": f.row.peers, "SecretKey": secret}
		if f.row.more != nil {
			maps.Copy(gossip, f.row.more(i))
		}
		if port := f.row.hosts[i].port; port != 0 {
			gossip["BindPort"] = port
		}
		data, admin := "127.0.0.1:"+strconv.Itoa(8100+i), "127.0.0.1:"+strconv.Itoa(8200+i)
		raw, err := json.Marshal(map[string]any{"DicomWebOAuth": map[string]any{
			"CacheBackend": "gossip", "Gossip": gossip, "Listen": data, "AdminListen": admin,
			"UsersFile": files["users"], "AdminTokenFile": files["admin"],
			"Servers": map[string]any{"archive": map[string]any{
				"Url": "http://" + archiveAt, "TokenEndpoint": "http://" + issuerAt + "/token", "ClientId": client.ID, "ClientSecretFile": files["secret"],
			}},
		}})
		if err != nil {
			return err
		}
		file, err := f.fleet.WriteFile(fmt.Sprintf("n%d.json", i), raw)
		if err != nil {
			return err
		}
		f.nodes = append(f.nodes, &node{
			number: i, place: p, binary: os.Getenv(binaryVar), file: file, fleet: f.fleet, time: timeline,
			data: "http://" + data, admin: "http://" + admin,
			client: &http.Client{Transport: &http.Transport{DialContext: p.dial}},
		})
	}
	return each(f.nodes, func(n *node) error { return n.start(ctx) })
}

// The provider and the archive have the same addresses on every host, as the
// nodes would otherwise not share a key.
const issuerAt, archiveAt = "127.0.0.1:8001", "127.0.0.1:8002"

// serve serves a handler on the loopback of a place.
func (f *field) serve(ctx context.Context, p place, addr string, h http.Handler) error {
	l, err := p.listen(ctx, addr)
	if err != nil {
		return err
	}
	s := &http.Server{Handler: h, ReadHeaderTimeout: 30 * time.Second}
	f.servers = append(f.servers, s)
	go func() { _ = s.Serve(l) }() // ends with close
	return nil
}

// play waits for what the row expects, and counts.
func (f *field) play(t *testing.T) {
	t.Helper()
	began := time.Now()
	if f.row.then != nil {
		if f.row.first == "" {
			f.becomes(t, f.one)
		} else {
			f.becomes(t, func(ctx context.Context) error {
				return each(f.nodes, func(n *node) error { return n.says(ctx, f.row.first) })
			})
		}
		f.row.then(t, f)
	}
	if f.row.grants == 0 {
		f.becomes(t, f.degraded)
		t.Logf("degraded with the reason after %v", time.Since(began).Round(100*time.Millisecond))
		return
	}
	f.becomes(t, f.one)
	must(t, each(f.nodes, func(n *node) error {
		a, err := n.ask(t.Context(), http.MethodGet, n.data+"/archive/studies")
		if err == nil && a.status != http.StatusOK {
			err = fmt.Errorf("node %d: status %d: %s", n.number, a.status, a.body)
		}
		return err
	}))
	if granted := len(f.idp.Requests()); granted != f.row.grants {
		t.Errorf("%d token requests, want %d", granted, f.row.grants)
	}
	must(t, f.one(t.Context()))
	t.Logf("%d token requests of %d nodes after %v", len(f.idp.Requests()), len(f.nodes), time.Since(began).Round(100*time.Millisecond))
}

func (f *field) becomes(t *testing.T, what func(ctx context.Context) error) {
	t.Helper()
	if err := proctest.Eventually(t.Context(), time.Minute, what); err != nil {
		t.Fatalf("%v\n%s", err, f.fleet.Processes()[len(f.nodes)-1].Log(4<<10))
	}
}

// one returns an error unless every node is where it should be, sees its fleet,
// and is healthy.
func (f *field) one(ctx context.Context) error {
	return each(f.nodes, func(n *node) error {
		v, err := n.view(ctx)
		if err != nil {
			return err
		}
		if want := len(f.nodes) / max(f.row.grants, 1); len(v.Members) != want {
			return fmt.Errorf("node %d sees %v, want %d", n.number, v.Members, want)
		}
		if err := f.advertises(n, v); err != nil {
			return err
		}
		return n.says(ctx, `"status":"healthy"`)
	})
}

func (f *field) advertises(n *node, v view) error {
	port := cmp.Or(f.row.hosts[n.number].port, 7946)
	want := net.JoinHostPort(f.row.hosts[n.number].tell, strconv.Itoa(port))
	for _, m := range v.Members {
		if m.Name == "n"+strconv.Itoa(n.number) && m.Address == want {
			return nil
		}
	}
	return fmt.Errorf("node %d is not at %s: %v", n.number, want, v.Members)
}

// degraded returns an error unless every node says what is wrong.
func (f *field) degraded(ctx context.Context) error {
	return each(f.nodes, func(n *node) error {
		return errors.Join(n.says(ctx, `"status":"degraded"`), n.says(ctx, f.row.hosts[n.number].says))
	})
}

// says returns an error unless the status of a node contains a text.
func (n *node) says(ctx context.Context, text string) error {
	a, err := n.ask(ctx, http.MethodGet, n.admin+"/dicomweb-oauth/status")
	if err != nil {
		return err
	}
	said := strings.ReplaceAll(strings.ReplaceAll(string(a.body), `\"`, `"`), `": "`, `":"`)
	if !strings.Contains(said, text) {
		return fmt.Errorf("node %d does not say %q: %s", n.number, text, said)
	}
	return nil
}

func (f *field) close() {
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
			_ = run("ip", "netns", "del", p.name) // twice where hosts share one
		}
	}
}
