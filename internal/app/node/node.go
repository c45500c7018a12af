package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/audit"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/gctune"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens"
)

// Version is the version of this build, set by the linker.
var Version = "dev"

// Config holds the options that a node's host (the plugin or the sidecar) provides.
type Config struct {
	Config *config.Config
	Log    *slog.Logger

	// Authorize authenticates requests on the data path; see proxy.Config. Operators authenticates
	// requests to the admin routes, and is nil if the host has already authenticated the caller.
	Authorize func(*http.Request) error
	Operators *admin.Authenticator

	// Realm makes the data path challenge callers without credentials; see
	// proxy.Config.
	Realm string

	// WaitLimits bounds the transfers that wait for a busy archive or for a token.
	WaitLimits proxy.WaitLimits

	// Standalone keeps the node from joining its fleet. It is set for temporary nodes; see
	// WithStandalone.
	Standalone bool

	// IsPortHeldByInstance, if not nil, reports whether another instance on this machine has a port
	// open. A standalone node then does not report its gossip port as blocked.
	IsPortHeldByInstance func(port int) bool

	// Reread loads the current configuration files for Reload. It must pass files on as
	// config.Options.Files. It is nil if the host cannot reload.
	//
	// OnReload, if not nil, is called with the new configuration after Reload has applied it and
	// before Reload returns.
	Reread   func(files *safefile.DebouncedReader) (*config.Config, error)
	OnReload func(*config.Config)
	// Preview loads the files like Reread, for a comparison after which nothing is applied. If it is
	// nil, Reread is used, which must then have no side effects.
	Preview func(files *safefile.DebouncedReader) (*config.Config, error)

	// HostProblem, if not nil, returns the problem that keeps the host from sending through this
	// node, and how to fix it. It returns "" if there is no problem.
	HostProblem func() (what, do string)

	// Unsent is the list of unsent studies. The host starts and closes it. It is nil in a temporary node.
	Unsent *proxylist.List
	// Resend follows Orthanc's jobs. It is nil outside of Orthanc.
	Resend *resend.Engine
	// Forward sends new images to the servers that have that setting. It is nil outside of Orthanc.
	Forward *forward.Forwarder
	// Rules counts the effect of the servers' rules, and Judge answers forward.lua. Both are nil outside of Orthanc.
	Rules *rules.Registry
	Judge func(ctx context.Context, server, study string) admin.Verdict
}

// Node is one running instance, either on its own or as a member of a fleet.
type Node struct {
	cfg       Config // cfg.Config is nil (see state); cfg.Log also feeds audit
	audit     *audit.Log
	state     atomic.Pointer[configState]
	startedAt atomic.Int64 // a time.Duration on the backend's clock; 0 before Start
	registry  *prometheus.Registry
	backend   tokenBackend
	tokens    *tokens.Manager
	proxy     *proxy.Proxy
	backlog   backlog // nil in a temporary node
	admin     http.Handler
	watcher   secretWatcher
	clients   oauthClients
	files     *safefile.DebouncedReader // reads all files that are needed at run time
	doctor    *doctor.Doctor

	jobSettings  config.JobSettings // those at the start, because Orthanc does not read them again
	hasOldScript bool               // The forward.lua that Orthanc has read at the start ignores rules.

	lastComparison atomic.Value // the last result of compareConfigFiles; a change makes the doctor's report stale

	withheld atomic.Pointer[[]withheldFile] // the changed secret files that wait for a reload

	tasks     *taskgroup.Group              // background goroutines
	closers   []func(context.Context) error // close the components; called in reverse order
	closeOnce sync.Once
	closeErr  error
}

// configState is the configuration in use and the servers built from it. It is immutable; a reload
// replaces it as a whole.
type configState struct {
	conf      *config.Config
	servers   []*serverState
	reloadErr error // why the last reload failed; nil if it succeeded
}

func (n *Node) currentState() *configState { return n.state.Load() }

// New builds a node from a validated configuration. It reads secrets and binds the gossip port.
// Keys are derived in the background after Start. If New fails, it releases everything that it has
// acquired.
func New(cfg Config) (*Node, error) {
	gctune.Limit()
	redirectStdLog(cfg.Log)
	conf, auditLog := cfg.Config, newAuditLog(cfg)
	cfg.Config, cfg.Log = nil, auditLog.Logger()
	if cfg.HostProblem == nil {
		cfg.HostProblem = func() (what, do string) { return "", "" }
	}
	n := &Node{cfg: cfg, audit: auditLog, files: conf.Files, registry: prometheus.NewRegistry(), tasks: taskgroup.New(cfg.Log)}
	n.state.Store(&configState{conf: conf})
	n.backlog = backlogOf(cfg)
	n.jobSettings = conf.Orthanc.Jobs
	n.hasOldScript = conf.HasScriptThatIgnoresRules()
	n.doctor = doctor.New(cfg.Log, n.doctorChecks)
	n.watcher = secretWatcher{log: cfg.Log, files: n.files, releaseFiles: n.releaseSecretFiles, onChange: n.doctor.ForgetReport, polls: taskgroup.New(cfg.Log), changeLock: make(chan struct{}, 1)}
	n.clients = newOAuthClients(conf)
	n.clients.log = cfg.Log
	n.watcher.systemRoots.reloadIfChanged()
	n.Watch("CA certificates of the system", n.rebuildTransports, systemRootsPath)
	n.closers = append(n.closers, auditLog.Close, withShortTimeout(n.watcher.polls.Close), n.tasks.Close) // the log closes last, because the others write to it
	if err := n.buildComponents(conf); err != nil {
		n.closeQuickly()
		return nil, err
	}
	n.logNewWarnings(nil)
	return n, nil
}

// buildComponents creates the backend, token manager, servers, proxy and admin routes, in
// dependency order.
func (n *Node) buildComponents(conf *config.Config) (err error) {
	n.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	n.clients.metrics = newResilienceMetrics(n.registry)
	metrics, err := proxy.NewMetrics(n.registry)
	if err != nil {
		return fmt.Errorf("cannot set up the metrics: %w", err)
	}
	if n.backend, err = n.newBackend(conf); err != nil {
		return err
	}
	n.tokens, err = tokens.New(tokens.Config{
		Backend: n.tokenCache(conf), BackendName: conf.Backend, Log: n.cfg.Log, Registerer: n.registry,
		OmitTokenGauges: true, // The status also knows of outages before a restart, and leaves out what only the doctor has met.
	})
	if err != nil {
		return err
	}
	n.closers = append(n.closers, n.tokens.Close)
	servers, err := n.buildServers(conf, nil)
	if err != nil {
		return err
	}
	if err := n.installServers(conf, servers); err != nil {
		return err
	}
	n.proxy, err = proxy.New(proxy.Config{
		Authorize:        n.cfg.Authorize,
		Realm:            n.cfg.Realm,
		TokenNames:       conf.Orthanc.TokenNames,
		Private:          n.cfg.Operators == nil, // in the plugin, admin users may see patient data anyway
		ReplayBytes:      conf.Proxy.ReplayBytes,
		ReplayTotalBytes: conf.Proxy.ReplayTotalBytes,
		WaitLimits:       n.cfg.WaitLimits,
		Uploads:          n.backlog,
		Version:          Version,
		Metrics:          metrics,
		Log:              n.cfg.Log,
	})
	if err != nil {
		return err
	}
	n.closers = append(n.closers, n.proxy.Close, withShortTimeout(n.doctor.Close))
	n.admin = n.newAdminHandler(conf, metrics.Replies)
	return errors.Join(n.setUpstreams(), n.registry.Register(statusCollector{n}))
}

// Start joins the fleet, if there is one, and starts watching the secret files. It does not wait
// for either.
func (n *Node) Start() error {
	n.startedAt.Store(int64(n.backend.Clock().Now()))
	if err := n.tokens.Start(); err != nil {
		return err
	}
	n.tasks.Go("secret files", n.watcher.run)
	n.tasks.Go("retry after outages", n.retryAfterOutages)
	n.tasks.Go("note", func(ctx context.Context) {
		n.backend.publishSummary(ctx, func() memberSummary { return n.memberSummary(ctx) })
	})
	n.cfg.Log.Info("orthanc-oauth started", audit.Key, "started", "version", Version, "backend", n.currentState().conf.Backend, "servers", len(n.currentState().servers))
	n.logSharing()
	return nil
}

// Log returns the log that the node writes to. Security events in it reach the security
// log as well.
func (n *Node) Log() *slog.Logger { return n.cfg.Log }

// Data returns the handler of the data path, /{server}/..., which forwards requests to the
// archives.
func (n *Node) Data() http.Handler { return n.proxy }

// RecordOversizedRequest reports a request to Data that the HTTP server has refused because of its
// size. It is meant for httpserver.Config.OnOversized.
func (n *Node) RecordOversizedRequest(r *http.Request, limit string) {
	n.proxy.RecordOversizedRequest(r, limit)
}

// Admin returns the handler of the admin routes, /dicomweb-oauth/....
func (n *Node) Admin() http.Handler { return n.admin }

// Servers returns the DICOMweb servers as they are configured.
func (n *Node) Servers() []config.Server { return slices.Clone(n.currentState().conf.Servers) }

// Close stops the node. It cancels running requests, hands tokens over to their next leaders, and
// leaves the fleet. Close is idempotent and waits only until ctx is done.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() {
		if n.startedAt.Load() != 0 {
			n.cfg.Log.Info("orthanc-oauth is stopping", audit.Key, "stopped")
		}
		n.tasks.Cancel()
		n.watcher.polls.Cancel()
		for _, closeComponent := range slices.Backward(n.closers) {
			n.closeErr = errors.Join(n.closeErr, closeComponent(ctx))
		}
	})
	return n.closeErr
}

// withShortTimeout limits the wait for a component that reads files. The limit is long enough for a
// key derivation to finish, but a hanging file system cannot block shutdown.
func withShortTimeout(closeComponent func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		return closeComponent(ctx)
	}
}

// closeQuickly closes the node within a second. It is for temporary and partly built nodes, on
// which nothing depends.
func (n *Node) closeQuickly() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = n.Close(ctx) // the caller has a more relevant result to report
}
