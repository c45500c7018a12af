package audit

import (
	"context"
	"errors"
	"io"
	"log/slog"

	"orthanc-oauth/internal/util/sanitize"
)

// teeHandler passes every record to the ordinary log, and also writes events as JSON.
type teeHandler struct {
	ordinary, events slog.Handler
}

func newTeeHandler(cfg Config, to io.Writer) teeHandler {
	events := slog.Handler(slog.NewJSONHandler(sanitize.Writer{To: to}, &slog.HandlerOptions{ReplaceAttr: NormalizeAttr}))
	if cfg.Instance != "" {
		events = events.WithAttrs([]slog.Attr{slog.String("instance", cfg.Instance)})
	}
	return teeHandler{ordinary: cfg.Log.Handler(), events: events}
}

// NormalizeAttr makes a JSON log easy to parse: it writes the timestamp in UTC and durations in
// seconds, and renames "err" to "error". Use it as slog.HandlerOptions.ReplaceAttr.
func NormalizeAttr(groups []string, a slog.Attr) slog.Attr {
	switch {
	case len(groups) == 0 && a.Key == slog.TimeKey:
		a.Value = slog.TimeValue(a.Value.Time().UTC())
	case a.Value.Kind() == slog.KindDuration:
		a.Value = slog.Float64Value(a.Value.Duration().Seconds())
	case a.Key == "err":
		a.Key = "error"
	}
	return a
}

// Enabled implements slog.Handler. Events are written regardless of the ordinary log's level.
func (h teeHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || h.ordinary.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (h teeHandler) Handle(ctx context.Context, r slog.Record) (err error) {
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == Key {
			err = h.events.Handle(ctx, r)
		}
		return a.Key != Key
	})
	if h.ordinary.Enabled(ctx, r.Level) {
		err = errors.Join(err, h.ordinary.Handle(ctx, r))
	}
	return err
}

// WithAttrs implements slog.Handler.
func (h teeHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return teeHandler{h.ordinary.WithAttrs(attrs), h.events.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (h teeHandler) WithGroup(name string) slog.Handler {
	return teeHandler{h.ordinary.WithGroup(name), h.events.WithGroup(name)}
}
