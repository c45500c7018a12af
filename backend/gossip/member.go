package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
)

// Member is a Gossip with a cluster of its own: all that a process needs to take part
// in a fleet. What is not about tokens it leaves to Cluster.
type Member struct {
	*Gossip
	Cluster *cluster.Cluster
}

var _ backend.Backend = (*Member)(nil)

// NewMember binds the port. Nobody sees the member before Serve. Of cfg it fills in
// what carries tokens: MAC, Handler and Delegate.
func NewMember(cfg cluster.Config) (*Member, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	g, err := New(Config{Clock: backend.NewClock(cfg.Wall), Log: cfg.Log, Registerer: cfg.Registerer})
	if err != nil {
		return nil, err
	}
	cfg.MAC = func(key string, fields ...string) []byte { return g.credentials().MAC(key, fields...) }
	cfg.Handler, cfg.Delegate = g, g
	c, err := cluster.New(cfg)
	if err != nil {
		g.metrics.unregister() // nothing else of it has begun
		return nil, fmt.Errorf("gossip: %w", err)
	}
	return &Member{Gossip: g, Cluster: c}, nil
}

// Serve implements backend.Backend: the first call joins the fleet, for which it does
// not wait.
func (m *Member) Serve(keys []string, credentials backend.Credentials) error {
	if err := m.Gossip.Serve(keys, credentials); err != nil {
		return err
	}
	m.Cluster.SetKeys(keys)
	if m.peers.Load() != nil {
		return nil
	}
	m.Start(m.Cluster)
	if err := m.Cluster.Start(); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	return nil
}

// Close implements backend.Backend. Entries are handed over while the cluster is
// still up.
func (m *Member) Close(ctx context.Context) error {
	return errors.Join(m.Gossip.Close(ctx), m.Cluster.Close(ctx))
}
