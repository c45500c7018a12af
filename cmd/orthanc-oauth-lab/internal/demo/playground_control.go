package demo

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"orthanc-oauth/internal/testkit/proctest"
)

// controlRoutes lets the user kill and start instances. An instance that the user started from a shell would
// outlive the playground. A start lasts until ctx is done, even if the user stops waiting for it.
func (p *playground) controlRoutes(ctx context.Context) http.Handler {
	mux := http.NewServeMux()
	handle := func(action string, change func(i int, r *http.Request) (string, error)) {
		mux.HandleFunc("POST /"+action+"/{name}", func(w http.ResponseWriter, r *http.Request) {
			i, found := instanceIndex(r.PathValue("name"))
			if !found {
				http.Error(w, "there is no such instance; use orthanc-1, orthanc-2 or orthanc-3", http.StatusNotFound)
				return
			}
			p.changeMu.Lock()
			defer p.changeMu.Unlock()
			result, err := change(i, r)
			if err != nil {
				http.Error(w, err.Error(), http.StatusConflict)
				return
			}
			_, _ = fmt.Fprintln(w, result) // The playground has printed the result too.
		})
	}
	handle("kill", func(i int, _ *http.Request) (string, error) { return p.kill(i) })
	handle("start", func(i int, r *http.Request) (string, error) {
		return p.restart(ctx, i, cmp.Or(r.FormValue("backend"), p.opts.Backend))
	})
	return http.NewCrossOriginProtection().Handler(mux)
}

// runningProcess returns the process of an instance, or nil. The user may have killed it by its process ID.
func (p *playground) runningProcess(i int) *proctest.Process {
	for _, process := range p.fleet.Processes() {
		if process.Name == instanceName(i) && process.Running() {
			return process
		}
	}
	return nil
}

// kill ends an instance as a crash would. The caller must hold changeMu.
func (p *playground) kill(i int) (string, error) {
	name := instanceName(i)
	process := p.runningProcess(i)
	if process == nil {
		return "", fmt.Errorf("%s is not running", name)
	}
	process.Kill()
	p.printf(name, "killed with SIGKILL")
	return name + " has been killed", nil
}

// restart starts an instance, and first stops it if it is running. The caller must hold changeMu.
func (p *playground) restart(ctx context.Context, i int, backend string) (string, error) {
	if p.configFiles[backend] == "" {
		return "", fmt.Errorf("the backend %q is not available; use gossip or memory, or redis after make playground BACKEND=redis", backend)
	}
	if process := p.runningProcess(i); process != nil {
		process.Stop()
		p.printf(process.Name, "stopped")
	}
	if err := p.startInstance(ctx, i, backend); err != nil {
		return "", err
	}
	// After a kill, an instance may doubt that it knows all failed uploads. The playground has no study to lose.
	if err := p.members[i].admin().Post(ctx, "/dicomweb-oauth/unsent/acknowledge", map[string]string{"state": "unchecked"}, nil); err != nil {
		return "", fmt.Errorf("%s: %w", instanceName(i), err)
	}
	return instanceName(i) + " is running with CacheBackend " + backend, nil
}
