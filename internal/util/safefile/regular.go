// Package safefile reads the files that an operator names: secrets, keys,
// certificates. What stands at a path can change under a running process, so
// nothing is taken for granted: a pipe would wait for a writer, a device never
// end, and a mount whose server is gone hold whoever asks, and with it the end of
// the process.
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
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// ErrTimeout is returned for a file that does not answer: its mount hangs.
var ErrTimeout = errors.New("cannot be read: its file system does not answer")

// defaultReadTimeout is how long a read may take: longer than a disk needs that was asleep,
// or is busy writing what somebody else has sent it. An Orthanc that gave up too
// soon would not start.
const defaultReadTimeout = 20 * time.Second

// Reader reads files. While a read hangs, other files of the same folder are not
// tried: each try would cost a thread of the process that nothing can end. The
// zero value is ready, and so is nil, which remembers nothing.
type Reader struct {
	Patience time.Duration // how long a read may take; 20 s

	mu   sync.Mutex
	hung map[string]int // reads under way that have been given up, by folder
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
	return r.readWithTimeout(cmp.Or(r.Patience, defaultReadTimeout), path, limit)
}

func (r *Reader) readWithTimeout(timeout time.Duration, path string, limit int64) ([]byte, error) {
	folder := filepath.Dir(path)
	if r.hasHungRead(folder) {
		return nil, fmt.Errorf("file %q %w", path, ErrTimeout)
	}
	read := make(chan readResult)
	abandoned := make(chan struct{})
	taskgroup.New(nil).Go("read file", func(context.Context) { // nobody can wait for one that hangs
		got := readResult{err: fmt.Errorf("read file %q: it panicked", path)}
		defer func() {
			select {
			case read <- got:
			case <-abandoned:
				r.addHungReads(folder, -1)
			}
		}()
		got.content, got.err = readRegularFile(path, limit)
	})
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case got := <-read:
		return got.content, got.err
	case <-timer.C:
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

// readRegularFile reads in the caller's goroutine. It looks before it opens, since to
// open a device may do something, and once more afterwards, at what it has
// opened.
func readRegularFile(path string, limit int64) ([]byte, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) && !filepath.IsAbs(path) {
		workDir, _ := os.Getwd() // without it the message is short of one word
		return nil, fmt.Errorf("file %q: %w in %s", path, unwrapPathError(err), workDir)
	}
	if err != nil {
		return nil, fmt.Errorf("file %q: %w", path, unwrapPathError(err))
	}
	if !info.Mode().IsRegular() {
		return nil, notRegularError(path)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|nonBlockingFlags, 0)
	if err != nil {
		return nil, fmt.Errorf("file %q: %w", path, unwrapPathError(err))
	}
	defer f.Close() //nolint:errcheck // only read
	if info, err = f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, notRegularError(path)
	}
	content, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, fmt.Errorf("file %q: %w", path, unwrapPathError(err))
	}
	if int64(len(content)) > limit {
		return nil, tooLargeError(path, limit)
	}
	return content, nil
}

func tooLargeError(path string, limit int64) error {
	return fmt.Errorf("file %q is larger than %d KiB", path, limit>>10)
}

func notRegularError(path string) error { return fmt.Errorf("%q is not a regular file", path) }

// unwrapPathError strips the operation and path that os puts before an error, since the
// message names the path already.
func unwrapPathError(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}
