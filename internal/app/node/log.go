package node

import (
	"bytes"
	"log"
	"log/slog"
	"os"
	"slices"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/audit"
)

// newAuditLog returns the node's security log. A standalone node logs inline, so that it does not
// write to the file of a running instance.
func newAuditLog(cfg Config) *audit.Log {
	conf := audit.Config{To: cfg.Config.SecurityLog, Instance: instanceName(cfg.Config), Log: cfg.Log}
	if cfg.Standalone {
		conf.To = audit.Inline
	}
	return audit.New(conf)
}

// instanceName returns the name of this instance in the security log and the status.
func instanceName(conf *config.Config) string {
	if conf.Gossip.Name != "" {
		return conf.Gossip.Name
	}
	host, _ := os.Hostname() // The log and the status are still useful without a name.
	return host
}

// logNewWarnings logs the configuration warnings that are not in previous.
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

// stdLogWriter forwards the output of the standard log package, which would otherwise go to
// standard error. It cuts each line at the first quotation mark, because net/http quotes
// unsolicited data from a server, and that data may contain a token or patient data.
type stdLogWriter struct{ log *slog.Logger }

// redirectStdLog sends the output of the standard log package to the given logger at debug level.
// It affects the whole process.
func redirectStdLog(to *slog.Logger) {
	log.SetFlags(0)
	log.SetOutput(stdLogWriter{to})
}

// Write implements io.Writer.
func (w stdLogWriter) Write(line []byte) (int, error) {
	unquoted, _, _ := bytes.Cut(line, []byte(`"`))
	w.log.Debug("go", "message", string(bytes.TrimSpace(unquoted)))
	return len(line), nil
}
