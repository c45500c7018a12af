package forward

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// pollInterval is the longest pause between two rounds.
	pollInterval = 500 * time.Millisecond
	// stepBudget is how long a step may work before the next step, or the next destination, gets its turn.
	stepBudget = 200 * time.Millisecond
	// reloadTimeout bounds how long a reload waits for the positions to be stored.
	reloadTimeout = 10 * time.Second
	// stopTimeout bounds the last round. It is as long as the engine's wait for withheld orders, because
	// those are ordered again after the next start unless they are marked.
	stopTimeout = 7 * time.Second
	// warningInterval is the least time between two warnings about failed calls.
	warningInterval = 10 * time.Minute
)

// Engine delivers images. [resend.Engine] implements it and documents the methods.
type Engine interface {
	Capabilities() resend.Capabilities
	SetQueue(resend.Queue)
	Deliver(resend.Order) (withdraw func(settled []string) bool)
	QueueOf(resend.Server) resend.QueueSummary
	ReportGap(server resend.Server, cause string)
	NoteCrash()
	LabelsInUse() []string
}

// Config configures a Forwarder.
type Config struct {
	Orthanc orthanc.API
	Engine  Engine
	Log     *slog.Logger
	Rules   *rules.Registry // It may be nil.
	// StableAge is Orthanc's setting of that name.
	StableAge time.Duration
}

// assignment is the servers that have Forward from some time on.
type assignment struct {
	servers []resend.Server
	since   time.Time
	applied chan struct{} // It is closed once the followers agree with it.
}

// Forwarder sends the images that Orthanc stores to the servers that have Forward. Its methods are safe
// for concurrent use.
type Forwarder struct {
	cfg      Config
	tasks    *taskgroup.Group
	wakeUp   chan struct{}
	stopping chan struct{}
	stopped  chan struct{}
	stopOnce sync.Once

	isHandedOver atomic.Bool // The last round has offered the queue, or had none.

	// These fields belong to the goroutine that runs the rounds.
	followers *followerSet
	applied   *assignment
	warnedAt  time.Time

	mu            sync.Mutex
	isStarted     bool
	wanted        *assignment
	hasFollowers  bool
	isLoaded      bool                 // The snapshots include the followers of the stored positions.
	cannotForward bool                 // See obstacle.
	events        []event              // Orthanc has sent them since the last round.
	snapshots     map[string]*snapshot // by the hash of the destination, as of the last round
	claims        []*claims            // of each follower, as of the last round
	workedAt      time.Time            // The last round without an error ended then.
	lastErr       error
}

// New returns a forwarder that does not call Orthanc before Start. It must be called before Orthanc
// accepts images, because a server without a position gets the images from this moment on.
func New(cfg Config) *Forwarder {
	f := &Forwarder{
		cfg:      cfg,
		tasks:    taskgroup.New(cfg.Log),
		wakeUp:   make(chan struct{}, 1),
		stopping: make(chan struct{}),
		stopped:  make(chan struct{}),
		wanted:   &assignment{since: time.Now().Truncate(time.Second), applied: make(chan struct{})},
		workedAt: time.Now(),
	}
	f.followers = newFollowerSet(cfg, f.wake)
	cfg.Engine.SetQueue(f)
	return f
}

// SetServers replaces the configured servers. It must be called before Start and after each reload.
// After Start, it waits until the change is stored, so that a crash right after a reload skips no image.
func (f *Forwarder) SetServers(servers []resend.Server) {
	next := &assignment{
		servers: slices.DeleteFunc(slices.Clone(servers), func(s resend.Server) bool { return !s.Forward }),
		since:   time.Now().Truncate(time.Second).Add(time.Second), // This second may have images from before the reload.
		applied: make(chan struct{}),
	}
	f.mu.Lock()
	isStarted := f.isStarted
	// A reload that changes nothing must not replace the time of an earlier one that has yet to be applied.
	isChange := !slices.EqualFunc(next.servers, f.wanted.servers, func(a, b resend.Server) bool { return a.Hash() == b.Hash() })
	if !isStarted {
		next.since = f.wanted.since
	}
	if isChange {
		f.wanted = next
	}
	f.mu.Unlock()
	if isStarted && isChange {
		f.wake()
		f.await(next.applied, reloadTimeout)
	}
}

// Start begins the work. Orthanc's REST API must be available.
func (f *Forwarder) Start() {
	f.mu.Lock()
	f.isStarted = true
	f.workedAt = time.Now()
	f.mu.Unlock()
	f.tasks.Go("forwarder", f.run)
}

// Stop marks what the engine has delivered, releases the leases, stores the positions, and offers the queue
// to the other Orthancs on the database. It follows the engine's Stop, while Orthanc's REST API is still available.
func (f *Forwarder) Stop() {
	f.stopOnce.Do(func() { close(f.stopping) })
	f.mu.Lock()
	hasWork := f.hasFollowers
	f.mu.Unlock()
	if hasWork {
		f.await(f.stopped, stopTimeout)
		f.warnOfUnfinishedStop()
	}
	f.tasks.Cancel()
}

func (f *Forwarder) warnOfUnfinishedStop() {
	f.mu.Lock()
	allClaims := f.claims
	f.mu.Unlock()
	if slices.ContainsFunc(allClaims, func(c *claims) bool { return len(c.settledOrders()) > 0 }) {
		f.cfg.Log.Warn("the stop could not store the results of the last forwarding jobs, so their images may be sent after the next start, even if they were dropped",
			"hint", "if you have just dropped or cancelled a study, turn Forward and Resend off before the next start, and then drop the study")
	}
	if f.cfg.Engine.Capabilities().SharedDatabase && !f.isHandedOver.Load() {
		f.cfg.Log.Warn("the forwarding queue could not be handed over to the other Orthancs",
			"hint", "start this Orthanc again with the same DatabaseServerIdentifier, or run orthanc-oauth send SERVER --since 7d --dry-run for each server with Forward, with a period that covers the oldest queued study, and send the studies that belong in that archive")
	}
}

// Close ends the forwarder's goroutine without calling Orthanc, and waits as long as ctx allows.
func (f *Forwarder) Close(ctx context.Context) error { return f.tasks.Close(ctx) }

func (f *Forwarder) wake() {
	select {
	case f.wakeUp <- struct{}{}:
	default:
	}
}

func (f *Forwarder) await(done <-chan struct{}, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(f.tasks.Context(), timeout)
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

func (f *Forwarder) run(ctx context.Context) {
	defer close(f.stopped)
	for !f.cfg.Engine.Capabilities().Known {
		if !taskgroup.Sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		f.publish(f.runRound(ctx))
		select {
		case <-ctx.Done():
		case <-f.wakeUp:
		case <-ticker.C:
		case <-f.stopping:
		}
		if f.isStopping() { // With a slow database, a further round would use up the time of the stop.
			f.runLastRound(ctx)
			return
		}
	}
}

func (f *Forwarder) isStopping() bool {
	select {
	case <-f.stopping:
		return true
	default:
		return false
	}
}

var errPanicked = errors.New("internal error while forwarding; please report this bug")

// runRound moves the changes of all destinations one step on. A destination that fails does not hold up
// the others.
func (f *Forwarder) runRound(ctx context.Context) (err error) {
	err = errPanicked
	defer taskgroup.Recover(f.cfg.Log, "forwarder")
	// Reading on with the old servers would queue images that arrived after Forward was turned off.
	if err := f.applyAssignment(); err != nil {
		return err
	}
	offerErr := f.followers.takeOffers()
	if len(f.followers.all) == 0 {
		f.takeEvents()
		return offerErr
	}
	readErr := f.forEach(ctx, (*follower).readLog)
	if err := f.followers.syncPositions(); err != nil {
		return cmp.Or(readErr, err)
	}
	events := f.takeEvents()
	markErr := f.forEach(ctx, func(fo *follower, _ context.Context) error {
		fo.applyEvents(events)
		return fo.dispatcher.finishOrders()
	})
	return cmp.Or(readErr, markErr, f.forEach(ctx, (*follower).inspectStudies), offerErr)
}

// forEach runs one step of each follower, and returns the first error. If a step has used up its time,
// the next round begins at once.
func (f *Forwarder) forEach(ctx context.Context, step func(*follower, context.Context) error) (err error) {
	for _, fo := range f.followers.all {
		budget, cancel := context.WithTimeout(ctx, stepBudget)
		stepErr := step(fo, budget)
		if stepErr == nil && budget.Err() != nil {
			f.wake()
		}
		cancel()
		err = cmp.Or(err, stepErr)
	}
	return err
}

// runLastRound ignores most errors, because the next start repeats whatever is left.
func (f *Forwarder) runLastRound(ctx context.Context) {
	if len(f.followers.all) > 0 && f.followers.syncPositions() != nil {
		return
	}
	for _, fo := range f.followers.all {
		_ = fo.dispatcher.finishOrders()
		fo.dispatcher.claims.releaseLeases()
	}
	readErr := f.forEach(ctx, (*follower).readLog)
	_ = f.followers.syncPositions()
	var offerErr error
	if f.cfg.Engine.Capabilities().SharedDatabase {
		offerErr = f.followers.offerQueues()
	}
	f.isHandedOver.Store(readErr == nil && offerErr == nil)
}

// applyAssignment brings the followers in line with the configured servers.
func (f *Forwarder) applyAssignment() error {
	f.mu.Lock()
	wanted := f.wanted
	f.mu.Unlock()
	if wanted == f.applied {
		return nil
	}
	caps := f.cfg.Engine.Capabilities()
	if problem := firstWarning(obstacle(caps), risk(caps)); problem.Text != "" && len(wanted.servers) > 0 {
		f.warn(errors.New(problem.Text), problem.Advice)
	}
	if obstacle(caps).Text == "" {
		if err := f.followers.configure(wanted.servers, wanted.since); err != nil {
			return err
		}
	}
	f.applied = wanted
	f.publishSnapshots()
	close(wanted.applied)
	return nil
}

// publish makes the result of a round available to Status.
func (f *Forwarder) publish(err error) {
	f.publishSnapshots()
	if err != nil && !f.tasks.Closed() {
		hint := "retrying automatically; if this repeats, check Orthanc's database and its free space"
		if errors.Is(err, errSeqOverflow) {
			hint = overflowAdvice.Advice
		}
		f.warn(err, hint)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastErr = err
	if err == nil {
		f.workedAt = time.Now()
	}
}

func (f *Forwarder) warn(err error, hint string) {
	if time.Since(f.warnedAt) >= warningInterval {
		f.warnedAt = time.Now()
		f.cfg.Log.Warn("forwarding has a problem", "error", err, "hint", hint)
	}
}
