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

// Examine says what an instance of this configuration would meet, where none runs: it is
// one for a moment, which obtains tokens and shows them to the archives. It joins no
// fleet, and holds the gossip port meanwhile.
func Examine(ctx context.Context, conf *config.Config, log *slog.Logger) (found doctor.Report, err error) {
	err = Apart(ctx, conf, log, func(n *Node) error {
		found, err = n.doctor.Examine(ctx)
		return err
	})
	return found, err
}

// Obtain obtains a token for a server as an instance of this configuration would, where
// none runs. The provider grants it to nobody else, so no instance knows of it.
func Obtain(ctx context.Context, conf *config.Config, server string) (t tokens.Token, err error) {
	err = Apart(ctx, conf, slog.New(slog.DiscardHandler), func(n *Node) error {
		s, err := n.find(server)
		if err != nil {
			return err
		}
		t, err = s.source.Token(ctx)
		return err
	})
	return t, err
}

// Apart runs a node for a moment. It joins no fleet.
func Apart(ctx context.Context, conf *config.Config, log *slog.Logger, do func(*Node) error) error {
	nobody := func(*http.Request) error { return errors.New("this instance serves no requests") }
	n, err := New(Config{Config: conf, Log: log, Authorize: nobody, Apart: true})
	if err != nil {
		return err
	}
	defer n.abandon()
	if err := n.Start(); err != nil {
		return err
	}
	return do(n)
}
