package resend

import (
	"context"
	"log/slog"
	"time"

	"orthanc-oauth/internal/app/resend/journal"
	"orthanc-oauth/internal/app/resend/orthanc"
	"orthanc-oauth/internal/app/resend/upload"
	"orthanc-oauth/internal/util/taskgroup"
)

// Config configures an Engine. All of its functions are required.
type Config struct {
	Orthanc orthanc.API
	Log     *slog.Logger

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
	uploads    *uploadLog
	jobs       *jobTable
	tracker    *jobTracker
	orders     *orderQueue
	runner     *orderRunner
	dispatcher *dispatcher
	watch      *requestWatch
	settler    *settler
	labels     *labelSync
	sender     *sender
	restorer   *restorer
	legacy     *legacyList
	handover   *lossHandover
	worker     *worker

	lateJobs []string // These jobs had not ended when Stop gave up waiting for them.
}

// New returns an engine that does not call Orthanc before Start. Each part uses only the parts that
// are created before it.
func New(cfg Config) *Engine {
	s := newState(cfg)
	e := &Engine{state: s}
	metadata := newStudyMetadata(s)
	e.worker = newWorker(s)
	e.legacy = &legacyList{state: s}
	e.handover = newLossHandover(s)
	e.uploads = newUploadLog(s)
	e.jobs = newJobTable(s, e.uploads)
	e.tracker = newJobTracker(s, e.jobs, e.uploads)
	e.restorer = newRestorer(s, e.jobs, e.legacy)
	e.labels = newLabelSync(s, e.jobs, metadata, e.handover)
	e.orders = newOrderQueue()
	e.sender = newSender(s, e.jobs, e.tracker, e.labels, metadata, e.orders)
	e.watch = &requestWatch{state: s, orders: e.orders, labels: e.labels, sender: e.sender}
	e.settler = &settler{state: s, jobs: e.jobs, uploads: e.uploads, labels: e.labels, sender: e.sender, orders: e.orders}
	e.runner = &orderRunner{state: s, orders: e.orders, jobs: e.jobs, settler: e.settler}
	e.dispatcher = &dispatcher{state: s, orders: e.orders, jobs: e.jobs, sender: e.sender, runner: e.runner}
	return e
}

// Start begins the work. Orthanc's REST API must be available.
func (e *Engine) Start() {
	e.mu.Lock()
	e.startedAt = time.Now()
	e.mu.Unlock()
	e.tasks.Go("resend worker", func(ctx context.Context) {
		for e.runActivity("read Orthanc's version", e.detectCapabilities) != nil {
			if !taskgroup.Sleep(ctx, time.Second) {
				return
			}
		}
		e.withLock(func() { clear(e.failureStreaks) }) // No later round would end that streak.
		e.logLimitations()
		e.tasks.Go("job tracker", e.tracker.trackJobs)
		e.tasks.Go("resend journal", e.writeJournal)
		e.tasks.Go("study labels", (&studyLabeller{state: e.state, labels: e.labels}).run)
		e.worker.run(ctx, e.workerSteps())
	})
}

// Close ends the engine's goroutines without calling Orthanc, and waits as long as ctx allows.
func (e *Engine) Close(ctx context.Context) error { return e.tasks.Close(ctx) }

// workerSteps returns the steps of one round of the worker, in their order.
func (e *Engine) workerSteps() []*workerStep {
	return []*workerStep{
		{activity: "load the list of unsent studies", run: e.restorer.loadBacklog},
		{activity: "take over the lists of stopped Orthancs", run: e.restorer.adoptSharedJournals, interval: journal.HeartbeatInterval},
		{activity: "record the results of jobs", run: e.settler.settleJobs},
		{activity: "read the labels of unsent images", run: e.labels.refresh},
		{activity: "list the unsent images of other Orthancs", run: e.labels.importLabels},
		{activity: "look up unsent images", run: e.labels.verifySuspects},
		{activity: "start resend jobs", run: e.sender.submitRequested},
		{activity: "start automatic jobs", run: e.dispatcher.startJobs},
		{activity: "list queued images", run: e.runner.listOrders},
		{activity: "renew its leases", run: e.sender.renewLeases, interval: orthanc.LeaseRenewal},
		{activity: "write the labels of unsent images", run: e.labels.applySharedWrites},
		{activity: "store the results of forwarding jobs", run: e.runner.finishOrders},
		{activity: "follow a resend", run: e.watch.review},
		{activity: "count queued images", run: e.sampleTrends, interval: trendInterval},
		{activity: "forget old uploads", run: e.jobs.pruneUploads, interval: time.Minute},
	}
}
