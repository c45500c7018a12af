package node

import (
	"cmp"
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

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/audit"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/gctune"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// Version is the version of this build, set by the linker.
var Version = "dev"

// Config is what the host of a node decides.
type Config struct {
	Config *config.Config
	Log    *slog.Logger

	// Authorize guards the data path, see proxy.Config, and Operators the admin routes:
	// nil where the host has authenticated the caller already.
	Authorize func(*http.Request) error
	Operators *admin.Operators

	// Realm makes the data path challenge callers without credentials; see
	// proxy.Config.
	Realm string

	// WaitLimits bounds the transfers that wait for a busy archive or for a token.
	WaitLimits proxy.WaitLimits

	// ProxyHistory, if not nil, is shared with earlier nodes of this process. A proxy that has worked
	// for one of them is then never bypassed.
	ProxyHistory *netutil.ProxyHistory

	// Standalone keeps the node from joining its fleet: it is there to look, see Examine.
	Standalone bool

	// Reread returns the configuration as its files have it now, for Reload, with
	// config.Options.Files as given; nil where there is nothing to read again. Changed, if
	// not nil, is told of one that Reload has taken into use, before Reload returns.
	Reread  func(files *safefile.Steady) (*config.Config, error)
	Changed func(*config.Config)

	// Trouble, if not nil, says what keeps the host from sending by the node, "" for
	// nothing, and what to do about it.
	Trouble func() (what, do string)

	// Unsent, if not nil, is what the host has not got through.
	Unsent UnsentJobs
}

// UnsentJobs is what a host was told to send and has not arrived.
type UnsentJobs interface {
	Waiting() (jobs []string)
	Resend(server, job string) (sent int, err error) // "": to all, and by all
}

// Node is one running member of a fleet, or one that stands alone.
type Node struct {
	cfg       Config // but its Config, which state has; Log is that of audit
	audit     *audit.Log
	state     atomic.Pointer[configState]
	startedAt atomic.Int64 // a time.Duration on the backend's clock; 0 before
	registry  *prometheus.Registry
	backend   tokenBackend
	tokens    *tokens.Manager
	proxy     *proxy.Proxy
	admin     http.Handler
	watcher   secretWatcher
	clients   oauthClients
	files     *safefile.Steady // all that are read while it runs
	doctor    *doctor.Doctor

	tasks     *taskgroup.Group              // everything that runs beside a caller
	closers   []func(context.Context) error // close what has been made; the last one first
	closeOnce sync.Once
	closeErr  error
}

// configState is what a node works with. It is replaced whole, and never changed.
type configState struct {
	conf      *config.Config
	servers   []*serverState
	reloadErr error // why a newer configuration is not in use; nil where there is none
}

func (n *Node) currentState() *configState { return n.state.Load() }

// New builds a node from a validated configuration. It reads secrets and binds the gossip
// port; keys are derived behind Start. A New that fails leaves nothing behind.
func New(cfg Config) (*Node, error) {
	gctune.Limit()
	redirectStdLog(cfg.Log)
	conf, auditLog := cfg.Config, newAuditLog(cfg)
	cfg.Config, cfg.Log = nil, auditLog.Logger()
	if cfg.Trouble == nil {
		cfg.Trouble = func() (what, do string) { return "", "" }
	}
	n := &Node{cfg: cfg, audit: auditLog, files: conf.Files, registry: prometheus.NewRegistry(), tasks: taskgroup.New(cfg.Log)}
	n.state.Store(&configState{conf: conf})
	n.doctor = doctor.New(cfg.Log, n.doctorChecks)
	n.watcher = secretWatcher{log: cfg.Log, files: n.files, polls: taskgroup.New(cfg.Log), changeLock: make(chan struct{}, 1)}
	n.clients = newOAuthClients(conf)
	n.clients.proxyHistory = cmp.Or(cfg.ProxyHistory, n.clients.proxyHistory)
	n.watcher.systemRoots.reloadIfChanged()
	n.Watch("CA certificates of the system", n.rebuildTransports, systemRootsPath)
	n.closers = append(n.closers, auditLog.Close, withShortTimeout(n.watcher.polls.Close), n.tasks.Close) // the others have something to log
	if err := n.buildComponents(conf); err != nil {
		n.closeQuickly()
		return nil, err
	}
	n.logNewWarnings(nil)
	return n, nil
}

// buildComponents makes the parts, each on those before it.
func (n *Node) buildComponents(conf *config.Config) (err error) {
	n.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if n.clients.metrics, err = provider.NewMetrics(n.registry); err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	metrics, err := proxy.NewMetrics(n.registry)
	if err != nil {
		return fmt.Errorf("metrics: %w", err)
	}
	if n.backend, err = n.newBackend(conf); err != nil {
		return err
	}
	if n.tokens, err = tokens.New(tokens.Config{Backend: n.backend, BackendName: conf.Backend, Log: n.cfg.Log, Registerer: n.registry}); err != nil {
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
		Private:          n.cfg.Operators == nil, // Orthanc's users see images, too
		ReplayBytes:      conf.Proxy.ReplayBytes,
		ReplayTotalBytes: conf.Proxy.ReplayTotalBytes,
		WaitLimits:       n.cfg.WaitLimits,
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

// Start joins the fleet, if there is one, and begins to watch the secret files. It
// does not wait for either.
func (n *Node) Start() error {
	n.startedAt.Store(int64(n.backend.Clock().Now()))
	if err := n.tokens.Start(); err != nil {
		return err
	}
	n.tasks.Go("secret files", n.watcher.run)
	n.tasks.Go("note", func(ctx context.Context) {
		n.backend.publishSummary(ctx, func() admin.Sends { return n.transferStatus(n.serverStatus(ctx)).State })
	})
	n.cfg.Log.Info("orthanc-oauth started", audit.Key, "started", "version", Version, "backend", n.currentState().conf.Backend, "servers", len(n.currentState().servers))
	n.logSharing()
	return nil
}

// Log returns the log that the node writes to. Security events in it reach the security
// log as well.
func (n *Node) Log() *slog.Logger { return n.cfg.Log }

// Data returns the data path: /{server}/...
func (n *Node) Data() http.Handler { return n.proxy }

// Admin returns the admin routes: /dicomweb-oauth/...
func (n *Node) Admin() http.Handler { return n.admin }

// FindJobs has find say to which of Orthanc's jobs a failed transfer belongs, "" where
// that is not known. It is called before Data is served.
func (n *Node) FindJobs(find func(proxy.Failure) (id string)) { n.proxy.FindJobs(find) }

// Servers returns the DICOMweb servers as they are configured.
func (n *Node) Servers() []config.Server { return slices.Clone(n.currentState().conf.Servers) }

// Close ends the node: requests in flight are cancelled, entries handed to the
// nodes that lead next, the fleet told. It is idempotent and takes no longer
// than ctx allows.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() {
		if n.startedAt.Load() != 0 {
			n.cfg.Log.Info("orthanc-oauth stops", audit.Key, "stopped")
		}
		n.tasks.End()
		n.watcher.polls.End()
		for _, closeComponent := range slices.Backward(n.closers) {
			n.closeErr = errors.Join(n.closeErr, closeComponent(ctx))
		}
	})
	return n.closeErr
}

// withShortTimeout bounds the end of a part that reads files: it waits for one that computes a key, and
// not for one that hangs.
func withShortTimeout(closeComponent func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		return closeComponent(ctx)
	}
}

// closeQuickly closes a node that nobody depends on, within a second.
func (n *Node) closeQuickly() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = n.Close(ctx) // the error that led here is the one to tell
}
