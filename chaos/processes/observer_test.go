//go:build chaos

package processes

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// peerObserver queries which tokens the nodes hold, as a peer would. It has the cluster secret and
// the credentials, but does not join the cluster. As a member, it would relay gossip between the
// two sides of a partition.
type peerObserver struct {
	cluster *cluster.Cluster
	manager *tokens.Manager
	cache   *credentialsRecorder
	keys    map[string]string // cache key by server name
}

func newPeerObserver(w *testWorld) (*peerObserver, error) {
	cache := &credentialsRecorder{Backend: backend.NewMemory(nil)}
	manager, keys, err := deriveKeys(w, cache)
	if err != nil {
		return nil, err
	}
	c, err := cluster.New(cluster.Config{
		Name: "observer", BindAddr: w.net.hub.addr, AnyPort: true, Secrets: [][]byte{w.secret}, Network: namespaceNetwork{w.net.hub},
		MAC: func(string, ...string) []byte { return nil }, // it is not a member
	})
	return &peerObserver{cluster: c, manager: manager, cache: cache, keys: keys}, err
}

func (o *peerObserver) shutdown() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	_ = o.cluster.Close(ctx) // it was never started
	_ = o.manager.Close(ctx) // it was only used to compute MACs
}

// deriveKeys computes the cache keys in the same way as the nodes.
func deriveKeys(w *testWorld, cache backend.Backend) (m *tokens.Manager, keys map[string]string, err error) {
	m, err = tokens.Open(tokens.Config{Backend: cache})
	if err != nil {
		return nil, nil, err
	}
	keys = map[string]string{}
	for _, name := range w.services.keys {
		endpoint := w.services.issuer.url("/token/" + name)
		s, err := m.Set(tokens.SourceConfig{Name: name, Provider: unusedProvider{}, Credential: tokens.Credential{
			TokenEndpoint: endpoint, ClientID: w.client.ID, Grant: "client_credentials", AuthStyle: "auto",
			Root: tokens.Root([]byte(w.client.Secrets[0]), endpoint, w.client.ID),
		}})
		if err != nil {
			return nil, nil, err
		}
		keys[name] = s.Key()
	}
	return m, keys, nil
}

// credentialsRecorder keeps the credentials that a manager hands to its backend.
type credentialsRecorder struct {
	backend.Backend
	credentials atomic.Pointer[backend.Credentials]
}

// Serve implements backend.Backend.
func (r *credentialsRecorder) Serve(_ []string, credentials backend.Credentials) error {
	r.credentials.Store(&credentials)
	return nil
}

type unusedProvider struct{}

// Fetch implements tokens.Provider.
func (unusedProvider) Fetch(context.Context) (provider.Response, error) {
	return provider.Response{}, context.Canceled
}

// Probe implements tokens.Provider.
func (unusedProvider) Probe(context.Context) error { return nil }

// peekStamp returns the stamp (version) of the entry that a node holds, or "" if it holds none.
func (o *peerObserver) peekStamp(ctx context.Context, to cluster.Member, server string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "/peek", http.NoBody)
	if err != nil {
		return "", err
	}
	key, nonce, emptyBodyHash := o.keys[server], rand.Text(), sha256.Sum256(nil)
	req.Header.Set("Oauth-Version", "1")
	req.Header.Set("Oauth-Key", key)
	req.Header.Set("Oauth-Nonce", nonce)
	req.Header.Set("Oauth-Mac", hex.EncodeToString((*o.cache.credentials.Load()).MAC(key, // as specified in protocol.md
		"request", "/peek", o.cluster.Self().ID, to.ID, nonce, "Oauth-Key", key, "Oauth-Version", "1", string(emptyBodyHash[:]))))
	resp, err := o.cluster.Do(req, to)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is reused
	switch answer := resp.Header.Get("Oauth-Answer"); answer {
	case "token", "none":
		return resp.Header.Get("Oauth-Stamp"), nil
	default:
		return "", fmt.Errorf("%s answers %q for %q", to.Name, answer, server)
	}
}

// checkAgreement returns an error unless all members that hold an entry for a key hold the same
// one.
func (o *peerObserver) checkAgreement(ctx context.Context, members []cluster.Member) error {
	for server := range o.keys {
		held := map[string][]string{}
		for _, m := range members {
			stamp, err := o.peekStamp(ctx, m, server)
			if err != nil {
				return err
			}
			if stamp != "" {
				held[stamp] = append(held[stamp], m.Name)
			}
		}
		if len(held) > 1 {
			return fmt.Errorf("%d different entries of %q are held: by %v", len(held), server, mapValues(held))
		}
	}
	return nil
}

// clusterMember converts m to a cluster.Member.
func (m memberView) clusterMember() (cluster.Member, error) {
	addr, err := netip.ParseAddrPort(m.Address)
	return cluster.Member{ID: m.ID, Name: m.Name, Addr: addr}, err
}

// namespaceNetwork is a cluster.Network whose sockets are in one network location.
type namespaceNetwork struct{ place netLocation }

// Listen implements cluster.Network.
func (n namespaceNetwork) Listen(ctx context.Context, addr netip.AddrPort) (net.Listener, error) {
	return n.place.listen(ctx, addr.String())
}

// ListenPacket implements cluster.Network.
func (n namespaceNetwork) ListenPacket(ctx context.Context, addr netip.AddrPort) (p net.PacketConn, err error) {
	err = n.place.runInside(func() error {
		p, err = new(net.ListenConfig).ListenPacket(ctx, "udp", addr.String())
		return err
	})
	return p, err
}

// Dial implements cluster.Network.
func (n namespaceNetwork) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	return n.place.dial(ctx, "tcp", addr.String())
}

// LookupNetIP implements cluster.Network.
func (n namespaceNetwork) LookupNetIP(_ context.Context, host string) ([]netip.Addr, error) {
	return nil, fmt.Errorf("the test network has no DNS: %s", strings.ToLower(host))
}

// LookupSRV implements cluster.Network.
func (n namespaceNetwork) LookupSRV(_ context.Context, service string) ([]*net.SRV, error) {
	return nil, fmt.Errorf("the test network has no DNS: %s", service)
}

// Source implements cluster.Network.
func (n namespaceNetwork) Source(context.Context, netip.AddrPort) (netip.Addr, error) {
	return netip.Addr{}, errors.New("the observer has only one address")
}

// LocalAddrs implements cluster.Network.
func (n namespaceNetwork) LocalAddrs() ([]netip.Addr, error) {
	addr, err := netip.ParseAddr(n.place.addr)
	return []netip.Addr{addr}, err
}
