package audit

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"orthanc-oauth/internal/util/safefile"
)

// logFile is the path of a security log. The file is reopened for every batch of lines. It can
// therefore be renamed, removed or truncated without a signal to the process, and its folder can be
// mounted after the start.
type logFile string

// createDelay is how long to wait before creating a missing file. logrotate renames the old file
// and then creates the new one with the configured owner and mode, and a file created here would
// get in its way.
const createDelay = 100 * time.Millisecond

// displayName returns the path for messages, unless it may be a secret that was pasted into the
// setting.
func (f logFile) displayName() string {
	if safefile.LooksLikeNewPath(string(f)) {
		return string(f)
	}
	return safefile.HiddenName
}

// appendLines appends lines to the file, skipping the first written bytes, which an earlier call
// has written. It returns how many bytes of lines have been written in total. A new file gets mode
// 0600; an existing file keeps its mode.
func (f logFile) appendLines(lines []byte, written int) (int, error) {
	if info, err := os.Stat(string(f)); err == nil && !info.Mode().IsRegular() && info.Mode()&fs.ModeCharDevice == 0 {
		return written, fmt.Errorf("%q is not a regular file; to log to standard output, set SecurityLog to %q", f, Stdout) // opening a pipe would block until it has a reader
	}
	w, err := os.OpenFile(string(f), os.O_WRONLY|os.O_APPEND, 0)
	if errors.Is(err, fs.ErrNotExist) {
		time.Sleep(createDelay)
		w, err = os.OpenFile(string(f), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		pathErr.Path = f.displayName()
	}
	if err != nil {
		return written, err
	}
	if info, err := w.Stat(); err == nil && info.Size() == 0 {
		written = 0 // the file was rotated, so write the partial line again in full
	}
	n, err := w.Write(lines[written:])
	return written + n, errors.Join(err, w.Close())
}
