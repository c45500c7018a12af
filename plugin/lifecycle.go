package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/netx/httpserver"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/taskgroup"
)

// How long stopping may take. Orthanc is to be gone 3 s after SIGTERM and has
// work of its own to do; leaving the cluster takes at most 2 s.
const (
	drainTimeout  = 800 * time.Millisecond  // for sends that are under way, before the rest begins
	removeTimeout = 500 * time.Millisecond  // deleting our DICOMweb servers, and a question under way
	jobsTimeout   = time.Second             // until the jobs that send have ended
	closeTimeout  = 2200 * time.Millisecond // from the end of the drain on: everything else
	minWait       = 100 * time.Millisecond  // in Finalize, however late it comes
)

// adminTimeout bounds a call of an admin route, which holds one of Orthanc's 50
// HTTP threads. The slowest acquires a token, in at most 10 s.
const adminTimeout = 30 * time.Second

// assembly is what the plugin runs: a node.Node, or a fake in tests.
type assembly interface {
	Start() error // joins; does not block for long
	Admin() http.Handler
	Data() http.Handler
	Servers() []config.Server
	Gauges() map[string]float64
	FindJobs(find func(proxy.Failure) (id string)) // before Data is served
	Refuses(server string, since time.Time) bool
	Close(ctx context.Context) error
}

// proxyHistory outlives a reset of Orthanc, which must not make the plugin bypass an HTTP proxy
// that has worked before.
var proxyHistory netutil.ProxyHistory

func newNode(cfg node.Config) (assembly, error) {
	cfg.ProxyHistory = &proxyHistory
	return node.New(cfg)
}

// plugin is one life of the plugin, from Initialize to Finalize.
//
// It is idle if there is no section for it, or one that is off, as every official plugin is: a
// package or an image can then ship the library to all, and only a configuration that is wrong
// keeps Orthanc from starting. An idle one has no node, no listener and no goroutine. Orthanc
// calls only its Answer and its Close.
type plugin struct {
	host      host
	log       *slog.Logger
	admin     http.Handler
	node      assembly // nil if it is idle
	listener  net.Listener
	server    *httpserver.Server
	registrar *registrar
	jobs      *jobs
	unsent    *unsent
	early     *earlyJobs
	resend    bool // without being asked for

	credentials credentials // of the data path

	life         *taskgroup.Group // parent of every request; ends after their connections are cut
	stopping     atomic.Bool
	restGone     atomic.Bool   // Orthanc's REST interface no longer answers
	unregister   chan struct{} // closed to end the registration
	unregistered chan struct{} // closed when it has ended; nil before OrthancStarted
	stop         sync.Once
	deadline     time.Time // for closing; set by stop
}

// load reads and checks the configuration and listens; nothing is visible to
// anybody yet, and neither Orthanc's REST interface nor its database is touched.
func load(h host, newNode func(node.Config) (assembly, error)) (*plugin, error) {
	text, err := h.Configuration() // with its variables replaced already
	if err != nil {
		return nil, fmt.Errorf("read Orthanc's configuration: %w", err)
	}
	// On Orthanc's command line all but its files and folders is an option.
	from := slices.DeleteFunc(slices.Clone(h.Arguments()), func(a string) bool { return strings.HasPrefix(a, "-") })
	conf, err := config.Parse(text, config.Options{From: from})
	if err != nil {
		return nil, fmt.Errorf("invalid configuration, Orthanc does not start: %s", node.OneLine(err))
	}
	level := new(slog.LevelVar)
	level.Set(conf.LogLevel)
	log := newLogger(h, level)
	p := &plugin{host: h, log: log, life: taskgroup.New(log), unregister: make(chan struct{}), resend: conf.Resend}
	if conf.Idle != "" {
		log.Warn("the plugin stays idle", "reason", conf.Idle)
		p.admin = node.Idle(conf.Idle)
		return p, nil
	}
	p.credentials, p.jobs, p.unsent = newCredentials(), &jobs{rest: h}, newUnsent(h, log)
	p.node, err = newNode(node.Config{
		Config: conf, Log: log, Unsent: p.unsent, WaitLimits: waitLimits(text),
		Authorize: p.credentials.authorize, // Orthanc has authenticated the callers of admin routes
		Trouble:   func() (what, do string) { return p.registrar.Trouble() },
		Reread:    func(files *safefile.Steady) (*config.Config, error) { return reread(from, files) },
		Changed: func(conf *config.Config) {
			level.Set(conf.LogLevel)
			p.registrar.Change(p.wanted(conf.Orthanc.TakenOver))
		},
	})
	if err != nil {
		return nil, err
	}
	if err := p.open(conf.Orthanc); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// reread reads the configuration as its files are now: Orthanc remembers what they were
// when it started. What it does to them is done here.
func reread(from []string, files *safefile.Steady) (*config.Config, error) {
	if len(from) == 0 {
		return nil, errors.New("orthanc was started without a configuration file")
	}
	now, err := config.ReadAgain(from...)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	return config.ParseFiles(now, config.Options{Expand: true, From: from, Files: files})
}

// open opens the data path, which is served from OrthancStarted on, and connects the parts.
func (p *plugin) open(orthanc config.Orthanc) (err error) {
	if err := bypassProxy(p.host); err != nil {
		return err
	}
	if p.listener, err = httpserver.Listen(p.life.Context(), "tcp4", loopback+":0"); err != nil {
		return fmt.Errorf("listen for DICOMweb requests of this Orthanc: %w", err)
	}
	p.node.FindJobs(p.jobs.Of)
	p.admin = p.node.Admin()
	p.server = httpserver.New(httpserver.Config{
		Handler: p.node.Data(), Limits: httpserver.DataLimits(), Context: p.life.Context(), Log: p.log,
	})
	p.registrar = newRegistrar(p.host, p.log, orthanc, p.wanted(orthanc.TakenOver))
	p.early = newEarlyJobs(p.host, p.log, p.registrar, p.unsent)
	p.unsent.uri, p.unsent.final = p.registrar.uri, p.node.Refuses
	p.unsent.ours = func() (names []string) {
		for _, s := range p.node.Servers() {
			names = append(names, s.Name)
		}
		return names
	}
	return nil
}

// wanted are the DICOMweb servers to register, by name; see config.Orthanc.TakenOver.
func (p *plugin) wanted(takenOver map[string]string) map[string]dicomWebServer {
	want := make(map[string]dicomWebServer)
	for _, s := range p.node.Servers() {
		want[s.Name] = dicomWebServer{
			URL:      "http://" + p.listener.Addr().String() + "/" + url.PathEscape(s.Name) + "/",
			Username: p.credentials.user,
			Password: p.credentials.password,
			Timeout:  int(s.Timeout / time.Second),

			HasDelete:                        oneOrZero(s.DICOMweb.HasDelete),
			ChunkedTransfers:                 oneOrZero(s.DICOMweb.ChunkedTransfers),
			HasWadoRsUniversalTransferSyntax: oneOrZero(s.DICOMweb.HasWadoRsUniversalTransferSyntax),
		}
	}
	for old, name := range takenOver {
		want[old] = want[name]
	}
	return want
}

// oneOrZero writes a switch as Orthanc gives it back.
func oneOrZero(on *bool) string {
	switch {
	case on == nil:
		return ""
	case *on:
		return "1"
	}
	return "0"
}

// Started is OrthancStarted: Orthanc's REST interface works from here on. If the DICOMweb
// plugin was loaded before this one, our servers exist when Started returns, so the start
// handlers of later plugins can send.
func (p *plugin) Started() {
	joined := make(chan struct{})
	p.life.Go("start", func(context.Context) {
		defer close(joined)
		if err := p.node.Start(); err != nil {
			p.log.Error("cannot join the other instances, acquiring tokens alone", "error", err)
		}
	})
	p.life.Go("data path", func(context.Context) {
		<-joined // A script's first send waits in the listener's backlog until the backend is ready.
		if err := p.server.Serve(p.listener); err != nil && !p.stopping.Load() {
			p.log.Error("local DICOMweb proxy stopped, requests will fail until Orthanc restarts", "error", err)
		}
	})
	p.unregistered = make(chan struct{})
	p.life.Go("registration", p.register)
	p.life.Go("unsent transfers", func(ctx context.Context) { p.unsent.Run(ctx, p.resend) })
	p.registrar.Sync()
}

// AllStarted follows the OrthancStarted of every plugin and precedes Lua's Initialize. Our
// servers exist when it returns, in any load order. Should an Orthanc never call it, the
// registrar's timer registers them.
func (p *plugin) AllStarted() {
	p.registrar.loaded.Store(true)
	p.registrar.Sync()
	p.early.StartFinished()
}

// JobChanged takes Orthanc's report that a job was submitted or has ended. It returns at
// once, because Orthanc holds a global lock.
func (p *plugin) JobChanged(id, state string) {
	if state != failure || !p.early.TakeFailure(id) {
		p.unsent.Job(id, state)
	}
}

// register keeps our DICOMweb servers registered until the stop and then takes
// them away: one after the other in one goroutine, or a last PUT might follow the
// DELETE.
func (p *plugin) register(context.Context) {
	defer close(p.unregistered)
	p.registrar.Run(p.unregister)
	if p.restGone.Load() {
		return
	}
	if err := p.registrar.Remove(); err != nil {
		p.log.Warn("the DICOMweb servers made by this plugin could not be deleted", "error", err)
	}
}

// Stopped is OrthancStopped, the last moment at which Orthanc's REST interface
// works. It follows the stop handlers of Lua and of every other plugin. Sends get a
// moment to finish, and then in-flight requests are cut: Orthanc would wait for them,
// for as long as a hung remote likes.
func (p *plugin) Stopped() {
	p.stop.Do(p.shutDown)
}

// Close is Finalize. It waits, at most until closeTimeout after the stop began,
// for what Stopped has set in motion.
func (p *plugin) Close() {
	if p.node == nil {
		return
	}
	p.restGone.Store(true)
	p.stop.Do(p.shutDown)
	// Orthanc's own work between the two may have used up the time, and ours be
	// done long since: so a moment at least.
	ctx, cancel := context.WithTimeout(context.Background(), max(time.Until(p.deadline), minWait))
	defer cancel()
	if err := p.life.Close(ctx); err != nil {
		p.log.Warn("shutdown timed out, some tasks still running", "error", err)
	}
}

// shutDown begins the end and returns when the data path is closed.
func (p *plugin) shutDown() {
	drainDeadline := time.Now().Add(drainTimeout)
	p.unsent.BeginStop(p.life) // This precedes the drain, during which jobs end without events.
	p.drain(drainDeadline)
	removal, cancel := context.WithTimeout(context.Background(), removeTimeout)
	defer cancel()
	p.deadline = time.Now().Add(closeTimeout)
	p.stopping.Store(true)
	close(p.unregister)
	if p.unregistered != nil {
		select { // bounded, because a call into Orthanc takes no context
		case <-p.unregistered:
		case <-removal.Done():
		}
	}
	p.jobs.End(removal)
	// Connections first and contexts second: a handler that returns because its
	// context ended would finish the answer properly, and half a study would look
	// like a whole one.
	if p.server != nil {
		p.server.Close()   // connections are cut, whatever state they are in
		p.listener.Close() // closed already if it was served
	}
	p.life.Go("close", func(life context.Context) {
		<-life.Done() // counted in before that, as nothing is afterwards
		ctx, cancel := context.WithDeadline(context.Background(), p.deadline)
		defer cancel()
		if err := p.node.Close(ctx); err != nil {
			p.log.Warn("shutdown timed out, token hand-over may be incomplete", "error", err)
		}
	})
	jobs, ended := context.WithTimeout(context.Background(), jobsTimeout) // bounded, as above
	defer ended()
	p.life.Go("jobs", func(context.Context) {
		defer ended()
		if !p.restGone.Load() {
			p.unsent.End(jobs)
		}
	})
	p.life.End()
	<-jobs.Done()
}

// Answer serves one request for an admin route of Orthanc's own port.
func (p *plugin) Answer(c restCall) (answer restAnswer) {
	answer = plainAnswer(http.StatusInternalServerError)
	defer taskgroup.Recover(p.log, "route")
	if p.stopping.Load() {
		return plainAnswer(http.StatusServiceUnavailable)
	}
	ctx, cancel := context.WithTimeout(p.life.Context(), adminTimeout)
	defer cancel()
	return c.serve(ctx, p.admin)
}

// RefreshGauges copies the gauges into Orthanc's own metrics, which have neither
// labels nor counters; the full exposition is on our own route.
func (p *plugin) RefreshGauges() {
	if p.stopping.Load() {
		return
	}
	for name, value := range p.node.Gauges() {
		p.host.SetGauge(name, value)
	}
}
