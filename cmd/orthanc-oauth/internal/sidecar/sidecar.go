package sidecar

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/netx/httpserver"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/audit"
	"orthanc-oauth/internal/util/oscmd"
	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/taskgroup"
)

// shutdownTimeout limits the shutdown after transfers have been drained.
const shutdownTimeout = 3 * time.Second

// Serve runs a sidecar that logs to output, until ctx ends. It calls onReady once the sidecar
// accepts requests.
func Serve(ctx context.Context, file *ConfigFile, output io.Writer, logFormat string, onReady func()) error {
	lines := audit.NewQueue(output)
	log, err := newLogger(lines, logFormat, &file.level)
	if err != nil {
		return err
	}
	lines.Start(func(error) {}, func(lost int) {
		log.Warn("log lines were lost while the log was not being read", "lost", lost,
			"hint", "transfers were not affected; check the program that reads standard error")
	})
	defer lines.Close(context.Background()) //nolint:errcheck // there is no log left to report it to
	return serve(ctx, file, log, onReady)
}

func serve(ctx context.Context, file *ConfigFile, log *slog.Logger, onReady func()) error {
	var s *sidecar
	var err error
	ready := make(chan struct{})
	go func() { // in the background, so that a signal stops even a blocked startup
		defer close(ready)
		s, err = prepareSidecar(file, log)
	}()
	select {
	case <-ctx.Done():
		return nil
	case <-ready:
	}
	if err != nil {
		return err
	}
	return s.run(ctx, onReady)
}

func prepareSidecar(file *ConfigFile, log *slog.Logger) (*sidecar, error) {
	dumpErr := disableCoreDumps() // before any secret is in memory
	conf, err := file.load()
	if err != nil {
		return nil, err
	}
	if dumpErr != nil {
		log.Warn("cannot disable core dumps", "error", dumpErr,
			"hint", "a core dump would contain tokens and secrets; turn dumps off for this service, in systemd with LimitCORE=0")
	}
	return newSidecar(conf, log, file)
}

func newLogger(w io.Writer, format string, level slog.Leveler) (*slog.Logger, error) {
	opts := &slog.HandlerOptions{Level: level}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, opts)), nil
	case "json":
		opts.ReplaceAttr = audit.NormalizeAttr // format events as the security log does
		return slog.New(slog.NewJSONHandler(sanitize.Writer{To: w}, opts)), nil
	}
	return nil, fmt.Errorf("--log-format %q is not valid; use text or json", format)
}

// sidecar is a node with its two listeners.
type sidecar struct {
	log              *slog.Logger
	node             *node.Node
	unsent           *proxylist.List
	cert             *Certificate         // nil for plain HTTP
	servers          []*httpserver.Server // the server for Listen comes first
	sockets          []net.Listener
	socketSettings   []string         // name of the setting with each socket's address
	inheritedSockets []net.Listener   // passed by systemd and not yet in use
	tasks            *taskgroup.Group // serves the sockets and runs background tasks
	file             *ConfigFile
	stopTimeout      time.Duration // time that the supervisor allows for a stop
}

func newSidecar(conf *config.Config, log *slog.Logger, file *ConfigFile) (_ *sidecar, err error) {
	users, operators, err := configfile.ReadCredentials(conf.Sidecar)
	if err != nil {
		return nil, err
	}
	cert, err := LoadCertificate(conf.Sidecar.ListenTLS, conf.Files)
	if err != nil {
		return nil, err
	}
	var n *node.Node
	unsent := proxylist.New(proxylist.Config{
		Log: log, Folder: file.stateFolder(conf.Sidecar.Listen),
		Servers: func() []resend.Server { return serversOf(n) },
		Outages: func() map[string]resend.Outage { return n.Outages() },
	})
	n, err = node.New(node.Config{
		Config: conf, Log: log, Unsent: unsent, Realm: "orthanc-oauth",
		Authorize: users.Authorize,
		Operators: operators,
		Reread:    file.reload,
		Preview:   file.preview,
		OnReload:  file.applyLogLevel,
		// At most 7/8 of the connections may wait for a busy archive, so that other transfers can
		// still connect.
		WaitLimits: proxy.WaitLimits{MaxWaiters: httpserver.DataLimits().Total * 7 / 8},
	})
	if err != nil {
		return nil, err
	}
	log = n.Log()
	s := &sidecar{log: log, node: n, unsent: unsent, cert: cert, tasks: taskgroup.New(log), file: file, inheritedSockets: systemdSockets(), stopTimeout: conf.Sidecar.StopTimeout}
	defer func() {
		if err != nil {
			s.close()
		}
	}()
	n.Watch("users file", func() error { return configfile.LoadSecretInto(conf.Sidecar.Users, users.Load) }, conf.Sidecar.Users.Path())
	n.Watch("admin token", func() error { return configfile.LoadSecretInto(conf.Sidecar.AdminToken, operators.Load) }, conf.Sidecar.AdminToken.Path())
	if cert != nil {
		n.Watch("certificate of the listeners", cert.load, conf.Sidecar.ListenTLS.CertFile, conf.Sidecar.ListenTLS.KeyFile)
	}
	data := httpserver.Config{Handler: n.Data(), Limits: httpserver.DataLimits(), OnOversized: n.RecordOversizedRequest}
	if err := s.listen(conf.Sidecar, "Listen", conf.Sidecar.Listen, data); err != nil {
		return nil, err
	}
	routes := httpserver.Config{Handler: n.Admin(), Limits: httpserver.AdminLimits(), Small: true}
	if err := s.listen(conf.Sidecar, "AdminListen", conf.Sidecar.AdminListen, routes); err != nil {
		return nil, err
	}
	if len(s.inheritedSockets) > 0 { // clients of an unserved socket would wait forever
		return nil, fmt.Errorf("systemd listens on %s for this service, but that is not the address in Listen or AdminListen; change ListenStream in orthanc-oauth.socket (\"systemctl cat orthanc-oauth.socket\" shows its files)", s.inheritedSockets[0].Addr())
	}
	return s, nil
}

// listen binds addr, which is the value of the setting named key. Nothing is served until run is
// called.
func (s *sidecar) listen(conf config.Sidecar, key, addr string, serverConfig httpserver.Config) error {
	host, port, _ := net.SplitHostPort(addr)
	socket, err := s.bind(addr)
	if netutil.IsAddrInUse(err) {
		return fmt.Errorf("%s: %s is in use by another program; to find it, run: %s", key, addr, oscmd.FindPortOwner(port))
	}
	if hint := netutil.ReservedPortHint(err); hint != "" {
		return fmt.Errorf("%s: cannot listen on %s: %s", key, addr, hint)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	known := append([]string{strings.ToLower(host)}, conf.Hosts...)
	serverConfig.Handler = admin.CheckHost(func(name string) bool {
		return slices.Contains(known, name) || s.cert.coversHost(name)
	}, serverConfig.Handler)
	serverConfig.TLS, serverConfig.Log = s.cert.tlsConfig(), s.log
	s.socketSettings = append(s.socketSettings, key)
	s.sockets = append(s.sockets, socket)
	s.servers = append(s.servers, httpserver.New(serverConfig))
	return nil
}

// run serves until ctx ends or a listener fails.
func (s *sidecar) run(ctx context.Context, onReady func()) error {
	defer s.close()
	s.unsent.Start() // It comes after the ports are open, so that a second start cannot take the list of a running sidecar.
	if err := s.node.Start(); err != nil {
		return err
	}
	failed := make(chan error, len(s.servers))
	for i, server := range s.servers {
		s.tasks.Go("serve", func(context.Context) { failed <- server.Serve(s.sockets[i]) })
		s.log.Info("listening", "address", s.sockets[i].Addr().String(), "setting", s.socketSettings[i])
	}
	s.tasks.Go("follow the configuration", s.watchConfig)
	s.tasks.Go("report to systemd", s.runWatchdog)
	onReady()
	select {
	case <-ctx.Done():
		s.log.Info("stopping")
		s.drain()
		return nil
	case err := <-failed:
		return fmt.Errorf("serve: %w", err)
	}
}

// drain stops accepting transfers and waits for the running ones, until the stop timeout is nearly
// over or a second signal arrives. The node keeps running meanwhile, because those transfers may
// need a token.
func (s *sidecar) drain() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	ctx, cancel = context.WithTimeoutCause(ctx, s.stopTimeout-shutdownTimeout, errors.New("the time in StopTimeoutSeconds has run out"))
	defer cancel()
	s.notifySystemd(fmt.Sprintf("%s\nEXTEND_TIMEOUT_USEC=%d", daemon.SdNotifyStopping, s.stopTimeout.Microseconds()))
	s.sockets[0].Close()
	if !s.servers[0].Drain(ctx) {
		s.log.Warn("cancelling running transfers to stop", "error", context.Cause(ctx),
			"hint", "to let long transfers finish, raise StopTimeoutSeconds; after the next start, run orthanc-oauth unsent")
	}
}

func (s *sidecar) close() {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	for _, socket := range append(s.sockets, s.inheritedSockets...) {
		socket.Close()
	}
	err := s.node.Close(ctx)
	for _, server := range s.servers {
		server.Close()
	}
	s.closeList()
	if err = errors.Join(err, s.tasks.Close(ctx)); err != nil {
		s.log.Warn("some background tasks did not finish before the sidecar stopped; no action is needed", "error", err)
	}
}
