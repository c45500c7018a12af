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

// pollSecrets is how often secret files are looked at. Reading a few small files
// is cheaper than a watch that has to understand the symlink swaps of every
// secret store. A changed one takes a second look 2 s later, and is in use within 5 s.
const pollSecrets = 2500 * time.Millisecond

// watched is a set of files and what to do when one changes.
type watched struct {
	what   string
	paths  []string
	apply  func() error
	sum    [sha256.Size]byte
	bad    error // why the last apply failed, which was logged
	silent bool  // a file does not answer, which was logged
}

// secrets are the files that a node watches. One look is under way at a time, in
// a lifetime of its own that the node's end waits for, and not for long: a file whose
// mount hangs holds a look, and must not hold the end of the process.
type secrets struct {
	log   *slog.Logger
	all   []*watched // but those of servers
	files *safefile.Steady

	unusable atomic.Pointer[[]string] // what the last look found changed and of no use, and why

	ofServers []*watched       // as they are now
	looks     *taskgroup.Group // those under way: not of the node's, which waits for its own
	system    authorities

	// turn holds one value while what the node works with changes, by a look as by a new
	// configuration: a look must not bring back a server that has just gone.
	turn chan struct{}
}

// Watch calls apply whenever one of the files changes, from Start on. It must be
// called before Start. Empty paths are left out.
func (n *Node) Watch(what string, apply func() error, paths ...string) {
	n.secrets.all = append(n.secrets.all, n.secrets.newWatched(what, apply, paths))
}

func (s *secrets) newWatched(what string, apply func() error, paths []string) *watched {
	w := &watched{what: what, apply: apply, paths: slices.DeleteFunc(slices.Clone(paths), func(p string) bool { return p == "" })}
	w.sum, _ = s.digest(w) // what cannot be read now has changed later
	return w
}

// digest tells two states of the files apart. What cannot be read counts as empty: a file
// that is being replaced comes back. What does not answer is an error: nothing is known of
// it.
func (s *secrets) digest(w *watched) (sum [sha256.Size]byte, err error) {
	h := sha256.New()
	for _, p := range w.paths {
		one := s.system.state
		if p != systemCAs {
			if one, err = s.files.Sum(p); err != nil {
				return sum, err
			}
		}
		h.Write(one[:])
	}
	return [sha256.Size]byte(h.Sum(nil)), nil
}

// watch looks at the files until ctx ends.
func (s *secrets) watch(ctx context.Context) {
	for taskgroup.Sleep(ctx, pollSecrets) {
		s.look()
	}
}

// look begins a look unless one is still under way, or a new configuration is taken into
// use.
func (s *secrets) look() {
	select {
	case s.turn <- struct{}{}:
	default:
		return
	}
	began := s.looks.Go("look at secret files", func(ctx context.Context) {
		defer func() { <-s.turn }()
		s.reloadChanged(ctx)
	})
	if !began {
		<-s.turn
	}
}

// reloadChanged applies what has changed, until ctx ends. What fails
// keeps the old secret in use, is logged once, and is tried again at every look
// until it works.
func (s *secrets) reloadChanged(ctx context.Context) {
	s.system.look()
	s.files.Settle(ctx)
	var unusable []string
	for _, w := range slices.Concat(s.all, s.ofServers) {
		if ctx.Err() != nil {
			return
		}
		sum, err := s.digest(w)
		if err != nil {
			if !w.silent {
				s.log.Warn("secret file cannot be read, its file system does not respond; keeping the current secret", "secret", w.what, "error", err)
			}
			w.silent = true
			continue
		}
		w.silent = false
		if sum != w.sum || w.bad != nil {
			s.reload(w, sum)
		}
		if w.bad != nil {
			unusable = append(unusable, w.what+": the changed file cannot be used, the old one stays in use until a restart; "+w.bad.Error())
		}
	}
	s.unusable.Store(&unusable)
}

// troubles says which changed files are of no use, and why: a restart would find nothing
// else, and an old certificate ends one day.
func (s *secrets) troubles() []string {
	if found := s.unusable.Load(); found != nil {
		return *found
	}
	return nil
}

func (s *secrets) reload(w *watched, sum [sha256.Size]byte) {
	news := sum != w.sum || w.bad == nil
	w.sum, w.bad = sum, w.apply()
	switch {
	case w.bad == nil:
		s.log.Info("secret file changed and is in use", audit.Key, "secret_changed", "secret", w.what)
	case news:
		s.log.Error("secret file changed but cannot be used; the old secret stays in use", audit.Key, "secret_not_usable", "secret", w.what, "error", w.bad)
	}
}
