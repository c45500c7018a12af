package tokens

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens/internal/usage"
	"orthanc-oauth/tokens/provider"
)

// Config says what a Manager works with.
type Config struct {
	Backend     backend.Backend // the manager's from New on: it starts and closes it
	BackendName string          // label of metrics; "memory" when empty
	Clock       *backend.Clock  // the backend's when nil
	Log         *slog.Logger
	Registerer  prometheus.Registerer // no metrics are shown when nil
}

// SourceConfig describes one server's token.
type SourceConfig struct {
	Name          string
	Credential    Credential
	Provider      Provider
	RefreshBuffer time.Duration // DefaultRefreshBuffer when 0
	Repeats       time.Duration // see provider.Repeater; 0: renewed by RefreshBuffer alone
	Budget        Budget
	// URL is the server's base URL. Transport sends the token nowhere else; when
	// empty, it sends it wherever its user's first request goes.
	URL string
}

// Manager holds the sources of one process. It is safe for concurrent use.
type Manager struct {
	backend      backend.Backend
	clock        *backend.Clock
	log          *slog.Logger
	metrics      *managerMetrics
	base         time.Time        // zero of the near caches' clock
	localStore   *backend.Store   // floors, and acquisitions that the backend could not deliver
	localFlights *backend.Flights // of these acquisitions
	tasks        *taskgroup.Group // refreshes

	registerMu sync.Mutex // one call of the backend's Serve at a time, so that the last has the newest keys
	started    bool       // under serving

	mu      sync.RWMutex
	sources map[string]*Source
	keys    map[string][]*activeCredential // those of the sources, by key: one for each server
}

// New returns a Manager without sources. A New that fails closes the backend.
func New(cfg Config) (*Manager, error) {
	if cfg.Backend == nil {
		return nil, errors.New("no backend")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Clock == nil {
		cfg.Clock = cfg.Backend.Clock()
	}
	m := &Manager{
		backend: cfg.Backend, clock: cfg.Clock, log: cfg.Log,
		base: time.Now(), localStore: backend.NewStore(cfg.Clock), localFlights: backend.NewFlights(), tasks: taskgroup.New(cfg.Log),
		sources: make(map[string]*Source), keys: make(map[string][]*activeCredential),
	}
	var err error
	if m.metrics, err = newMetrics(cfg.Registerer, cmp.Or(cfg.BackendName, "memory"), usageCollector{m}); err != nil {
		closeAfterFailure(cfg.Backend.Close)
		return nil, fmt.Errorf("tokens: %w", err)
	}
	cfg.Backend.Watch(m.applyChange)
	return m, nil
}

// cleanupTimeout bounds what is closed because something else has failed.
const cleanupTimeout = time.Second

func closeAfterFailure(closeFunc func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	closeFunc(ctx) //nolint:errcheck // the error that led here is the one to tell
}

// shareStateLocked gives a credential that is new what it has in common with those at work. It
// needs mu.
func (m *Manager) shareStateLocked(c *activeCredential) {
	if same := m.keys[c.key]; len(same) > 0 {
		c.history = same[0].history // one key, one past
	}
	for _, others := range m.keys {
		if others[0].identity == c.identity {
			c.usage = others[0].usage // one client, whatever its secret
		}
	}
}

// reindexKeysLocked finds the credentials by key again. It needs mu.
func (m *Manager) reindexKeysLocked() {
	clear(m.keys)
	for _, s := range m.sources {
		if c := s.cred.Load(); c != nil {
			m.keys[c.key] = append(m.keys[c.key], c)
		}
	}
}

// newCredential checks all of a credential but its root, which identify takes.
func (m *Manager) newCredential(cfg SourceConfig) (*activeCredential, error) {
	if cfg.Name == "" {
		return nil, errors.New("no name")
	}
	if cfg.Provider == nil {
		return nil, errNoProvider
	}
	c := &activeCredential{
		manager: m, server: cfg.Name, identity: sha256.Sum256(cfg.Credential.encodeIdentity()),
		provider: cfg.Provider, refreshBuffer: cfg.RefreshBuffer, repeatsUntilLeft: cmp.Or(cfg.Repeats, provider.MaxLifetime), history: newTokenHistory(),
		budget: cfg.Budget, usage: usage.New(m.clock.Wall),
	}
	if c.refreshBuffer <= 0 {
		c.refreshBuffer = DefaultRefreshBuffer
	}
	if cfg.URL != "" {
		var err error
		if c.origin, err = url.Parse(cfg.URL); err != nil || c.origin.Host == "" {
			return nil, errors.New("url is not a valid URL; write it like https://archive.example.com/dicom-web") // the text could hold a password
		}
	}
	return c, nil
}

// Source returns the handle of a server. Resolve it once, not per request.
func (m *Manager) Source(name string) (*Source, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	s, ok := m.sources[name]
	return s, ok
}

// Sources returns all sources by name.
func (m *Manager) Sources() []*Source {
	m.mu.RLock()
	defer m.mu.RUnlock()
	out := make([]*Source, 0, len(m.sources))
	for _, s := range m.sources {
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b *Source) int { return cmp.Compare(a.name, b.name) })
	return out
}

// Keys returns the keys this process is configured for, in order.
func (m *Manager) Keys() []string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	out := make([]string, 0, len(m.keys))
	for key := range m.keys {
		out = append(out, key)
	}
	slices.Sort(out)
	return out
}

// credentialForKey returns the credential that is at work for a key now.
func (m *Manager) credentialForKey(key string) (*activeCredential, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if all := m.keys[key]; len(all) > 0 {
		return all[0], true
	}
	return nil, false
}

// Resolve is a backend.Resolver.
func (m *Manager) Resolve(key string) (backend.FillFunc, bool) {
	c, ok := m.credentialForKey(key)
	if !ok {
		return nil, false
	}
	return c.fill, true
}

// Age makes every held token older by the length of a suspend, which the
// monotonic clock did not count. Start sees to it.
func (m *Manager) Age(leap time.Duration) {
	for _, s := range m.Sources() {
		s.ageCachedToken(leap)
	}
}

// applyChange is told by the backend what has become known of a key: something newer is
// adopted by every source of the key, and what lies below the floor is dropped.
func (m *Manager) applyChange(key string, change backend.Change) {
	m.mu.RLock()
	credentials := m.keys[key] // never written to once it is there
	m.mu.RUnlock()
	if len(credentials) > 0 && change.Floor > m.localStore.Floor(key).Gen {
		m.localStore.Raise(key, backend.Floor{Gen: change.Floor, TTL: backend.MaxTTL})
	}
	for _, c := range credentials {
		if s, ok := m.Source(c.server); ok {
			s.applyChange(c, change)
		}
	}
}

// Clear deletes every token of the backend.
func (m *Manager) Clear(ctx context.Context) error {
	if err := m.backend.Clear(ctx); err != nil {
		return fmt.Errorf("clear tokens: %w", err)
	}
	requestid.Log(ctx, m.log).Info("all tokens deleted by hand", "event", "tokens_cleared")
	return nil
}

// Close ends the refreshes under way and then the backend, and waits for both no
// longer than ctx allows. Held tokens stay readable; nothing is acquired any more, and
// no metrics are shown.
func (m *Manager) Close(ctx context.Context) error {
	m.tasks.End() // before the flights that refreshes wait for
	defer m.metrics.unregister()
	return errors.Join(m.localFlights.Close(ctx), m.tasks.Close(ctx), m.backend.Close(ctx))
}
