// Package safefile reads the files that an operator configures, such as secrets, keys and
// certificates, and checks their permissions.
//
// A path can change while the process runs, so the package guards against anything that would
// block: a pipe waits for a writer, a device may never end, and a mount whose server is gone blocks
// the reader, and with it the shutdown of the process.
package safefile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// ErrTimeout is returned if reading a file takes too long, usually because its mount hangs.
var ErrTimeout = errors.New("cannot be read: its file system does not respond")

// defaultReadTimeout is longer than a disk needs to wake up or to finish other writes. It is
// generous, because a read that times out keeps Orthanc from starting.
const defaultReadTimeout = 20 * time.Second

// Reader reads files with a timeout. While a read hangs, reads of other files in the same folder
// fail at once, because each attempt would tie up a thread that cannot be interrupted. The zero
// value is ready to use. A nil Reader works too, but does not remember hung reads.
type Reader struct {
	Timeout time.Duration // limit for one read; default 20 s

	mu   sync.Mutex
	hung map[string]int // number of reads that have timed out and still hang, by folder
}

type readResult struct {
	content []byte
	err     error
}

// Read returns the content of a regular file of at most limit bytes.
func (r *Reader) Read(path string, limit int64) ([]byte, error) {
	if r == nil {
		r = &Reader{}
	}
	return r.readWithTimeout(cmp.Or(r.Timeout, defaultReadTimeout), path, limit)
}

func (r *Reader) readWithTimeout(timeout time.Duration, path string, limit int64) ([]byte, error) {
	folder := filepath.Dir(path)
	if r.hasHungRead(folder) {
		return nil, fmt.Errorf("file %q %w", path, ErrTimeout)
	}
	read := make(chan readResult)
	abandoned := make(chan struct{})
	taskgroup.New(nil).Go("read file", func(context.Context) { // The group is not closed, because the task may hang forever.
		got := readResult{err: fmt.Errorf("internal error (panic) while reading the file %q; please report this bug", path)}
		defer func() {
			select {
			case read <- got:
			case <-abandoned:
				r.addHungReads(folder, -1)
			}
		}()
		got.content, got.err = readRegularFile(path, limit)
	})
	select {
	case got := <-read:
		return got.content, got.err
	case <-time.After(timeout):
		r.addHungReads(folder, 1)
		close(abandoned)
		return nil, fmt.Errorf("file %q %w", path, ErrTimeout)
	}
}

func (r *Reader) hasHungRead(folder string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hung[folder] > 0
}

func (r *Reader) addHungReads(folder string, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.hung == nil {
		r.hung = make(map[string]int)
	}
	if r.hung[folder] += n; r.hung[folder] == 0 {
		delete(r.hung, folder)
	}
}

// readRegularFile reads in the caller's goroutine. It checks the file type before opening, because
// opening a device may have side effects, and again afterwards, because the path may have changed
// in between.
func readRegularFile(path string, limit int64) ([]byte, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) && !filepath.IsAbs(path) && !strings.HasPrefix(filepath.ToSlash(path), "/") { // On Windows, a path without a drive is not absolute.
		workDir, _ := os.Getwd() // On failure, the message just lacks the folder.
		return nil, fmt.Errorf("file %q: %w in %s", path, Cause(err), workDir)
	}
	if err != nil {
		return nil, fmt.Errorf("file %q: %w", path, Cause(err))
	}
	if !info.Mode().IsRegular() {
		return nil, notRegularError(path)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|nonBlockingFlags, 0)
	if err != nil {
		return nil, fmt.Errorf("file %q: %w", path, Cause(err))
	}
	defer f.Close() //nolint:errcheck // The file was only read.
	if info, err = f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, notRegularError(path)
	}
	content, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, fmt.Errorf("file %q: %w", path, Cause(err))
	}
	if int64(len(content)) > limit {
		return nil, tooLargeError(path, limit)
	}
	return content, nil
}

func tooLargeError(path string, limit int64) error {
	return fmt.Errorf("file %q is larger than %d KiB; check that this is the right file", path, limit>>10)
}

func notRegularError(path string) error {
	return fmt.Errorf("%q is not a regular file; give the path of a file, not of a folder, pipe or device", path)
}

// Cause strips the operation and the path that package os adds to an error, for a message that
// already names the path.
func Cause(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	if errors.Is(err, fs.ErrNotExist) {
		return missingError{err}
	}
	return err
}

// missingError gives a missing file the same text on every system. Windows has several texts for
// it, and they are whole sentences, which do not fit into a message.
type missingError struct{ cause error }

// Error implements error.
func (missingError) Error() string { return "no such file or directory" }

// Unwrap returns the system's error, for errors.Is.
func (e missingError) Unwrap() error { return e.cause }
