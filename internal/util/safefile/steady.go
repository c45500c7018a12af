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
	known map[string]*state
}

// state is what counts of a file, and what one look has found since.
type state struct {
	seen  seen
	next  seen
	since time.Time // of next; zero where nothing has changed
	mute  error     // ErrSilent, where the last look got no answer
}

// seen is what a look has found in a file, or why nothing.
type seen struct {
	content []byte
	err     error
	sum     [sha256.Size]byte // of the content; why there is none makes no difference
}

const (
	// apart is the least time between two looks that count.
	apart = 2 * time.Second
	// maxKnown bounds what is read, whoever asks: two limits for a file would be two
	// contents. The system's whole CA bundle has 230 KiB.
	maxKnown = 4 << 20
)

// Read returns what counts of a regular file of at most limit bytes.
func (s *Steady) Read(path string, limit int64) ([]byte, error) {
	return s.Within(patience)(path, limit)
}

// Within returns a Read that waits no longer than that for a file.
func (s *Steady) Within(patience time.Duration) func(path string, limit int64) ([]byte, error) {
	return func(path string, limit int64) ([]byte, error) {
		if s == nil {
			return new(Reader).within(patience, path, limit)
		}
		found, err := s.look(patience, path, limit)
		if err != nil {
			return nil, err
		}
		if int64(len(found.content)) > limit {
			return nil, tooLarge(path, limit)
		}
		return found.content, found.err
	}
}

// Sum returns a digest of what counts of a file, which is that of nothing where it cannot
// be read. It looks only at files that nobody has read. The error is ErrSilent.
func (s *Steady) Sum(path string) ([sha256.Size]byte, error) {
	s.mu.Lock()
	if f := s.known[path]; f != nil {
		defer s.mu.Unlock()
		return f.seen.sum, f.mute
	}
	s.mu.Unlock()
	found, err := s.look(patience, path, maxKnown)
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
		s.look(patience, path, maxKnown) //nolint:errcheck // Sum tells
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.known {
		changing = changing || !f.since.IsZero()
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
		case <-time.After(apart):
		}
	}
	s.Look(ctx)
}

// look reads a file and returns what counts of it.
func (s *Steady) look(patience time.Duration, path string, limit int64) (seen, error) {
	content, err := s.files.within(patience, path, max(limit, maxKnown))
	found := seen{content: content, err: err, sum: sha256.Sum256(content)}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.known[path]
	switch {
	case errors.Is(err, ErrSilent):
		if f != nil {
			f.mute = err
		}
		return found, err
	case f == nil && err != nil:
		return found, nil // whoever made it a moment later is believed as well
	case f == nil:
		if s.known == nil {
			s.known = make(map[string]*state)
		}
		s.known[path] = &state{seen: found}
		return found, nil
	}
	f.mute = nil
	return f.judge(found), nil
}

// judge returns what counts after another look.
func (f *state) judge(found seen) seen {
	switch {
	case found.same(f.seen):
		f.next, f.since = seen{}, time.Time{}
	case f.since.IsZero() || !found.same(f.next):
		f.next, f.since = found, time.Now()
	case time.Since(f.since) >= apart:
		f.seen, f.next, f.since = found, seen{}, time.Time{}
	}
	return f.seen
}

// same reports whether two looks have found the same content, or none.
func (s seen) same(other seen) bool {
	return s.sum == other.sum && (s.err == nil) == (other.err == nil)
}
