package node

import (
	"bytes"
	"log"
	"log/slog"
	"os"
	"slices"

	"orthanc-oauth/internal/app/audit"
	"orthanc-oauth/internal/app/config"
)

// newAuditLog returns the security log of a node. One that is there to look does not write
// to the file of the one that runs.
func newAuditLog(cfg Config) *audit.Log {
	conf := audit.Config{To: cfg.Config.SecurityLog, Instance: cfg.Config.Gossip.Name, Log: cfg.Log}
	if cfg.Standalone {
		conf.To = audit.Inline
	}
	if conf.Instance == "" {
		conf.Instance, _ = os.Hostname() // a line without it is still one
	}
	return audit.New(conf)
}

// logNewWarnings logs what was not to be said of the configuration before.
func (n *Node) logNewWarnings(previous []config.Warning) {
	for _, w := range n.currentState().conf.Warnings {
		switch {
		case slices.Contains(previous, w):
		case w.Unsafe:
			n.cfg.Log.Warn("configuration", audit.Key, "insecure_setting", "warning", w.String())
		default:
			n.cfg.Log.Warn("configuration", "warning", w.String())
		}
	}
}

// stdLogWriter is where Go's own packages log, which is standard error otherwise. There
// net/http quotes what a server sends without being asked, and that may be the token
// or a patient: nothing quoted is kept.
type stdLogWriter struct{ log *slog.Logger }

// redirectStdLog sends what Go's own packages log to log, at debug level. There is one
// such logger in a process.
func redirectStdLog(to *slog.Logger) {
	log.SetFlags(0)
	log.SetOutput(stdLogWriter{to})
}

// Write implements io.Writer.
func (g stdLogWriter) Write(line []byte) (int, error) {
	unquoted, _, _ := bytes.Cut(line, []byte(`"`))
	g.log.Debug("go", "message", string(bytes.TrimSpace(unquoted)))
	return len(line), nil
}
