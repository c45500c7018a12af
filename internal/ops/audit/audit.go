// Package audit writes the security log: one JSON line for each security-relevant event, to a file
// or to standard output.
//
// An event is an ordinary log record with the attribute [Key], whose value is the event's name.
// Other packages therefore log an event once, in the usual way, and need not import this package.
// docs/reference/security-log.md lists the events and their fields.
package audit

import (
	"context"
	"log/slog"
	"os"
)

// Key is the attribute that marks a log record as a security event. Its value is the name of the
// event.
const Key = "event"

// These values of Config.To are not file paths.
const (
	Inline = "inline" // write events only to the ordinary log
	Stdout = "stdout"
)

// Config configures a security log.
type Config struct {
	To       string       // Inline, Stdout, or the path of a file
	Instance string       // added to every event, unless it is empty
	Log      *slog.Logger // the ordinary log, which also receives the events
}

// Log is a security log. Logging an event never waits for the disk; see [Queue].
type Log struct {
	cfg    Config
	logger *slog.Logger
	queue  *Queue
}

// New returns a running security log. It does no I/O itself. A later write error is logged and
// returned by [Log.Err], and affects nothing else.
func New(cfg Config) *Log {
	switch cfg.To {
	case Inline, "":
		return &Log{cfg: cfg, logger: cfg.Log, queue: newQueue(nil)}
	case Stdout:
		return startLog(cfg, NewQueue(os.Stdout))
	}
	return startLog(cfg, newQueue(logFile(cfg.To).appendLines))
}

func startLog(cfg Config, queue *Queue) *Log {
	l := &Log{cfg: cfg, logger: slog.New(newTeeHandler(cfg, queue)), queue: queue}
	queue.Start(l.logFailure, l.logRecovery)
	return l
}

// Logger returns the logger that the whole instance should use. It passes records on to the
// ordinary log, and also writes events to the security log, regardless of the ordinary log's level.
func (l *Log) Logger() *slog.Logger { return l.logger }

// Err returns the reason why events cannot be written, or nil.
func (l *Log) Err() error { return l.queue.Err() }

// Close writes the queued events, and waits at most until ctx is done. Later events reach only the
// ordinary log.
func (l *Log) Close(ctx context.Context) error { return l.queue.Close(ctx) }

func (l *Log) logFailure(err error) {
	l.cfg.Log.Error("cannot write the security log; up to 1 MiB of events is kept in memory, and transfers continue",
		"security_log", logFile(l.cfg.To).displayName(), "error", err,
		"hint", "check the free space and the permissions of the folder in SecurityLog; further events are lost once the memory is full")
}

func (l *Log) logRecovery(lost int) {
	l.logger.Warn("the security log is writable again", Key, "log_restored", "lost", lost)
}
