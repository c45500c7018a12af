package proctest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"syscall"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
)

// startTimeout is how long a server may take to respond to its first request. Orthanc needs 0.2 s
// on an idle machine.
const startTimeout = 2 * time.Minute

// OrthancConfig describes an Orthanc.
type OrthancConfig struct {
	Tools Tools
	Name  string // unique within the fleet
	Port  int    // its HTTP port; default: a free one
	// Plugins are loaded in this order, the DICOMweb plugin included.
	Plugins []string
	// Settings extend and override the default configuration, which runs Orthanc on loopback, on a
	// free port and in its own folder.
	Settings map[string]any
	// User and Password, if set, are required for every request.
	User, Password string
	Env            []string
	Args           []string // before the configuration's path, such as --verbose
}

// Orthanc is a running Orthanc.
type Orthanc struct {
	*Process
	Client
	JobTimeout time.Duration // limit for sending or retrieving a study; default 2 min

	loading sync.Mutex
}

// StartOrthanc starts an Orthanc and waits until it responds.
func (f *Fleet) StartOrthanc(ctx context.Context, cfg OrthancConfig) (*Orthanc, error) {
	port := cfg.Port
	if port == 0 {
		var err error
		if port, err = freeport.Take(); err != nil {
			return nil, err
		}
	}
	storage, err := f.makeFolder(cfg.Name)
	if err != nil {
		return nil, err
	}
	raw, err := json.MarshalIndent(cfg.toSettings(port, storage), "", "  ")
	if err != nil {
		return nil, fmt.Errorf("configuration of %s: %w", cfg.Name, err)
	}
	file, err := f.WriteFile(cfg.Name+".json", raw)
	if err != nil {
		return nil, err
	}
	cfg.Port = port
	return f.StartOrthancFromFile(ctx, cfg, file)
}

// StartOrthancFromFile is like StartOrthanc for a configuration file that exists. Port must be the HTTP port
// in that file. Plugins and Settings are not used.
func (f *Fleet) StartOrthancFromFile(ctx context.Context, cfg OrthancConfig, file string) (*Orthanc, error) {
	p, err := f.Start(Spec{Name: cfg.Name, Path: cfg.Tools.Orthanc, Args: append(slices.Clone(cfg.Args), file), Env: cfg.Env})
	if err != nil {
		return nil, err
	}
	o := &Orthanc{Process: p, Client: f.newClient(cfg.Port)}
	o.User, o.Password = cfg.User, cfg.Password
	if err := o.awaitReady(ctx, p, "/system"); err != nil {
		return o, err
	}
	// Orthanc serves HTTP before it has installed its handler for SIGTERM. Wait for the handler, or
	// an early Stop would kill Orthanc instead of shutting it down.
	return o, Eventually(ctx, startTimeout, func(context.Context) error {
		if err := p.checkRunning(); err != nil {
			return Permanent(err)
		}
		return CheckSignalHandler(p.Pid, syscall.SIGTERM)
	})
}

// StartArchive starts an Orthanc that acts as the remote DICOMweb server. It returns its URL,
// including the user and the password.
func (f *Fleet) StartArchive(ctx context.Context, tools Tools, password string) (*url.URL, error) {
	o, err := f.StartOrthanc(ctx, OrthancConfig{
		Tools: tools, Name: "remote", Plugins: []string{tools.DicomWeb}, User: "gate", Password: password,
		// Limit the archive to one request at a time, to avoid a race in Orthanc 1.10. One thread
		// can remove an empty folder while another thread is writing into it. Orthanc then stores
		// one or two uploads in a thousand only in part, but responds with 200 and does not mention
		// the lost instances.
		Settings: map[string]any{"HttpThreadsCount": 1, "KeepAlive": false},
	})
	if err != nil {
		return nil, err
	}
	base, err := url.Parse(o.Base)
	if err != nil {
		return nil, fmt.Errorf("address of the archive: %w", err)
	}
	base.User = url.UserPassword(o.User, o.Password)
	return base, nil
}

func (c OrthancConfig) toSettings(port int, storage string) map[string]any {
	settings := map[string]any{
		"Name":                  c.Name,
		"HttpPort":              port,
		"DicomServerEnabled":    false,
		"RemoteAccessAllowed":   false,
		"AuthenticationEnabled": c.User != "",
		"RegisteredUsers":       map[string]string{c.User: c.Password},
		"StorageDirectory":      storage,
		"IndexDirectory":        storage,
		"OverwriteInstances":    true,
		"Plugins":               append([]string{}, c.Plugins...), // Orthanc rejects null for a list.
	}
	if c.User == "" {
		delete(settings, "RegisteredUsers")
	}
	maps.Copy(settings, c.Settings)
	return settings
}

// awaitReady waits until a GET of path succeeds or the process exits.
func (c Client) awaitReady(ctx context.Context, p *Process, path string) error {
	err := Eventually(ctx, startTimeout, func(ctx context.Context) error {
		if err := p.checkRunning(); err != nil {
			return Permanent(err)
		}
		_, err := c.Do(ctx, http.MethodGet, path, "", nil)
		return err
	})
	if _, ended := errors.AsType[*ExitedError](err); err != nil && !ended {
		return fmt.Errorf("%s does not answer: %w", p.Name, err)
	}
	return err
}
