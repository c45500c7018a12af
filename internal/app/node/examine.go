package node

import (
	"context"
	"errors"
	"log/slog"
	"net/http"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/tokens"
)

// Diagnose says what an instance of this configuration would meet, where none runs: it is
// one for a moment, which obtains tokens and shows them to the archives. It joins no
// fleet, and holds the gossip port meanwhile.
func Diagnose(ctx context.Context, conf *config.Config, log *slog.Logger) (report doctor.Report, err error) {
	err = WithStandalone(ctx, conf, log, func(n *Node) error {
		report, err = n.doctor.Diagnose(ctx)
		return err
	})
	return report, err
}

// AcquireToken obtains a token for a server as an instance of this configuration would, where
// none runs. The provider grants it to nobody else, so no instance knows of it.
func AcquireToken(ctx context.Context, conf *config.Config, server string) (t tokens.Token, err error) {
	err = WithStandalone(ctx, conf, slog.New(slog.DiscardHandler), func(n *Node) error {
		s, err := n.findServer(server)
		if err != nil {
			return err
		}
		t, err = s.source.Token(ctx)
		return err
	})
	return t, err
}

// WithStandalone runs a node for a moment. It joins no fleet.
func WithStandalone(ctx context.Context, conf *config.Config, log *slog.Logger, fn func(*Node) error) error {
	denyAll := func(*http.Request) error { return errors.New("this instance serves no requests") }
	n, err := New(Config{Config: conf, Log: log, Authorize: denyAll, Standalone: true})
	if err != nil {
		return err
	}
	defer n.closeQuickly()
	if err := n.Start(); err != nil {
		return err
	}
	return fn(n)
}
