package demo

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// PlaygroundOptions configures RunPlayground.
type PlaygroundOptions struct {
	Config  string // the path of the orthanc.json from which the Orthancs start
	Plugin  string // the absolute path of libOrthancDicomWebOAuth.so
	Command string // how the printed commands call orthanc-oauth
	Backend string // gossip, redis or memory
	Out     io.Writer
}

// playground is a fleet of Orthancs that runs until the user stops it.
type playground struct {
	*progressPrinter
	opts  PlaygroundOptions
	ports playgroundPorts
	tools proctest.Tools
	fleet *proctest.Fleet

	tokenRequests atomic.Int64

	configFiles map[string]string // by backend
	study       proctest.Study

	// sendRequestFile has the body of a request that sends the study. Its ID is the same in every Orthanc.
	sendRequestFile string

	// changeMu is held while an instance is killed or started. It guards members.
	changeMu sync.Mutex
	members  [initialInstances]*fleetMember
}

// RunPlayground starts three Orthancs, an identity provider and an archive, and prints commands to try. It
// runs until ctx is done, and leaves no process or file behind.
func RunPlayground(ctx context.Context, opts PlaygroundOptions) error {
	return runPlayground(ctx, opts, defaultPlaygroundPorts())
}

func runPlayground(ctx context.Context, opts PlaygroundOptions, ports playgroundPorts) error {
	p := &playground{progressPrinter: newProgressPrinter(opts.Out, false), opts: opts, ports: ports, tools: proctest.FindTools()}
	if err := (Options{Orthanc: true, Plugin: opts.Plugin, Backend: opts.Backend}).validate(p.tools); err != nil {
		return err
	}
	config, err := os.ReadFile(opts.Config)
	if err != nil {
		return fmt.Errorf("read the Orthancs' configuration: %w; run `make playground` in the root of the repository", err)
	}
	if err := ports.checkFree(ctx); err != nil {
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
	return nil
}

// serve starts everything, and waits until ctx is done. It returns earlier only if the start fails.
func (p *playground) serve(ctx context.Context, config string) error {
	p.printf("", "starting three Orthancs with CacheBackend %s", p.opts.Backend)
	client := idptest.Client{ID: "radiology", Secrets: []string{newSecret()}}
	if err := p.writeFiles(ctx, config, client); err != nil {
		return err
	}
	deployment, err := newOrthancDeployment(p.fleet, p.tools, p.opts.Plugin)
	if err != nil {
		return err
	}
	p.study = deployment.studies()[0]
	gateConfig, err := deployment.startArchive(ctx)
	if err != nil {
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
	p.printText(p.guide(leader))
	<-ctx.Done()
	return nil
}

// startFleet starts all instances, and stores the study in each. It returns the index of the leader, or 0 if
// the backend has none.
func (p *playground) startFleet(ctx context.Context) (leader int, err error) {
	p.changeMu.Lock()
	defer p.changeMu.Unlock()
	g, startCtx := errgroup.WithContext(ctx)
	var studyIDs [initialInstances]string
	for i := range p.members {
		g.Go(func() error {
			orthanc, err := p.startInstance(startCtx, i, p.opts.Backend)
			if err == nil {
				studyIDs[i], err = orthanc.ImportStudy(startCtx, p.study)
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return 0, err
	}
	// A synchronous request can fail on a busy machine, although its job succeeds.
	request := fmt.Appendf(nil, `{"Resources": [%q], "Synchronous": false}`, studyIDs[0])
	if p.sendRequestFile, err = p.fleet.WriteFile("send.json", request); err != nil {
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

// startInstance starts an Orthanc and waits until it can send. The caller must hold changeMu.
func (p *playground) startInstance(ctx context.Context, i int, backend string) (*proctest.Orthanc, error) {
	name := instanceName(i)
	orthanc, err := p.fleet.StartOrthancFromFile(ctx, proctest.OrthancConfig{
		Tools: p.tools, Name: name, Port: p.ports.http[i], Env: p.variablesOf(i),
	}, p.configFiles[backend])
	if err != nil {
		return nil, err
	}
	p.members[i] = &fleetMember{instance: &orthancInstance{orthanc}, name: name}
	err = proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) error {
		if _, err := orthanc.Do(ctx, http.MethodGet, "/dicomweb-oauth/live?ready", "", nil); err != nil {
			return err
		}
		return p.members[i].ready(ctx)
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	p.printf(name, "started with CacheBackend %s (process %d)", backend, orthanc.Pid)
	return orthanc, nil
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
