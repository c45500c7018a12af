package node

import (
	"context"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/tokens"
)

// storage is a backend that can say how it is.
type storage interface {
	backend.Backend
	status() admin.BackendStatus
	members() []cluster.Member // the fleet as this node sees it, itself included
	clusterStatus(sources []*tokens.Source) admin.ClusterStatus
	checks(n *Node) []doctor.Check // of how it shares
	tell(ctx context.Context, sends func() admin.Sends)
}

func (n *Node) newStorage(conf *config.Config) (storage, error) {
	switch conf.Backend {
	case config.BackendGossip:
		return n.newGossip(conf.Gossip)
	case config.BackendRedis:
		return n.newRedis(conf.Redis)
	}
	return memoryStorage{Memory: backend.NewMemory(nil)}, nil
}

// alone is what a storage without a cluster knows of the fleet.
type alone struct{}

func (alone) members() []cluster.Member                          { return []cluster.Member{{Self: true}} }
func (alone) clusterStatus([]*tokens.Source) admin.ClusterStatus { return admin.ClusterStatus{} }
func (alone) tell(context.Context, func() admin.Sends)           {}

// memoryStorage is each instance for itself.
type memoryStorage struct {
	*backend.Memory
	alone
}

func (memoryStorage) checks(*Node) []doctor.Check {
	return []doctor.Check{{Group: groupFleet, Name: "sharing", Run: func(context.Context) []doctor.Finding {
		return []doctor.Finding{{Name: "sharing", State: doctor.Right, Seen: "each instance asks for its own tokens (CacheBackend memory)"}}
	}}}
}

func (memoryStorage) status() admin.BackendStatus {
	return admin.BackendStatus{Name: config.BackendMemory, State: "ok"}
}

// gossipStorage is a member of a fleet.
type gossipStorage struct {
	*gossip.Member
	conf config.Gossip
	page string // as in a note
}

func (n *Node) newGossip(conf config.Gossip) (storage, error) {
	secrets, err := conf.Secrets.Load()
	if err != nil {
		return nil, err
	}
	peers := conf.Peers
	if n.cfg.Apart {
		peers = nil
	}
	m, err := gossip.NewMember(cluster.Config{
		Name:          conf.Name,
		Version:       Version,
		BindAddr:      conf.BindAddr,
		BindPort:      conf.BindPort,
		AdvertiseAddr: conf.AdvertiseAddr,
		AdvertisePort: conf.AdvertisePort,
		Peers:         peers,
		ClusterName:   conf.ClusterName,
		Secrets:       secrets,
		AllowInsecure: n.now().conf.AllowInsecure,
		PKI:           pkiOf(conf.TLS),
		Profile:       conf.Profile,
		AllowedCIDRs:  conf.AllowedCIDRs,
		Replicas:      conf.Replicas,
		Log:           n.cfg.Log,
		Registerer:    n.registry,
	})
	if err != nil {
		return nil, err
	}
	s := &gossipStorage{Member: m, conf: conf, page: pageOf(n.now().conf)}
	n.Watch("gossip secrets", func() error { return s.reload(n.files) }, append(conf.Secrets.Paths(), conf.TLS.CAFile, conf.TLS.CertFile, conf.TLS.KeyFile)...)
	return s, nil
}

func pkiOf(own config.PeerTLS) *cluster.PKI {
	if own == (config.PeerTLS{}) {
		return nil
	}
	pki := cluster.PKI(own)
	return &pki
}

// maxPEM bounds a PEM file.
const maxPEM = 4 << 20

// reload takes a changed ring or certificate into use.
func (s *gossipStorage) reload(files *safefile.Steady) error {
	for _, name := range []string{s.conf.TLS.CAFile, s.conf.TLS.CertFile, s.conf.TLS.KeyFile} {
		if name == "" {
			continue
		}
		// The cluster reads them itself, whatever they are, and would wait for a pipe.
		if _, err := files.Read(name, maxPEM); err != nil {
			return err
		}
	}
	secrets, err := s.conf.Secrets.Load()
	if err != nil {
		return err
	}
	return s.Cluster.SetSecrets(secrets)
}

func (s *gossipStorage) status() admin.BackendStatus {
	st := admin.BackendStatus{Name: config.BackendGossip, State: "ok"}
	if state, reason := s.Cluster.Trouble(); state != "" {
		st.State, st.Reason = state, reason
	}
	return st
}

func (s *gossipStorage) members() []cluster.Member { return s.Cluster.Members() }

// clusterStatus is what GET /dicomweb-oauth/cluster shows.
func (s *gossipStorage) clusterStatus(sources []*tokens.Source) admin.ClusterStatus {
	st := s.Cluster.Status()
	out := admin.ClusterStatus{
		Enabled:         true,
		Self:            st.Self.Name,
		ClusterName:     st.Cluster,
		Joined:          st.Joined,
		LastJoinError:   st.JoinError,
		KeyFingerprints: st.Fingerprints,
	}
	for _, m := range st.Members {
		sending, page := readNote(m)
		out.Members = append(out.Members, admin.MemberStatus{
			Name: m.Name, ID: m.ID, Address: m.Addr, State: m.State, Version: m.Version, Self: m.ID == st.Self.ID,
			Sending: sending, Page: page, RTTMillis: m.RTTMillis, KeyFingerprints: m.Fingerprints,
		})
	}
	for _, refused := range st.Refused {
		out.Refused += int64(refused) //nolint:gosec // a count of connections
	}
	for _, src := range sources {
		out.Leaders = append(out.Leaders, s.leaders(src))
	}
	return out
}

// shownLeaders is how much of a key's order is worth showing: those that are
// asked before a node helps itself.
const shownLeaders = 3

func (s *gossipStorage) leaders(src *tokens.Source) admin.LeaderStatus {
	st := admin.LeaderStatus{Server: src.Name()}
	if src.Key() == "" {
		return st // nobody leads it yet
	}
	for i, m := range s.Cluster.Order(src.Key()) {
		switch {
		case i == 0:
			st.Leader, st.ID = m.Name, m.ID
		case i >= shownLeaders:
			return st
		}
		st.Order = append(st.Order, m.Name)
	}
	return st
}
