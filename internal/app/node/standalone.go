package node

import (
	"context"
	"errors"
	"log/slog"
	"net/http"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/tokens"
)

// Diagnose runs the doctor for a configuration without a running instance. It starts a temporary
// node, which acquires tokens and tries them on the archives. That node does not join the fleet,
// but it occupies the gossip port until Diagnose returns. For isPortHeldByInstance, see Config.
func Diagnose(ctx context.Context, conf *config.Config, log *slog.Logger, isPortHeldByInstance func(port int) bool) (report doctor.Report, err error) {
	err = withStandalone(Config{Config: conf, Log: log, IsPortHeldByInstance: isPortHeldByInstance}, func(n *Node) error {
		report, err = n.diagnoseWhenReady(ctx)
		return err
	})
	return report, err
}

// diagnoseWhenReady first waits for the derivation of the keys, which can outlast the time limit of a
// check. Trying again would not help, because each temporary node derives them anew.
func (n *Node) diagnoseWhenReady(ctx context.Context) (doctor.Report, error) {
	_ = n.tokens.Ready(ctx) // If a key cannot be derived, the check of its token says so.
	return n.doctor.Diagnose(ctx)
}

// AcquireToken requests a token for a server without a running instance, using the configured
// credentials. The token is not shared, so no instance knows about it.
func AcquireToken(ctx context.Context, conf *config.Config, server string) (t tokens.Token, err error) {
	err = WithStandalone(conf, slog.New(slog.DiscardHandler), func(n *Node) error {
		s, err := n.findServer(server)
		if err != nil {
			return err
		}
		t, err = s.source.Token(ctx)
		return err
	})
	return t, err
}

// WithStandalone starts a temporary node that does not join the fleet, calls fn with it, and closes
// it.
func WithStandalone(conf *config.Config, log *slog.Logger, fn func(*Node) error) error {
	return withStandalone(Config{Config: conf, Log: log}, fn)
}

func withStandalone(cfg Config, fn func(*Node) error) error {
	cfg.Standalone = true
	cfg.Authorize = func(*http.Request) error {
		return errors.New("this temporary instance only tests the configuration and serves no requests")
	}
	n, err := New(cfg)
	if err != nil {
		return err
	}
	defer n.closeQuickly()
	if err := n.Start(); err != nil {
		return err
	}
	return fn(n)
}

// tokenCache returns the backend that holds the node's tokens. A standalone node keeps them out of
// Redis: the fleet's token would hide a wrong secret, and a refusal would make the fleet back off.
// The node still connects to Redis to check it.
func (n *Node) tokenCache(conf *config.Config) backend.Backend {
	if !n.cfg.Standalone || conf.Backend != config.BackendRedis {
		return n.backend
	}
	n.closers = append(n.closers, n.backend.Close) // The token manager closes only the backend that it uses.
	return backend.NewMemory(n.backend.Clock())
}
