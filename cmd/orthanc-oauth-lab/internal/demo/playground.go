package demo

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// PlaygroundOptions configures RunPlayground.
type PlaygroundOptions struct {
	Config  string // the path of the orthanc.json from which the instances start
	Backend string // gossip, redis or memory

	Sidecars bool   // run sidecars instead of Orthancs
	Plugin   string // the absolute path of libOrthancDicomWebOAuth.so, for Orthancs
	Binary   string // the absolute path of orthanc-oauth, for sidecars

	Command string // how the printed commands call orthanc-oauth
	Link    string // where to create a link to the temporary folder, which the printed commands use

	Out        io.Writer
	IsTerminal bool // Out is a terminal
}

// playgroundDeployment is the part of the playground that differs between Orthancs and sidecars.
type playgroundDeployment interface {
	instanceKind() string
	startArchive(ctx context.Context) (idptest.GateConfig, error)
	// adaptConfig turns the playground's orthanc.json into the instances' configuration. It follows startArchive.
	adaptConfig(config string) (string, error)
	// startFromFile starts the instance with index i. Env has the variables that both kinds of instance need.
	startFromFile(ctx context.Context, i int, file string, env []string) (instance, error)
	// clientSettings may be called once an instance has started.
	clientSettings() clientSettings
}

// playground is a fleet of Orthancs or sidecars that runs until the user stops it.
type playground struct {
	*progressPrinter
	opts       PlaygroundOptions
	ports      playgroundPorts
	tools      proctest.Tools
	fleet      *proctest.Fleet
	deployment playgroundDeployment

	tokenRequests atomic.Int64

	configFiles map[string]string // by backend

	// changeMu is held while an instance is killed or started. It guards members.
	changeMu sync.Mutex
	members  [initialInstances]*fleetMember
}

// RunPlayground starts three instances, an identity provider and an archive, and prints commands to try. It
// runs until ctx is done, and leaves no process or file behind.
func RunPlayground(ctx context.Context, opts PlaygroundOptions) error {
	return runPlayground(ctx, opts, defaultPlaygroundPorts())
}

func runPlayground(ctx context.Context, opts PlaygroundOptions, ports playgroundPorts) error {
	p := &playground{progressPrinter: newProgressPrinter(opts.Out, false), opts: opts, ports: ports, tools: proctest.FindTools()}
	if err := (Options{Orthanc: !opts.Sidecars, Plugin: opts.Plugin, Backend: opts.Backend}).validate(p.tools); err != nil {
		return err
	}
	config, err := os.ReadFile(opts.Config)
	if err != nil {
		return fmt.Errorf("read the playground's configuration: %w; run `make playground` in the root of the repository", err)
	}
	if err := ports.checkFree(ctx, opts.Sidecars); err != nil {
		return err
	}
	if p.fleet, err = proctest.New(ctx, proctest.Options{}); err != nil {
		return err
	}
	err = p.serve(ctx, string(config))
	p.fleet.Close()
	if ctx.Err() == nil {
		return err
	}
	p.printText("\nStopped all processes and deleted the temporary files.\n")
	if opts.Sidecars {
		p.printText("This playground ran sidecars in place of real Orthancs.\n")
	}
	return nil
}

// serve starts everything, and waits until ctx is done. It returns earlier only if the start fails.
func (p *playground) serve(ctx context.Context, config string) (err error) {
	if p.deployment, err = p.newDeployment(); err != nil {
		return err
	}
	p.printf("", "starting three %ss with CacheBackend %s", p.deployment.instanceKind(), p.opts.Backend)
	gateConfig, err := p.deployment.startArchive(ctx)
	if err != nil {
		return err
	}
	client := idptest.Client{ID: "radiology", Secrets: []string{newSecret()}}
	if err := p.writeFiles(ctx, config, client); err != nil {
		return err
	}
	provider := idptest.New(idptest.Options{Clients: []idptest.Client{client}})
	gateConfig.State = provider.State
	gate := idptest.NewGate(gateConfig)
	defer gate.Close()
	for port, handler := range map[int]http.Handler{
		p.ports.provider: p.reportTokenRequests(provider),
		p.ports.archive:  p.reportUploads(gate),
		p.ports.control:  p.controlRoutes(ctx),
	} {
		server, err := idptest.Listen(handler, idptest.ServerOptions{Addr: loopback(port)})
		if err != nil {
			return err
		}
		defer server.Close()
	}
	leader, err := p.startFleet(ctx)
	if err != nil {
		return err
	}
	if err := linkFolder(p.fleet.Dir(), p.opts.Link); err != nil {
		return err
	}
	defer func() { _ = os.Remove(p.opts.Link) }() // The next playground replaces a link that remains.
	if err := p.showGuide(leader); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

func (p *playground) newDeployment() (playgroundDeployment, error) {
	if p.opts.Sidecars {
		return &playgroundSidecars{sidecarDeployment: newSidecarDeployment(p.fleet, p.opts.Binary), ports: p.ports, adminToken: newSecret()}, nil
	}
	orthancs, err := newOrthancDeployment(p.fleet, p.tools, p.opts.Plugin)
	if err != nil {
		return nil, err
	}
	return &playgroundOrthancs{orthancDeployment: orthancs, ports: p.ports}, nil
}

// showGuide writes the files that the user's commands read, and prints the commands.
func (p *playground) showGuide(leader int) error {
	g := guide{opts: p.opts, ports: p.ports, client: p.deployment.clientSettings(), victim: leader}
	files := g.client.curlFiles(p.fleet.Dir())
	files[stepsFile] = formatSteps(g.steps())
	if err := writeAll(p.fleet, files); err != nil {
		return err
	}
	p.printText(g.welcome())
	if _, err := exec.LookPath("curl"); err != nil {
		p.printText("The steps need the program curl, which is missing. Install it first.\n")
	}
	return nil
}

// startFleet starts all instances. It returns the index of the leader, or 0 if the backend has none.
func (p *playground) startFleet(ctx context.Context) (leader int, err error) {
	p.changeMu.Lock()
	defer p.changeMu.Unlock()
	g, startCtx := errgroup.WithContext(ctx)
	for i := range p.members {
		g.Go(func() error { return p.startInstance(startCtx, i, p.opts.Backend) })
	}
	if err := g.Wait(); err != nil {
		return 0, err
	}
	if p.opts.Backend != gossipBackend {
		return 0, nil
	}
	err = proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) error {
		name, err := agreedLeader(ctx, p.members[:])
		leader, _ = instanceIndex(name)
		return err
	})
	return leader, err
}

// startInstance starts an instance and waits until it can send. The caller must hold changeMu.
func (p *playground) startInstance(ctx context.Context, i int, backend string) error {
	name := instanceName(i)
	started, err := p.deployment.startFromFile(ctx, i, p.configFiles[backend], p.variablesOf(i))
	if err != nil {
		return err
	}
	p.members[i] = &fleetMember{instance: started, name: name}
	err = proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) error {
		if _, err := started.admin().Do(ctx, http.MethodGet, "/dicomweb-oauth/live?ready", "", nil); err != nil {
			return err
		}
		return started.ready(ctx)
	})
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	p.printf(name, "started with CacheBackend %s (process %d)", backend, started.pid())
	return nil
}

// reportTokenRequests prints a line for each request to the identity provider. Doctor also sends requests
// without credentials, which do not count.
func (p *playground) reportTokenRequests(provider http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			p.printf("idp", "TOKEN REQUEST number %d", p.tokenRequests.Add(1))
		} else {
			p.printf("idp", "connection test, which is no token request")
		}
		provider.ServeHTTP(w, r)
	})
}

// reportUploads prints a line for each upload to the archive.
func (p *playground) reportUploads(gate http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := &statusRecorder{ResponseWriter: w, status: http.StatusOK}
		gate.ServeHTTP(response, r)
		if r.Method != http.MethodPost {
			return
		}
		outcome := "stored the study"
		if response.status != http.StatusOK {
			outcome = fmt.Sprintf("responded to an upload with HTTP %d", response.status)
		}
		p.printf("remote", "%s; token requests so far: %d", outcome, p.tokenRequests.Load())
	})
}

// statusRecorder remembers the last status code of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (r *statusRecorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController reach the connection.
func (r *statusRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
