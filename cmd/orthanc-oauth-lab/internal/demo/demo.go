package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// Options configures the demo and its output.
type Options struct {
	// Orthanc runs the demo with real Orthancs. Plugin is then the path of
	// libOrthancDicomWebOAuth.so.
	Orthanc bool
	Plugin  string
	// Binary is the orthanc-oauth binary that runs as the sidecars if Orthanc is false. The default
	// is this program.
	Binary string
	// Backend is gossip (the default), redis or memory.
	Backend string
	// JSON writes one JSON event per line instead of text.
	JSON bool
	// Keep keeps the folder with logs and configurations after the demo.
	Keep bool
	Out  io.Writer
	Log  *slog.Logger // for the process launcher; may be nil
}

// demoTimeout limits the whole demo, so that a hang becomes a failure with a reason.
const demoTimeout = 90 * time.Second

// Run runs the demo. It returns nil only if every check has passed. Whatever happens, it leaves no
// process or open port behind, and no file unless opts.Keep is set.
func Run(ctx context.Context, opts Options) (err error) {
	if opts.Backend == "" {
		opts.Backend = gossipBackend
	}
	tools := proctest.FindTools()
	if err := opts.validate(tools); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, demoTimeout, fmt.Errorf("the demo took longer than %v", demoTimeout))
	defer cancel()
	f, err := proctest.New(ctx, proctest.Options{Log: opts.Log, Keep: opts.Keep})
	if err != nil {
		return err
	}
	defer f.Close()
	dr := &demoRun{opts: opts, fleet: f, progressPrinter: newProgressPrinter(opts.Out, opts.JSON), close: func() {}}
	defer func() { dr.close() }() // a closure, because prepare replaces s.close
	if err := dr.prepare(ctx, tools); err != nil {
		return explainFailure(ctx, err)
	}
	if err := dr.runSteps(ctx); err != nil {
		dr.printLogTails(ctx, err)
		return explainFailure(ctx, err)
	}
	return dr.tearDown()
}

// validate refuses options that cannot work, before anything is started.
func (o Options) validate(tools proctest.Tools) error {
	switch o.Backend {
	case gossipBackend, memoryBackend:
	case redisBackend:
		if tools.Redis == "" {
			return errors.New("the redis backend needs the program redis-server, which is not in PATH; install Redis (on Debian: apt-get install redis-server), or use the gossip backend")
		}
	default:
		return fmt.Errorf("unknown backend %q; use gossip, redis or memory", o.Backend)
	}
	if !o.Orthanc {
		return nil
	}
	if missing := tools.MissingPackages(o.Backend == redisBackend); len(missing) > 0 {
		return fmt.Errorf("real Orthancs need these Debian packages: %s; run `make demo-orthancs` or `make playground-orthancs`, which install them", strings.Join(missing, " "))
	}
	if _, err := os.Stat(o.Plugin); err != nil {
		return fmt.Errorf("cannot find the plugin: %w; run `make build` to build it", err)
	}
	return nil
}

// explainFailure returns the error to report. If the context has ended, its cause comes first,
// because err is then only a consequence.
func explainFailure(ctx context.Context, err error) error {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, context.Canceled):
		return errors.New("interrupted; all processes of the demo have been stopped")
	case cause != nil:
		return fmt.Errorf("%w; the last error was: %w", cause, err)
	}
	return err
}

// demoRun is the state of one run of the demo.
type demoRun struct {
	*progressPrinter
	opts       Options
	fleet      *proctest.Fleet
	deployment deployment
	settings   sharedSettings
	idp        *idptest.IdP
	gate       *idptest.Gate
	close      func() // closes the servers that prepare started in this process

	members          []*fleetMember // in the order of their names
	expectedRequests int            // how many token requests the provider must have counted by now
}

// runSteps runs the steps of the demo. Each step checks the behaviour that it shows.
func (dr *demoRun) runSteps(ctx context.Context) error {
	for _, step := range []struct {
		title string
		run   func(context.Context) error
	}{
		{dr.startFleetTitle(), dr.startFleet},
		{"Each instance sends, queries and retrieves a study", dr.exchangeStudies},
		{dr.killAndReplaceTitle(), dr.killAndReplace},
		{"The token is renewed in the background while uploads continue", dr.sendDuringRenewal},
		{"The token is revoked, and the next uploads still succeed", dr.revokeTokens},
		{"Summary", dr.summarize},
	} {
		dr.beginStep(step.title)
		if err := step.run(ctx); err != nil {
			return fmt.Errorf("%s: %w", strings.ToLower(step.title), err)
		}
	}
	return nil
}

// tearDown stops everything and checks that no process or file is left.
func (dr *demoRun) tearDown() error {
	dr.close()
	processes := dr.fleet.Processes()
	dr.fleet.Close()
	for _, p := range processes {
		if p.Running() {
			return fmt.Errorf("process %s (%d) is still running", p.Name, p.Pid)
		}
	}
	if _, err := os.Stat(dr.fleet.Dir()); !dr.opts.Keep && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("the temporary folder %s could not be deleted", dr.fleet.Dir())
	}
	if dr.opts.Keep {
		dr.printf("", "stopped %d processes; the logs and configurations are in %s", len(processes), dr.fleet.Dir())
	} else {
		dr.printf("", "stopped %d processes and deleted the temporary files", len(processes))
	}
	return nil
}

// printLogTails prints the end of every process's log after a failure. It does nothing if the user
// pressed Ctrl-C, or if the error already includes the log.
func (dr *demoRun) printLogTails(ctx context.Context, err error) {
	_, ended := errors.AsType[*proctest.ExitedError](err)
	if ended || errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	for _, p := range dr.fleet.Processes() {
		dr.printf(p.Name, "last lines of its log:\n%s", indent(lastLines(p.Log(4<<10), 12)))
	}
}

func lastLines(text string, n int) []string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return lines[max(0, len(lines)-n):]
}

func indent(lines []string) string { return "    " + strings.Join(lines, "\n    ") }
