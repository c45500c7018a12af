package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/ops/audit"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/taskgroup"
)

// secretPollInterval is how often secret files are polled. Reading a few small files is cheaper
// than file notifications, which would have to handle the symlink swaps of every secret store. A
// changed file is read again 2 s later to confirm that it is stable, and is applied within 5 s.
const secretPollInterval = 2500 * time.Millisecond

// pollNowTimeout is longer than a poll waits for files to become stable, and short enough for the
// default timeouts of the commands test and doctor.
const pollNowTimeout = 5 * time.Second

var (
	errFilesNotSettled = errors.New("a secret file is still being written, or its file system does not respond")
	errStillApplying   = errors.New("the instance is still applying changed files, which takes longer with many clients or on a busy machine")
)

// fileWatch is a set of files and the function to call when one of them changes.
type fileWatch struct {
	name         string
	paths        []string
	apply        func() error
	sum          [sha256.Size]byte
	applyErr     error // error of the last apply; already logged
	unresponsive bool  // reading a file timed out; already logged
}

// secretWatcher polls the node's secret files and applies changes. Only one poll runs at a time.
// Polls have their own task group, for which Close waits only briefly: a hanging mount can block a
// poll, and that must not keep the process from exiting.
type secretWatcher struct {
	log      *slog.Logger
	watches  []*fileWatch // all watches except those of servers
	files    *safefile.DebouncedReader
	onChange func() // called after a change has been applied, or has been found unusable

	releaseFiles func() // called by each poll, after it has read the files and before it applies them

	unusable atomic.Pointer[[]string] // changed files that the last poll could not apply, with reasons

	// isApplying is set while a poll or a reload applies files that it has read. Deriving the keys of new
	// secrets can take longer than pollNowTimeout.
	isApplying atomic.Bool

	serverWatches []*fileWatch     // watches of the current servers
	polls         *taskgroup.Group // separate from Node.tasks, for which Close waits fully
	systemRoots   systemRoots

	// changeLock is a mutex, held by sending a value. It serializes polls and reloads, so that a
	// poll cannot bring back a server that a reload has just removed.
	changeLock chan struct{}
}

// Watch registers apply to be called whenever one of the files changes. Watch must be called before
// Start, which begins the polling. Empty paths are ignored.
func (n *Node) Watch(name string, apply func() error, paths ...string) {
	n.watcher.watches = append(n.watcher.watches, n.watcher.newWatch(name, apply, paths))
}

func (s *secretWatcher) newWatch(name string, apply func() error, paths []string) *fileWatch {
	w := &fileWatch{name: name, apply: apply, paths: slices.DeleteFunc(slices.Clone(paths), func(p string) bool { return p == "" })}
	w.sum, _ = s.checksumFiles(w) // a file that is unreadable now counts as changed later
	return w
}

// checksumFiles returns a hash of the watched files. An unreadable file counts as empty, because a
// file that is being replaced will reappear. A read that times out is an error, because the file's
// state is unknown.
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

// run polls the files until ctx is done.
func (s *secretWatcher) run(ctx context.Context) {
	for taskgroup.Sleep(ctx, secretPollInterval) {
		s.startPoll()
	}
}

// startPoll starts a poll in the background, unless another poll or a reload is in progress.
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

// pollNow applies the changes that have been written so far, without waiting for the next regular
// poll. It returns an error unless the current content of the files of the given watches is in use.
func (s *secretWatcher) pollNow(ctx context.Context, watches []*fileWatch) error {
	ctx, cancel := context.WithTimeout(ctx, pollNowTimeout)
	defer cancel()
	select {
	case s.changeLock <- struct{}{}:
	case <-ctx.Done():
		return s.explainDelay()
	}
	result := make(chan error, 1)
	started := s.polls.Go("look at secret files", func(ctx context.Context) {
		defer func() { <-s.changeLock }()
		s.reloadChanged(ctx)
		result <- s.findStale(watches)
	})
	if !started {
		<-s.changeLock
		return errStopping
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return s.explainDelay()
	}
}

// explainDelay returns the reason why a poll has not finished in time.
func (s *secretWatcher) explainDelay() error {
	if s.isApplying.Load() {
		return errStillApplying
	}
	return errFilesNotSettled
}

// findStale returns an error for the first watch whose files differ from what is in use. The caller
// must hold changeLock.
func (s *secretWatcher) findStale(watches []*fileWatch) error {
	for _, w := range watches {
		switch {
		case w.unresponsive, slices.ContainsFunc(w.paths, s.files.IsChanging):
			return errFilesNotSettled
		case w.applyErr != nil:
			return fmt.Errorf("%s: the changed file cannot be used: %w", w.name, w.applyErr)
		}
	}
	return nil
}

// reloadChanged applies every watch whose files have changed, and stops early if ctx is done. If
// applying fails, the old secret stays in use, the failure is logged once, and every later poll
// tries again.
func (s *secretWatcher) reloadChanged(ctx context.Context) {
	s.systemRoots.reloadIfChanged()
	s.files.WaitUntilStable(ctx)
	s.releaseFiles()
	var unusable []string
	for _, w := range slices.Concat(s.watches, s.serverWatches) {
		if ctx.Err() != nil {
			return
		}
		sum, err := s.checksumFiles(w)
		if err != nil {
			if !w.unresponsive {
				s.log.Warn("cannot read a secret file because its file system does not respond; the current secret stays in use; check the mount", "secret", w.name, "error", err)
			}
			w.unresponsive = true
			continue
		}
		w.unresponsive = false
		if sum != w.sum || w.applyErr != nil {
			s.applyChange(w, sum)
		}
		if w.applyErr != nil {
			unusable = append(unusable, w.name+": the changed file cannot be used, so fix it before the next restart; until then its previous content stays in use; "+w.applyErr.Error())
		}
	}
	s.unusable.Store(&unusable)
}

// unusableFiles describes the changed files that could not be applied. They degrade the status,
// because after a restart only the unusable file would be left, and an old certificate eventually
// expires.
func (s *secretWatcher) unusableFiles() []string {
	if reasons := s.unusable.Load(); reasons != nil {
		return *reasons
	}
	return nil
}

// applyChange calls w.apply and logs the result. A failure is logged once per state of the files.
func (s *secretWatcher) applyChange(w *fileWatch, sum [sha256.Size]byte) {
	s.isApplying.Store(true)
	defer s.isApplying.Store(false)
	isNewState := sum != w.sum || w.applyErr == nil
	w.sum, w.applyErr = sum, w.apply()
	if isNewState || w.applyErr == nil {
		s.onChange()
	}
	switch {
	case w.applyErr == nil:
		s.log.Info("secret file changed; the new secret is in use", audit.Key, "secret_changed", "secret", w.name)
	case isNewState:
		s.log.Error("secret file changed but cannot be used; the old secret stays in use, so fix the file before the next restart", audit.Key, "secret_not_usable", "secret", w.name, "error", w.applyErr)
	}
}
