package node

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/audit"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/taskgroup"
)

// secretPollInterval is how often secret files are looked at. Reading a few small files
// is cheaper than a watch that has to understand the symlink swaps of every
// secret store. A changed one takes a second look 2 s later, and is in use within 5 s.
const secretPollInterval = 2500 * time.Millisecond

// fileWatch is a set of files and what to do when one changes.
type fileWatch struct {
	name         string
	paths        []string
	apply        func() error
	sum          [sha256.Size]byte
	applyErr     error // why the last apply failed, which was logged
	unresponsive bool  // a file does not answer, which was logged
}

// secretWatcher are the files that a node watches. One look is under way at a time, in
// a lifetime of its own that the node's end waits for, and not for long: a file whose
// mount hangs holds a look, and must not hold the end of the process.
type secretWatcher struct {
	log     *slog.Logger
	watches []*fileWatch // but those of servers
	files   *safefile.Steady

	unusable atomic.Pointer[[]string] // what the last look found changed and of no use, and why

	serverWatches []*fileWatch     // as they are now
	polls         *taskgroup.Group // those under way: not of the node's, which waits for its own
	systemRoots   systemRoots

	// changeLock holds one value while what the node works with changes, by a look as by a new
	// configuration: a look must not bring back a server that has just gone.
	changeLock chan struct{}
}

// Watch calls apply whenever one of the files changes, from Start on. It must be
// called before Start. Empty paths are left out.
func (n *Node) Watch(name string, apply func() error, paths ...string) {
	n.watcher.watches = append(n.watcher.watches, n.watcher.newWatch(name, apply, paths))
}

func (s *secretWatcher) newWatch(name string, apply func() error, paths []string) *fileWatch {
	w := &fileWatch{name: name, apply: apply, paths: slices.DeleteFunc(slices.Clone(paths), func(p string) bool { return p == "" })}
	w.sum, _ = s.checksumFiles(w) // what cannot be read now has changed later
	return w
}

// checksumFiles tells two states of the files apart. What cannot be read counts as empty: a file
// that is being replaced comes back. What does not answer is an error: nothing is known of
// it.
func (s *secretWatcher) checksumFiles(w *fileWatch) (sum [sha256.Size]byte, err error) {
	h := sha256.New()
	for _, p := range w.paths {
		fileSum := s.systemRoots.digest
		if p != systemRootsPath {
			if fileSum, err = s.files.Sum(p); err != nil {
				return sum, err
			}
		}
		h.Write(fileSum[:])
	}
	return [sha256.Size]byte(h.Sum(nil)), nil
}

// run looks at the files until ctx ends.
func (s *secretWatcher) run(ctx context.Context) {
	for taskgroup.Sleep(ctx, secretPollInterval) {
		s.startPoll()
	}
}

// startPoll begins a look unless one is still under way, or a new configuration is taken into
// use.
func (s *secretWatcher) startPoll() {
	select {
	case s.changeLock <- struct{}{}:
	default:
		return
	}
	started := s.polls.Go("look at secret files", func(ctx context.Context) {
		defer func() { <-s.changeLock }()
		s.reloadChanged(ctx)
	})
	if !started {
		<-s.changeLock
	}
}

// reloadChanged applies what has changed, until ctx ends. What fails
// keeps the old secret in use, is logged once, and is tried again at every look
// until it works.
func (s *secretWatcher) reloadChanged(ctx context.Context) {
	s.systemRoots.reloadIfChanged()
	s.files.Settle(ctx)
	var unusable []string
	for _, w := range slices.Concat(s.watches, s.serverWatches) {
		if ctx.Err() != nil {
			return
		}
		sum, err := s.checksumFiles(w)
		if err != nil {
			if !w.unresponsive {
				s.log.Warn("secret file cannot be read, its file system does not respond; keeping the current secret", "secret", w.name, "error", err)
			}
			w.unresponsive = true
			continue
		}
		w.unresponsive = false
		if sum != w.sum || w.applyErr != nil {
			s.applyChange(w, sum)
		}
		if w.applyErr != nil {
			unusable = append(unusable, w.name+": the changed file cannot be used, the old one stays in use until a restart; "+w.applyErr.Error())
		}
	}
	s.unusable.Store(&unusable)
}

// unusableFiles says which changed files are of no use, and why: a restart would find nothing
// else, and an old certificate ends one day.
func (s *secretWatcher) unusableFiles() []string {
	if reasons := s.unusable.Load(); reasons != nil {
		return *reasons
	}
	return nil
}

func (s *secretWatcher) applyChange(w *fileWatch, sum [sha256.Size]byte) {
	isNewState := sum != w.sum || w.applyErr == nil
	w.sum, w.applyErr = sum, w.apply()
	switch {
	case w.applyErr == nil:
		s.log.Info("secret file changed and is in use", audit.Key, "secret_changed", "secret", w.name)
	case isNewState:
		s.log.Error("secret file changed but cannot be used; the old secret stays in use", audit.Key, "secret_not_usable", "secret", w.name, "error", w.applyErr)
	}
}
