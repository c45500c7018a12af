package proctest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// ErrClosed says that the fleet has been closed.
var ErrClosed = errors.New("fleet closed")

// Options configures a Fleet.
type Options struct {
	Log *slog.Logger // starts and ends of processes, at debug level; nil: none
	// Keep leaves the folder behind for a look at logs and configurations.
	Keep bool
}

// Fleet is a set of processes and the folder they live in.
type Fleet struct {
	dir              string
	keep             bool
	log              *slog.Logger
	launcher         *processLauncher
	http             *http.Client
	stopContextWatch func() bool // stops watching the context
	closeOnce        sync.Once

	mu        sync.Mutex
	closed    bool
	processes []*Process
}

// New makes the temporary folder. The end of ctx closes the fleet.
func New(ctx context.Context, opts Options) (*Fleet, error) {
	dir, err := os.MkdirTemp("", "orthanc-oauth-fleet-")
	if err != nil {
		return nil, fmt.Errorf("make folder for the fleet: %w", err)
	}
	log := opts.Log
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	// Without proxies: all is loopback. And no connection is kept: Orthanc closes one
	// that is idle for a second, and a POST that begins just then is lost.
	transport := &http.Transport{DisableKeepAlives: true}
	f := &Fleet{
		dir:      dir,
		keep:     opts.Keep,
		log:      log,
		launcher: newLauncher(),
		http:     &http.Client{Transport: transport},
	}
	f.stopContextWatch = context.AfterFunc(ctx, f.Close)
	return f, nil
}

// Dir returns the folder, which Close removes.
func (f *Fleet) Dir() string { return f.dir }

// Close ends every process, waits for it and removes the folder. It is
// idempotent; every caller waits for the end.
func (f *Fleet) Close() {
	f.closeOnce.Do(func() {
		f.mu.Lock()
		f.closed = true
		running := f.processes
		f.mu.Unlock()
		var wg sync.WaitGroup
		for _, p := range running {
			wg.Go(p.Stop)
		}
		wg.Wait()
		f.launcher.close()
		if !f.keep {
			_ = os.RemoveAll(f.dir) // a file that a dying process still wrote is not worth an error
		}
	})
	f.stopContextWatch()
}

// Processes returns every process started so far, the ended ones included.
func (f *Fleet) Processes() []*Process {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]*Process(nil), f.processes...)
}

// makeFolder makes a folder of the fleet's own.
func (f *Fleet) makeFolder(parts ...string) (string, error) {
	dir := filepath.Join(append([]string{f.dir}, parts...)...)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", fmt.Errorf("make folder: %w", err)
	}
	return dir, nil
}

// WriteFile writes a file, readable by this user only, and returns its path.
func (f *Fleet) WriteFile(name string, content []byte) (string, error) {
	path := filepath.Join(f.dir, name)
	if _, err := f.makeFolder(filepath.Dir(name)); err != nil {
		return "", err
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		return "", fmt.Errorf("write file: %w", err)
	}
	return path, nil
}

// permanentError is an error that waiting cannot mend.
type permanentError struct{ error }

// Unwrap returns the error itself.
func (e permanentError) Unwrap() error { return e.error }

// Final marks an error of a check for Eventually as one that waiting cannot
// mend: it is returned at once.
func Final(err error) error { return permanentError{err} }

// Eventually calls check every 25 ms until it returns nil or a Final error. When
// ctx or the patience ends first it returns the last error.
func Eventually(ctx context.Context, timeout time.Duration, check func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(25 * time.Millisecond)
	defer tick.Stop()
	var last error
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if permanent, ok := errors.AsType[permanentError](err); ok {
			return permanent.error
		}
		if ctx.Err() == nil || last == nil {
			last = err // a check that ctx cut short knows nothing new
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("still after %v: %w", timeout, last)
		case <-tick.C:
		}
	}
}
