package resend

import (
	"context"
	"log/slog"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/delivery/resend/labels"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/progress"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/taskgroup"
)

// Config configures an Engine. All of its functions are required.
type Config struct {
	Orthanc orthanc.API
	Log     *slog.Logger
	Rules   *rules.Registry // It may be nil.

	// Automatic is the setting "Resend": waiting instances are sent without a request. SetAutomatic
	// changes it.
	Automatic bool
	// ServersURI is the route of the DICOMweb plugin's servers, usually "/dicom-web/servers".
	ServersURI string
	// ConcurrentJobs is Orthanc's setting of that name.
	ConcurrentJobs int
	// NoJobHistory is true if Orthanc's JobsHistorySize is 0.
	NoJobHistory bool
	// FixedIdentifier is true if Orthanc's DatabaseServerIdentifier is set.
	FixedIdentifier bool
	// Host is the host name and HTTP port of this Orthanc. No two running Orthancs share it, so
	// a journal that carries it was left by an earlier process.
	Host string

	// IsRegistered reports whether Orthanc's DICOMweb server of this name leads to the proxy.
	IsRegistered func(server string) bool
	// JobFailed is called for each job that failed or had a failed upload. It must not block.
	JobFailed func(upload.JobFailure)
}

// Engine follows Orthanc's STOW jobs, keeps the backlog of instances that did not arrive, and
// sends them again. Its methods are safe for concurrent use.
type Engine struct {
	*state
	uploads    *proof.Log
	jobs       *jobs.Table
	tracker    *jobs.Tracker
	orders     *orders.Queue
	runner     *orderRunner
	dispatcher *dispatcher
	watch      *requestWatch
	settler    *settler
	labels     *labels.Sync
	sender     *sender
	restorer   *restorer
	worker     *runloop.Worker

	lateJobs []string // These jobs had not ended when Stop gave up waiting for them.
}

// state is what the parts in this package share. The mutex of rt also guards the fields of those parts,
// unless a comment says otherwise.
type state struct {
	cfg Config
	rt  *runloop.Runtime

	servers   *archives.Registry
	backlog   *backlog.Backlog
	drops     *dropRecorder
	queue     Queue // It is nil unless SetQueue has been called.
	requests  requestState
	startedAt time.Time

	waitingLimit int // Only tests change it.
}

// studyKey names one study on its way to one destination.
type studyKey = progress.Study

// New returns an engine that does not call Orthanc before Start. Each part uses only the parts that
// are created before it, except through backlogHooks.
func New(cfg Config) *Engine {
	rt := runloop.NewRuntime(cfg.Orthanc, cfg.Log, cfg.Host)
	s := &state{cfg: cfg, rt: rt, servers: archives.NewRegistry(rt.Journal, cfg.Automatic), startedAt: time.Now(), waitingLimit: maxWaitingImages}
	e := &Engine{state: s}
	e.worker = runloop.NewWorker(rt)
	e.uploads = proof.NewLog()
	e.jobs = jobs.NewTable(rt, e.uploads)
	s.backlog = backlog.New(rt.Journal, rt.Log, s.servers, e.backlogHooks())
	e.tracker = jobs.NewTracker(rt, s.servers, e.jobs, e.uploads)
	s.drops = newDropRecorder(rt, s.servers)
	e.restorer = &restorer{state: s, jobs: e.jobs, legacy: &legacyList{state: s}}
	leases := labels.NewLeases(rt, s.backlog)
	e.labels = labels.NewSync(rt, s.backlog, leases, e.jobs.EndedCount)
	e.orders = orders.NewQueue()
	e.sender = &sender{state: s, jobs: e.jobs, tracker: e.tracker, labels: e.labels, leases: leases, orders: e.orders, batches: map[string]*batch{}}
	e.watch = &requestWatch{state: s, orders: e.orders, labels: e.labels, sender: e.sender}
	e.settler = &settler{state: s, jobs: e.jobs, uploads: e.uploads, labels: e.labels, sender: e.sender, orders: e.orders}
	e.runner = &orderRunner{state: s, orders: e.orders, jobs: e.jobs, settler: e.settler}
	e.dispatcher = &dispatcher{state: s, orders: e.orders, jobs: e.jobs, sender: e.sender, runner: e.runner}
	return e
}

// backlogHooks answers the backlog's questions about jobs and requests.
func (e *Engine) backlogHooks() backlog.Hooks {
	return backlog.Hooks{
		HasActiveJob: e.jobs.HasActiveJobLocked,
		AwaitsOwnJob: func(study studyKey, limit schedule.Size) bool { return e.sender.awaitsOwnJobLocked(study, limit) },
		IsPaused:     func(content *backlog.Batch) bool { return e.sender.batchWithLocked(content).IsPaused() },
		IsOnlyQueued: func(content *backlog.Batch, instance string) bool {
			return e.sender.batchWithLocked(content).Uploads() == nil && len(e.jobs.SendingLocked(content.Group().Key().Hash, instance)) == 1
		},
		Confirmed: e.requests.ledger.Confirm, // A new request resets the ledger in place.
	}
}

// Start begins the work. Orthanc's REST API must be available.
func (e *Engine) Start() {
	e.rt.WithLock(func() { e.startedAt = time.Now() })
	e.rt.Tasks.Go("resend worker", func(ctx context.Context) {
		for e.rt.RunActivity("read Orthanc's version", e.detectCapabilities) != nil {
			if !taskgroup.Sleep(ctx, time.Second) {
				return
			}
		}
		e.rt.ClearFaults() // No later round would end that streak.
		e.logLimitations()
		e.rt.Tasks.Go("job tracker", e.tracker.TrackJobs)
		e.rt.Tasks.Go("resend journal", e.rt.WriteJournal)
		e.rt.Tasks.Go("study labels", e.labels.LabelStudies)
		e.worker.Run(ctx, e.workerSteps())
	})
}

// Close ends the engine's goroutines without calling Orthanc, and waits as long as ctx allows.
func (e *Engine) Close(ctx context.Context) error { return e.rt.Tasks.Close(ctx) }

// workerSteps returns the steps of one round of the worker, in their order.
func (e *Engine) workerSteps() []*runloop.Step {
	return []*runloop.Step{
		{Activity: "load the list of unsent studies", Run: e.restorer.loadBacklog},
		{Activity: "take over the lists of stopped Orthancs", Run: e.restorer.adoptSharedJournals, Interval: journal.HeartbeatInterval},
		{Activity: "record the results of jobs", Run: e.settler.settleJobs},
		{Activity: "read the labels of unsent images", Run: e.labels.Refresh},
		{Activity: "list the unsent images of other Orthancs", Run: e.labels.ImportLabels},
		{Activity: "look up unsent images", Run: e.labels.VerifySuspects},
		{Activity: "start resend jobs", Run: e.sender.submitRequested},
		{Activity: "start automatic jobs", Run: e.dispatcher.startJobs},
		{Activity: "list queued images", Run: e.runner.listOrders},
		{Activity: "renew its leases", Run: e.sender.leases.Renew, Interval: orthanc.LeaseRenewal},
		{Activity: "write the labels of unsent images", Run: e.labels.ApplySharedWrites},
		{Activity: "store the results of forwarding jobs", Run: e.runner.finishOrders},
		{Activity: "record dropped images", Run: e.drops.writeRecords},
		{Activity: "follow a resend", Run: e.watch.review},
		{Activity: "count queued images", Run: e.sampleTrends, Interval: archives.TrendInterval},
		{Activity: "forget old uploads", Run: e.jobs.PruneUploads, Interval: time.Minute},
	}
}
