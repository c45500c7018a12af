package resend_test

import (
	"context"
	"log/slog"
	"time"

	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
)

type forwarder struct{ *forward.Forwarder }

func (f forwarder) Kill() { _ = f.Close(context.Background()) }

func (f forwarder) QueuedImages(server string) int { return f.Status()[server].Images }

func init() {
	resend.NewForwarder = func(api orthanc.API, engine *resend.Engine, log *slog.Logger, registry *rules.Registry, stableAge time.Duration) resend.Forwarder {
		return forwarder{forward.New(forward.Config{Orthanc: api, Engine: engine, Log: log, Rules: registry, StableAge: stableAge})}
	}
}
