package safefile

import (
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// Steady reads files that others write while the process runs. Nobody says when they are
// done, and half a secret locks an account: a file that has changed counts as it was until
// two looks have found the same in it. The first look at a file is believed.
//
// All of a process that may read the same file share one. The zero value is ready, and so
// is nil, which remembers nothing.
type Steady struct {
	files Reader

	mu    sync.Mutex
	known map[string]*fileState
}

// fileState is what counts of a file, and what one look has found since.
type fileState struct {
	current      fileSnapshot
	pending      fileSnapshot
	pendingSince time.Time // of next; zero where nothing has changed
	timeoutErr   error     // ErrTimeout, where the last look got no answer
}

// fileSnapshot is what a look has found in a file, or why nothing.
type fileSnapshot struct {
	content []byte
	err     error
	sum     [sha256.Size]byte // of the content; why there is none makes no difference
}

const (
	// debounceInterval is the least time between two looks that count.
	debounceInterval = 2 * time.Second
	// maxTrackedBytes bounds what is read, whoever asks: two limits for a file would be two
	// contents. The system's whole CA bundle has 230 KiB.
	maxTrackedBytes = 4 << 20
)

// Read returns what counts of a regular file of at most limit bytes.
func (s *Steady) Read(path string, limit int64) ([]byte, error) {
	return s.Within(defaultReadTimeout)(path, limit)
}

// Within returns a Read that waits no longer than that for a file.
func (s *Steady) Within(timeout time.Duration) func(path string, limit int64) ([]byte, error) {
	return func(path string, limit int64) ([]byte, error) {
		if s == nil {
			return new(Reader).readWithTimeout(timeout, path, limit)
		}
		found, err := s.readDebounced(timeout, path, limit)
		if err != nil {
			return nil, err
		}
		if int64(len(found.content)) > limit {
			return nil, tooLargeError(path, limit)
		}
		return found.content, found.err
	}
}

// Sum returns a digest of what counts of a file, which is that of nothing where it cannot
// be read. It looks only at files that nobody has read. The error is ErrTimeout.
func (s *Steady) Sum(path string) ([sha256.Size]byte, error) {
	s.mu.Lock()
	if f := s.known[path]; f != nil {
		defer s.mu.Unlock()
		return f.current.sum, f.timeoutErr
	}
	s.mu.Unlock()
	found, err := s.readDebounced(defaultReadTimeout, path, maxTrackedBytes)
	return found.sum, err
}

// Look looks at all files that have been read, until ctx ends. It reports whether one of
// them may be in the middle of a change.
func (s *Steady) Look(ctx context.Context) (changing bool) {
	s.mu.Lock()
	paths := slices.Sorted(maps.Keys(s.known))
	s.mu.Unlock()
	for _, path := range paths {
		if ctx.Err() != nil {
			return false
		}
		s.readDebounced(defaultReadTimeout, path, maxTrackedBytes) //nolint:errcheck // Sum tells
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.known {
		changing = changing || !f.pendingSince.IsZero()
	}
	return changing
}

// Settle waits until what has just changed counts. It does not wait for a file that goes on
// changing.
func (s *Steady) Settle(ctx context.Context) {
	for range 2 {
		if !s.Look(ctx) {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(debounceInterval):
		}
	}
	s.Look(ctx)
}

// readDebounced reads a file and returns what counts of it.
func (s *Steady) readDebounced(timeout time.Duration, path string, limit int64) (fileSnapshot, error) {
	content, err := s.files.readWithTimeout(timeout, path, max(limit, maxTrackedBytes))
	found := fileSnapshot{content: content, err: err, sum: sha256.Sum256(content)}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.known[path]
	switch {
	case errors.Is(err, ErrTimeout):
		if f != nil {
			f.timeoutErr = err
		}
		return found, err
	case f == nil && err != nil:
		return found, nil // whoever made it a moment later is believed as well
	case f == nil:
		if s.known == nil {
			s.known = make(map[string]*fileState)
		}
		s.known[path] = &fileState{current: found}
		return found, nil
	}
	f.timeoutErr = nil
	return f.update(found), nil
}

// update returns what counts after another look.
func (f *fileState) update(found fileSnapshot) fileSnapshot {
	switch {
	case found.equal(f.current):
		f.pending, f.pendingSince = fileSnapshot{}, time.Time{}
	case f.pendingSince.IsZero() || !found.equal(f.pending):
		f.pending, f.pendingSince = found, time.Now()
	case time.Since(f.pendingSince) >= debounceInterval:
		f.current, f.pending, f.pendingSince = found, fileSnapshot{}, time.Time{}
	}
	return f.current
}

// equal reports whether two looks have found the same content, or none.
func (s fileSnapshot) equal(other fileSnapshot) bool {
	return s.sum == other.sum && (s.err == nil) == (other.err == nil)
}
