package safefile

import (
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// DebouncedReader reads files that other programs may rewrite while this process runs. Writers do
// not signal when they have finished, and sending half a secret can lock an account. After a
// change, the reader therefore keeps returning the old content until two reads, at least
// debounceInterval apart, have found the same new content. The first read of a file is accepted at
// once.
//
// All parts of a process that may read the same file should share one DebouncedReader. The zero
// value is ready to use. Read and ReadWithTimeout also work on a nil reader, without debouncing.
type DebouncedReader struct {
	files Reader

	mu        sync.Mutex
	known     map[string]*fileState
	concealed map[string]bool // see Conceal
	guarded   []string        // see Guard
}

// fileState is the accepted content of a file, and a change that is not confirmed yet.
type fileState struct {
	current      fileSnapshot
	withheld     *fileSnapshot // a confirmed change that waits for Release; nil if there is none
	pending      fileSnapshot
	pendingSince time.Time // when pending was first read; zero if there is no change
	timeoutErr   error     // wraps ErrTimeout if the last read timed out
}

// fileSnapshot is the result of one read of a file.
type fileSnapshot struct {
	content []byte
	err     error
	sum     [sha256.Size]byte // hash of content; the same for every error
}

const (
	// debounceInterval is the minimum time between the two reads that confirm a change.
	debounceInterval = 2 * time.Second
	// maxTrackedBytes is how much of a file is read even if the caller's limit is lower. Otherwise
	// two callers with different limits would see different contents. The system's whole CA bundle
	// has 230 KiB.
	maxTrackedBytes = 4 << 20
)

// Read returns the accepted content of a regular file of at most limit bytes.
func (r *DebouncedReader) Read(path string, limit int64) ([]byte, error) {
	return r.ReadWithTimeout(defaultReadTimeout)(path, limit)
}

// ReadWithTimeout returns a function like Read that uses the given timeout.
func (r *DebouncedReader) ReadWithTimeout(timeout time.Duration) func(path string, limit int64) ([]byte, error) {
	return func(path string, limit int64) ([]byte, error) {
		if r == nil {
			return new(Reader).readWithTimeout(timeout, path, limit)
		}
		found, err := r.readDebounced(timeout, path, limit)
		if err != nil {
			return nil, err
		}
		if int64(len(found.content)) > limit {
			return nil, tooLargeError(path, limit)
		}
		return found.content, found.err
	}
}

// Sum returns the SHA-256 hash of a file's accepted content. An unreadable file has the hash of
// empty content. Sum reads the file only if it is not tracked yet. The only possible error is
// ErrTimeout.
func (r *DebouncedReader) Sum(path string) ([sha256.Size]byte, error) {
	r.mu.Lock()
	if f := r.known[path]; f != nil {
		defer r.mu.Unlock()
		return f.current.sum, f.timeoutErr
	}
	r.mu.Unlock()
	found, err := r.readDebounced(defaultReadTimeout, path, maxTrackedBytes)
	return found.sum, err
}

// Poll reads all tracked files again, and stops early if ctx is done. It reports whether any file
// has a change that is not confirmed yet.
func (r *DebouncedReader) Poll(ctx context.Context) (changing bool) {
	r.mu.Lock()
	paths := slices.Sorted(maps.Keys(r.known))
	r.mu.Unlock()
	for _, path := range paths {
		if ctx.Err() != nil {
			return false
		}
		r.readDebounced(defaultReadTimeout, path, maxTrackedBytes) //nolint:errcheck // Sum reports the error.
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.known {
		changing = changing || !f.pendingSince.IsZero()
	}
	return changing
}

// IsChanging reports whether the last read of a file has found a change that is not confirmed yet.
func (r *DebouncedReader) IsChanging(path string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.known[path]
	return f != nil && !f.pendingSince.IsZero()
}

// WaitUntilStable waits until recent changes have been accepted. If a file keeps changing, it gives
// up after two intervals.
func (r *DebouncedReader) WaitUntilStable(ctx context.Context) {
	for range 2 {
		if !r.Poll(ctx) {
			return
		}
		taskgroup.Sleep(ctx, debounceInterval)
	}
	r.Poll(ctx)
}

// Guard sets the files whose confirmed changes are accepted only by Release. Until then, every read
// returns the previous content.
func (r *DebouncedReader) Guard(paths []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.guarded = paths
}

// Withheld returns the sorted paths of the files that have a change which waits for Release.
func (r *DebouncedReader) Withheld() (paths []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for path, f := range r.known {
		if f.withheld != nil {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

// Release accepts the withheld changes of the given files. The returned function withholds them again.
func (r *DebouncedReader) Release(paths ...string) (undo func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	previous := map[*fileState]fileSnapshot{}
	for _, path := range paths {
		if f := r.known[path]; f != nil && f.withheld != nil {
			previous[f] = f.current
			f.current = *f.withheld
			f.withheld = nil
		}
	}
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		for f, snapshot := range previous {
			f.withheld = new(f.current)
			f.current = snapshot
		}
	}
}

// readDebounced reads a file and returns its accepted content.
func (r *DebouncedReader) readDebounced(timeout time.Duration, path string, limit int64) (fileSnapshot, error) {
	content, err := r.files.readWithTimeout(timeout, path, max(limit, maxTrackedBytes))
	found := fileSnapshot{content: content, err: err, sum: sha256.Sum256(content)}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && r.concealed[path] {
		err = concealedError{err, path}
		found.err = err
	}
	f := r.known[path]
	switch {
	case errors.Is(err, ErrTimeout):
		if f != nil {
			f.timeoutErr = err
		}
		return found, err
	case f == nil && err != nil:
		return found, nil // The file stays untracked, so it is accepted at once when it appears.
	case f == nil:
		if r.known == nil {
			r.known = make(map[string]*fileState)
		}
		r.known[path] = &fileState{current: found}
		return found, nil
	}
	f.timeoutErr = nil
	return f.update(found, slices.Contains(r.guarded, path)), nil
}

// update records the result of another read and returns the accepted content.
func (f *fileState) update(found fileSnapshot, isGuarded bool) fileSnapshot {
	switch {
	case found.equal(f.current):
		f.withheld = nil
		f.pending, f.pendingSince = fileSnapshot{}, time.Time{}
	case f.withheld != nil && found.equal(*f.withheld):
		f.pending, f.pendingSince = fileSnapshot{}, time.Time{}
	case f.pendingSince.IsZero() || !found.equal(f.pending):
		f.pending, f.pendingSince = found, time.Now()
	case time.Since(f.pendingSince) >= debounceInterval:
		f.pending, f.pendingSince = fileSnapshot{}, time.Time{}
		if isGuarded {
			f.withheld = &found
		} else {
			f.withheld = nil
			f.current = found
		}
	}
	return f.current
}

// equal reports whether two reads have found the same content, or have both failed.
func (s fileSnapshot) equal(other fileSnapshot) bool {
	return s.sum == other.sum && (s.err == nil) == (other.err == nil)
}
