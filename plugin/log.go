package main

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"

	"orthanc-oauth/internal/util/sanitize"
)

// logPrefix starts every line, because older Orthancs do not say which plugin wrote a line.
const logPrefix = "dicomweb-oauth: "

// newLogger returns a logger that writes to Orthanc's log and drops records below level.
func newLogger(sink logSink, level slog.Leveler) *slog.Logger {
	out := &lineBuffer{sink: sink}
	text := slog.NewTextHandler(&out.buf, &slog.HandlerOptions{Level: level, ReplaceAttr: dropBuiltins})
	return slog.New(&logHandler{Handler: text, out: out})
}

// dropBuiltins removes the time and the level, which Orthanc prints itself, and the message, which
// Handle prints first and without quotes.
func dropBuiltins(groups []string, a slog.Attr) slog.Attr {
	if len(groups) > 0 {
		return a
	}
	switch a.Key {
	case slog.TimeKey, slog.LevelKey, slog.MessageKey:
		return slog.Attr{}
	}
	return a
}

// lineBuffer receives the text handler's output for the attributes of one record.
type lineBuffer struct {
	mu   sync.Mutex
	buf  bytes.Buffer
	sink logSink
}

// logHandler prints "dicomweb-oauth: message key=value ...". The underlying text handler quotes
// values, so a value cannot inject a new line.
type logHandler struct {
	slog.Handler
	out *lineBuffer
}

// Handle implements slog.Handler.
func (h *logHandler) Handle(ctx context.Context, r slog.Record) error {
	line, err := h.format(ctx, r)
	if err != nil {
		return err
	}
	h.out.sink.Log(r.Level, line)
	return nil
}

// format renders a record as one line. It is separate from Handle so that the lock is not held
// while Orthanc logs. The unlock is deferred because formatting an attribute may panic.
func (h *logHandler) format(ctx context.Context, r slog.Record) (string, error) {
	h.out.mu.Lock()
	defer h.out.mu.Unlock()
	h.out.buf.Reset()
	if err := h.Handler.Handle(ctx, r); err != nil {
		return "", err
	}
	attrs := strings.TrimSpace(h.out.buf.String())
	line := logPrefix + sanitize.Line(strings.ReplaceAll(r.Message, "\n", "; "))
	if attrs != "" {
		line += " " + attrs
	}
	return line, nil
}

// WithAttrs implements slog.Handler.
func (h *logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &logHandler{Handler: h.Handler.WithAttrs(attrs), out: h.out}
}

// WithGroup implements slog.Handler.
func (h *logHandler) WithGroup(name string) slog.Handler {
	return &logHandler{Handler: h.Handler.WithGroup(name), out: h.out}
}
