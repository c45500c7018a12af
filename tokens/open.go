package tokens

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/backend"
)

// Open returns a Manager of these servers, one of each name, that has started. An Open
// that fails closes the backend.
func Open(cfg Config, servers ...Server) (*Manager, error) {
	m, err := New(cfg)
	if err != nil {
		return nil, err
	}
	sources := make([]*Source, len(servers))
	for i, s := range servers {
		if slices.ContainsFunc(servers[:i], func(other Server) bool { return other.Name == s.Name }) {
			err = fmt.Errorf("server %q is given twice", s.Name)
			break
		}
		if sources[i], err = m.NewSource(s); err != nil {
			err = fmt.Errorf("server %q: %w", s.Name, err)
			break
		}
	}
	if err == nil {
		err = m.Replace(sources)
	}
	if err == nil {
		err = m.Start()
	}
	if err != nil {
		closeAfterFailure(m.Close)
		return nil, err
	}
	return m, nil
}

// Start makes this process take part in its fleet, with the sources that it has and
// those that follow, and begins to watch the clock for suspends. It waits for nobody.
func (m *Manager) Start() error {
	m.registerMu.Lock()
	defer m.registerMu.Unlock()
	if m.started {
		return errors.New("tokens: started twice") // and a suspend would count twice
	}
	m.started = true
	m.tasks.Go("clock", func(ctx context.Context) {
		m.clock.Watch(ctx, func(leap time.Duration) {
			m.log.Warn("machine was suspended or its clock jumped, token lifetimes adjusted", "seconds", leap.Seconds())
			m.Age(leap)
		})
	})
	m.tasks.Go("derive keys", m.deriveKeysInBackground)
	return m.registerKeysLocked()
}

// Set adds a source, or replaces what the source of that name works with:
// handles already given out go on with the new credential. After a mere change
// of the secret the held token serves on until the new one is there.
func (m *Manager) Set(cfg SourceConfig) (*Source, error) {
	c, err := m.newCredential(cfg)
	if err == nil {
		err = c.deriveKeys(cfg.Credential)
	}
	if err != nil {
		return nil, fmt.Errorf("server %q: %w", cfg.Name, err)
	}
	s, err := m.installCredential(c)
	if err != nil {
		return nil, fmt.Errorf("server %q: %w", cfg.Name, err)
	}
	m.registerMu.Lock()
	defer m.registerMu.Unlock()
	if m.started {
		err = m.registerKeysLocked()
	}
	return s, err
}

// installCredential takes a credential into use.
func (m *Manager) installCredential(c *activeCredential) (*Source, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tasks.Closed() {
		return nil, backend.ErrClosed
	}
	m.shareStateLocked(c)
	s, ok := m.sources[c.server]
	if ok {
		s.replaceCredential(c)
	} else {
		s = newSource(m, c.server)
		s.cred.Store(c)
		s.metrics = m.metrics.forServer(c.server)
		m.sources[c.server] = s
	}
	m.reindexKeysLocked()
	return s, nil
}

// SetServer is Set for a server whose tokens are granted to a client, or an account.
func (m *Manager) SetServer(s Server) (*Source, error) {
	cfg, err := s.sourceConfig(m.log)
	if err != nil {
		return nil, fmt.Errorf("server %q: %w", s.Name, err)
	}
	cfg.Credential.Root = s.deriveRoot()
	return m.Set(cfg)
}

// NewSource returns a source for Replace. Until then the manager knows nothing of it, and
// it must not be used.
func (m *Manager) NewSource(s Server) (*Source, error) {
	cfg, err := s.sourceConfig(m.log)
	if err != nil {
		return nil, err
	}
	c, err := m.newCredential(cfg)
	if err != nil {
		return nil, err
	}
	source := newSource(m, s.Name)
	source.deriveKeysOnce = sync.OnceFunc(func() {
		cfg.Credential.Root = s.deriveRoot()
		if err := c.deriveKeys(cfg.Credential); err != nil {
			panic(err) // only for a root that no derivation gives
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.shareStateLocked(c)
		if source.cred.CompareAndSwap(nil, c) { // else another has taken its place meanwhile
			m.reindexKeysLocked()
		}
	})
	return source, nil
}

// Replace makes these the manager's sources, all at once: those that it has, and others
// from NewSource, one of each name. One that it had and that is not among them works on
// for whoever uses it, and is forgotten with its last user.
//
// The sources are in place when the backend cannot be told of their keys, which is the
// only error but that of a closed manager.
func (m *Manager) Replace(sources []*Source) error {
	m.registerMu.Lock()
	defer m.registerMu.Unlock()
	if m.tasks.Closed() {
		return backend.ErrClosed
	}
	if !m.started {
		m.swapSources(sources)
		return nil // Start derives what it takes
	}
	m.deriveKeys(sources, runtime.GOMAXPROCS(0))
	m.swapSources(sources)
	return m.registerKeysLocked()
}

func (m *Manager) swapSources(sources []*Source) {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.sources
	m.sources = make(map[string]*Source, len(sources))
	for _, s := range sources {
		if old[s.name] != s {
			if c := s.cred.Load(); c != nil {
				m.shareStateLocked(c)
				m.keys[c.key] = append(m.keys[c.key], c) // for the next one of the same client
			}
			s.metrics = m.metrics.forServer(s.name)
			s.configChanged.Store(old[s.name] != nil)
		}
		m.sources[s.name] = s
	}
	for name := range old {
		if m.sources[name] == nil {
			m.metrics.deleteServer(name)
		}
	}
	m.reindexKeysLocked()
}

// Client returns an HTTP client whose requests carry the token of a server: see
// Source.Transport. Where there is no such server they fail.
func (m *Manager) Client(server string) *http.Client {
	s, ok := m.Source(server)
	if !ok {
		return &http.Client{Transport: unknownServerTransport(server)}
	}
	return &http.Client{Transport: s.Transport(nil)}
}

// unknownServerTransport is the name of a server that there is not.
type unknownServerTransport string

// RoundTrip implements http.RoundTripper.
func (name unknownServerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		req.Body.Close() // a RoundTripper always closes it
	}
	return nil, fmt.Errorf("token: no server %q", string(name))
}
