// Package audit keeps the security log: one JSON line for each event that a security
// office asks about, in a file or on standard output.
//
// An event is a line of the ordinary log that names itself by the attribute [Key]. So
// whoever has something to tell logs it as always, needs nothing of this package, and
// says it once. docs/operations/security-log.md lists the events and their fields.
package audit

import (
	"context"
	"log/slog"
	"os"
)

// Key is the attribute that makes a line of the log a security event, by the event's name.
const Key = "event"

// What Config.To is beside a path.
const (
	Inline = "inline" // the ordinary log, and nothing else
	Stdout = "stdout"
)

// Config says what is written where.
type Config struct {
	To       string       // Inline, Stdout, or the path of a file
	Instance string       // stands in every line; none where it is empty
	Log      *slog.Logger // the ordinary log, which has the events as well
}

// Log is a security log. Whoever logs an event waits for no disk: see Queue.
type Log struct {
	cfg    Config
	logger *slog.Logger
	queue  *Queue
}

// New returns a log that is ready. It touches no disk itself: what is wrong there is
// logged, shown by Trouble, and keeps nothing else from working.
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

// Logger returns the logger that everything is to be logged by: it writes the ordinary
// log as before, and events to the security log too, whatever level the ordinary one has.
func (l *Log) Logger() *slog.Logger { return l.logger }

// Err returns why events cannot be written, or nil.
func (l *Log) Err() error { return l.queue.Err() }

// Close writes what waits, and takes no longer than ctx allows. What is logged later is
// in the ordinary log only.
func (l *Log) Close(ctx context.Context) error { return l.queue.Close(ctx) }

func (l *Log) logFailure(err error) {
	l.cfg.Log.Error("security log cannot be written; up to 1 MiB of events waits in memory, and transfers go on",
		"security_log", l.cfg.To, "error", err)
}

func (l *Log) logRecovery(lost int) {
	l.logger.Warn("security log is written again", Key, "log_restored", "lost", lost)
}
