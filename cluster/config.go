package cluster

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"
)

// Config is what New needs. The zero value of a field means its default.
type Config struct {
	Name    string // the operator's name for this node; default: the host name
	Version string // of its build, told to operators of other nodes

	BindAddr      string // address both sockets listen on; default 0.0.0.0, which is IPv6 as well
	BindPort      int    // of both; 0: any free one
	AdvertiseAddr string // address or name others reach this node by; default: BindAddr, or what is found out (see choose)
	AdvertisePort int    // default: the bound port

	Peers        []string       // host, host:port, [v6]:port, or a name with many addresses; _service._tcp.name: DNS names hosts and ports
	ClusterName  string         // nodes of another name are strangers; default "default"
	Secrets      [][]byte       // up to three of at least 32 bytes, the primary first
	PKI          *PKI           // an operator's certificates instead of the derived ones, beside Secrets
	AllowedCIDRs []netip.Prefix // who may connect; nil: anybody who has the key
	Profile      string         // timings: "lan" (default), "wan" or "local"

	// AllowInsecure lets a node without Secrets bind beyond loopback, and a PKI
	// name no PeerName.
	AllowInsecure bool

	Keys []string // keys this node is configured for: 64 hexadecimal digits each
	// MAC authenticates fields under the credential of a key, nil where this node does not
	// have it: members prove by it that they are configured for a key.
	MAC      func(key string, fields ...string) []byte
	Replicas int // has no effect: all members that have a key hold a copy

	Handler  http.Handler // answers peers' requests; PeerFrom names the sender
	Delegate Delegate     // takes part in gossip; may be nil

	Log        *slog.Logger          // default: nothing is logged
	Registerer prometheus.Registerer // may be nil
	Network    Network               // nil: the machine's
	Wall       func() time.Time      // for an operator's PKI; default time.Now
}

// defaultPort is the port of peers that name none, where BindPort is 0.
const defaultPort = 7946

// withDefaults returns the configuration with every default filled in.
func (cfg Config) withDefaults() Config {
	if cfg.Name == "" {
		cfg.Name, _ = os.Hostname() // a node without a name is still a member
	}
	cfg.BindAddr = orDefault(cfg.BindAddr, "0.0.0.0")
	cfg.ClusterName = orDefault(cfg.ClusterName, "default")
	cfg.Profile = orDefault(cfg.Profile, profileLAN)
	if cfg.Handler == nil {
		cfg.Handler = http.NotFoundHandler()
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Network == nil {
		cfg.Network = systemNetwork{net.DefaultResolver}
	}
	if cfg.Wall == nil {
		cfg.Wall = time.Now
	}
	return cfg
}

func orDefault[T comparable](v, def T) T {
	var zero T
	if v == zero {
		return def
	}
	return v
}

// bindAddr returns the address to bind.
func (cfg Config) bindAddr() (netip.AddrPort, error) {
	if cfg.BindPort < 0 || cfg.BindPort > 65535 || cfg.AdvertisePort < 0 || cfg.AdvertisePort > 65535 {
		return netip.AddrPort{}, fmt.Errorf("port %d or %d is outside of 0 to 65535", cfg.BindPort, cfg.AdvertisePort)
	}
	host := cfg.BindAddr
	if host == "localhost" {
		host = "127.0.0.1"
	}
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("bind address %q: %w", cfg.BindAddr, err)
	}
	return netip.AddrPortFrom(addr, uint16(cfg.BindPort)), nil
}

// ErrNoSecret says that gossip without a key was asked for beyond loopback.
var ErrNoSecret = errors.New("gossip beyond loopback needs a secret key")

// validate returns the first thing wrong with the configuration.
func (cfg Config) validate(bind netip.Addr) error {
	if err := checkSecrets(cfg.Secrets); err != nil {
		return err
	}
	if len(cfg.Secrets) == 0 && !bind.IsLoopback() && !cfg.AllowInsecure {
		return fmt.Errorf("%w: bind address %s", ErrNoSecret, bind)
	}
	if err := cfg.PKI.validate(cfg.AllowInsecure); err != nil {
		return err
	}
	if cfg.MAC == nil {
		return errors.New("MAC is required")
	}
	_, err := memberlistConfig(cfg.Profile)
	return err
}

// Profiles of timings.
const (
	profileLAN   = "lan"
	profileWAN   = "wan"
	profileLocal = "local"
)

// memberlistProtocol is the version of memberlist's protocol that its default speaks.
const memberlistProtocol = memberlist.ProtocolVersion2Compatible

// memberlistConfig returns memberlist's configuration for a profile. LAN timings notice
// a crash in 5.5 to 9 s; faster ones declare healthy nodes dead at 20% loss.
func memberlistConfig(profile string) (*memberlist.Config, error) {
	var m *memberlist.Config
	switch profile {
	case profileLAN:
		m = memberlist.DefaultLANConfig()
	case profileWAN:
		m = memberlist.DefaultWANConfig()
	case profileLocal:
		// Not memberlist's own local profile: its few retransmissions leave gaps.
		m = memberlist.DefaultLANConfig()
		m.ProbeTimeout, m.GossipInterval = 200*time.Millisecond, 100*time.Millisecond
	default:
		return nil, fmt.Errorf("profile %q is invalid, want lan, wan or local", profile)
	}
	// What gossip missed waits for an exchange. memberlist doubles this above 32
	// nodes and triples it above 64.
	m.PushPullInterval = 10 * time.Second
	m.TCPTimeout = 10 * time.Second
	m.EnableCompression = false // 1% of a CPU and 1 MB/s of garbage, for nothing
	m.UDPBufferSize -= packetOverhead
	return m, nil
}
