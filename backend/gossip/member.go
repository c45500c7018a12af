package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
)

// Member is a [Gossip] together with its own cluster, which is all that a process needs to take
// part in a fleet. Use Cluster for everything that is not about tokens, such as listing the
// members.
type Member struct {
	*Gossip
	Cluster *cluster.Cluster
}

var _ backend.Backend = (*Member)(nil)

// NewMember creates a member and binds its port. Other nodes do not see it until Serve is called.
// NewMember overwrites the fields MAC, Handler and Delegate of cfg.
func NewMember(cfg cluster.Config) (*Member, error) {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	g, err := New(Config{Clock: backend.NewClock(cfg.Wall), Log: cfg.Log, Registerer: cfg.Registerer})
	if err != nil {
		return nil, err
	}
	cfg.MAC = func(key string, fields ...string) []byte { return g.credentials().MAC(key, fields...) }
	cfg.Handler, cfg.Delegate = g, g
	c, err := cluster.New(cfg)
	if err != nil {
		g.metrics.unregister() // g has nothing else to clean up yet
		return nil, fmt.Errorf("gossip: %w", err)
	}
	return &Member{Gossip: g, Cluster: c}, nil
}

// Serve implements backend.Backend. The first call starts to join the fleet, and does not wait for
// the join.
func (m *Member) Serve(keys []string, credentials backend.Credentials) error {
	if err := m.Gossip.Serve(keys, credentials); err != nil {
		return err
	}
	m.Cluster.SetKeys(keys)
	if m.isStarted() {
		return nil
	}
	m.Start(m.Cluster)
	if err := m.Cluster.Start(); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	return nil
}

// Close implements backend.Backend. It hands the entries over to the peers, and then leaves the
// cluster.
func (m *Member) Close(ctx context.Context) error {
	return errors.Join(m.Gossip.Close(ctx), m.Cluster.Close(ctx))
}
