//go:build chaos

package sim

import (
	"bytes"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

var historyDir = flag.String("sim.history", "", "folder for the histories of failures (default: a temporary one)")

// maxLines limits the event log. The earliest lines are kept, because they explain the later ones.
const maxLines = 200_000

// eventLog records the events of a run, line by line.
type eventLog struct {
	began time.Time
	mu    sync.Mutex
	lines []string
	logs  bytes.Buffer // the log output of the nodes, which is searched for tokens
}

func newEventLog() *eventLog { return &eventLog{} }

func (l *eventLog) add(who, format string, args ...any) {
	line := fmt.Sprintf("%10.4f %-8s ", min(time.Since(l.began), time.Hour).Seconds(), who) + fmt.Sprintf(format, args...)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lines) < maxLines {
		l.lines = append(l.lines, line)
	}
}

// writeFile writes the event log to a file and returns a message with its path.
func (l *eventLog) writeFile(seed uint64) string {
	dir := *historyDir
	if dir == "" {
		dir = filepath.Join(os.TempDir(), "orthanc-oauth-sim")
	}
	name := filepath.Join(dir, fmt.Sprintf("seed-%d-%d.txt", seed, os.Getpid()))
	l.mu.Lock()
	defer l.mu.Unlock()
	text := strings.Join(l.lines, "\n") + "\n"
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err.Error()
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		return err.Error()
	}
	return "history: " + name
}

// tokenInLogs reports whether a token appears in the log output of the nodes.
func (l *eventLog) tokenInLogs() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return bytes.Contains(l.logs.Bytes(), []byte(tokenPrefix))
}

// newLogger returns the logger of one node, whose lines become part of the event log. It calls
// onSuspect when the node calls a peer unresponsive.
func (l *eventLog) newLogger(who string, onSuspect func()) *slog.Logger {
	return slog.New(slog.NewTextHandler(logSink{l, who, onSuspect}, &slog.HandlerOptions{Level: slog.LevelInfo, ReplaceAttr: dropTimeAttr}))
}

func dropTimeAttr(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
}

type logSink struct {
	events    *eventLog
	who       string
	onSuspect func()
}

func (s logSink) Write(p []byte) (int, error) {
	s.events.add(s.who, "log %s", bytes.TrimSpace(p))
	if bytes.Contains(p, []byte("peer not responding")) {
		s.onSuspect()
	}
	s.events.mu.Lock()
	defer s.events.mu.Unlock()
	if s.events.logs.Len() < 8<<20 {
		s.events.logs.Write(p)
	}
	return len(p), nil
}
