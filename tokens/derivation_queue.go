package tokens

import (
	"context"
	"errors"
	"slices"
	"sync"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/taskgroup"
)

// errDerivationPanicked means that Server.Root has panicked.
var errDerivationPanicked = errors.New("internal error while preparing the encryption of cached tokens; please report this bug with the log")

// derivation is the work of deriving the keys of one server. It runs at most once.
type derivation struct {
	run  func() error
	done chan struct{} // closed when run has ended
	err  error         // valid once done is closed

	// The queue's mutex guards these fields.
	submitted bool // it is queued, running or done
	waiters   [numPriorities]int
}

func newDerivation(run func() error) *derivation {
	return &derivation{run: run, done: make(chan struct{}), err: errDerivationPanicked}
}

// priority says who waits for a derivation.
type priority int

const (
	forConfiguration priority = iota // a start, a reload or a new secret
	forCaller                        // a caller that needs the token
	numPriorities
)

// derivationQueue runs one derivation at a time for each usable core. More would finish no sooner
// in total, but every caller would wait for the last of them, and they would crowd out the
// goroutines that talk to Redis and to peers.
//
// Derivations that callers wait for run first, in the order of their arrival. If its callers give
// up, a derivation stays in the queue, because they are likely to try again.
// The nodes of a fleet need not agree on an order, because a node that derives a key later finds
// the token at its peers.
type derivationQueue struct {
	tasks *taskgroup.Group
	cores func() int

	mu      sync.Mutex
	queued  []*derivation // at most one for each source and each call of SetServer
	running int
}

// await submits d if necessary, and waits until it is done, ctx ends or the manager is closed.
func (q *derivationQueue) await(ctx context.Context, d *derivation, p priority) error {
	q.addWaiter(d, p)
	defer q.removeWaiter(d, p)
	select {
	case <-d.done:
		return d.err
	case <-ctx.Done():
		return ctx.Err()
	case <-q.tasks.Context().Done():
		return backend.ErrClosed
	}
}

func (q *derivationQueue) addWaiter(d *derivation, p priority) {
	q.mu.Lock()
	defer q.mu.Unlock()
	d.waiters[p]++
	if !d.submitted {
		d.submitted, q.queued = true, append(q.queued, d)
		q.startNextLocked()
	}
}

func (q *derivationQueue) removeWaiter(d *derivation, p priority) {
	q.mu.Lock()
	defer q.mu.Unlock()
	d.waiters[p]--
}

// withdraw takes d out of the queue, unless something waits for it. A later await submits it again.
func (q *derivationQueue) withdraw(d *derivation) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.Index(q.queued, d); i >= 0 && d.waiters == [numPriorities]int{} {
		d.submitted, q.queued = false, slices.Delete(q.queued, i, i+1)
	}
}

// startNextLocked starts the most urgent derivation if a core is free. The caller holds q.mu.
func (q *derivationQueue) startNextLocked() {
	if len(q.queued) == 0 || q.running >= q.cores() {
		return
	}
	i := max(0, slices.IndexFunc(q.queued, func(d *derivation) bool { return d.waiters[forCaller] > 0 }))
	d := q.queued[i]
	q.queued = slices.Delete(q.queued, i, i+1)
	q.running++
	q.tasks.Go("derive key", func(context.Context) { // If the manager is closed, all waiters have been released.
		defer q.finish(d)
		d.err = d.run()
	})
}

func (q *derivationQueue) finish(d *derivation) {
	close(d.done)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running--
	q.startNextLocked()
}
