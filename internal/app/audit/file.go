package audit

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"
)

// logFile is the path of a security log. It is opened for each burst of lines: so a file
// that was renamed, removed or truncated meanwhile needs no signal, and a folder that was
// not there at the start can be mounted later.
type logFile string

// createDelay is how long a missing file may take to appear. logrotate renames the old one
// and then creates the next, with the owner and mode that it is told: ours would be in the
// way.
const createDelay = 100 * time.Millisecond

// appendLines writes lines to the end of the file, where the first begun bytes stand already,
// and returns how many do then. A file that is made here is its owner's alone; the mode of
// one that is there stays.
func (f logFile) appendLines(lines []byte, written int) (int, error) {
	if info, err := os.Stat(string(f)); err == nil && !info.Mode().IsRegular() && info.Mode()&fs.ModeCharDevice == 0 {
		return written, fmt.Errorf("%q is not a file; for standard output write %q", f, Stdout) // a pipe would wait for its reader
	}
	w, err := os.OpenFile(string(f), os.O_WRONLY|os.O_APPEND, 0)
	if errors.Is(err, fs.ErrNotExist) {
		time.Sleep(createDelay)
		w, err = os.OpenFile(string(f), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	}
	if err != nil {
		return written, err
	}
	if info, err := w.Stat(); err == nil && info.Size() == 0 {
		written = 0 // the file is a new one, and the line's beginning stands in the old one
	}
	n, err := w.Write(lines[written:])
	return written + n, errors.Join(err, w.Close())
}
