package terminal

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"orthanc-oauth/internal/util/sanitize"
)

// WithStopSignals returns a context that is canceled by SIGINT, SIGTERM or SIGHUP (the terminal
// closing).
func WithStopSignals(ctx context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
}

// InputTerminal returns the command's standard input if it is a terminal, and nil otherwise.
func InputTerminal(cmd *cobra.Command) *os.File {
	if in, ok := cmd.InOrStdin().(*os.File); ok && term.IsTerminal(int(in.Fd())) {
		return in
	}
	return nil
}

// UnwrapSanitizer returns the stream behind a sanitize.Writer. Use it only for terminal control
// sequences and for text that is already escaped.
func UnwrapSanitizer(out io.Writer) io.Writer {
	switch w := out.(type) {
	case sanitize.Writer:
		return w.To
	case connectedWriter:
		return UnwrapSanitizer(w.Writer)
	}
	return out
}

// ReadFirstLine returns the first line of piped input, which may be UTF-16 or have a byte order mark.
func ReadFirstLine(in io.Reader) (string, error) {
	lines := bufio.NewScanner(transform.NewReader(in, unicode.BOMOverride(transform.Nop)))
	lines.Scan()
	return lines.Text(), lines.Err()
}

// IsOutputTerminal reports whether the standard output of cmd is a terminal.
//
// Commands choose their form of output by it: scripts depend on the columns of released versions,
// and people need the cause first, within 80 columns. One narrower table for both would break
// scripts.
func IsOutputTerminal(cmd *cobra.Command) bool {
	file, isFile := UnwrapSanitizer(cmd.OutOrStdout()).(*os.File)
	return isFile && term.IsTerminal(int(file.Fd())) //nolint:gosec // a file descriptor fits into an int
}
