package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/taskgroup"
)

// DefaultPrefix is the prefix of all keys unless configured.
const DefaultPrefix = "orthanc:oauth:"

// maxPrefixLen bounds a prefix: it is repeated in every key.
const maxPrefixLen = 128

// Config configures a Redis backend.
type Config struct {
	Options    Options
	Prefix     string // of every key and channel; no braces, which would choose the hash slot
	Clock      *backend.Clock
	Log        *slog.Logger
	Registerer prometheus.Registerer // nil registers nothing
}

// Redis is a backend.Backend on a Redis server, Sentinel group or Cluster. All that is
// found in Redis is merged into local, so that a node can give back what Redis loses.
type Redis struct {
	client        goredis.UniversalClient
	credRefresher *credentialRefresher // nil where credentials never change
	health        *healthTracker
	timeout       time.Duration // of an operation
	prefix        string        // of every key and channel
	selfID        string        // names this node in messages

	clock            *backend.Clock
	local            *backend.Store
	pendingCooldowns *sync.Map                           // of debts by key
	configuredKeys   atomic.Pointer[map[string]bool]     // keys that this node is configured for
	creds            atomic.Pointer[backend.Credentials] // nil until Serve

	flights      *backend.Flights
	wakeups      *sync.Map // flights by key, each a chan struct{} that wakes it
	reachability *backend.Ways

	tasks      *taskgroup.Group // everything that runs beside a caller
	started    sync.Once
	stopped    sync.Once
	readQueue  *sync.Map     // keys to read behind the callers
	readSignal chan struct{} // signals that there are some
}

var _ backend.Backend = (*Redis)(nil)

// New validates cfg and returns a backend. It connects when first used or with
// Prepare, so a Redis that is down does not keep a node from starting.
func New(cfg Config) (*Redis, error) {
	cfg.Prefix = cmp.Or(cfg.Prefix, DefaultPrefix)
	if strings.ContainsAny(cfg.Prefix, "{}") || len(cfg.Prefix) > maxPrefixLen {
		return nil, fmt.Errorf("redis prefix %.128q: at most %d characters and no braces, which choose a cluster's hash slot", cfg.Prefix, maxPrefixLen)
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Clock = cmp.Or(cfg.Clock, backend.NewClock(nil))
	health, err := newHealthTracker(cfg)
	if err != nil {
		return nil, err
	}
	opts, err := cfg.Options.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &Redis{
		health: health, timeout: max(opts.ReadTimeout, opts.DialTimeout), prefix: cfg.Prefix, selfID: backend.NewID().String(),
		clock: cfg.Clock, local: backend.NewStore(cfg.Clock), pendingCooldowns: new(sync.Map),
		flights: backend.NewFlights(), wakeups: new(sync.Map),
		tasks: taskgroup.New(cfg.Log), readQueue: new(sync.Map), readSignal: make(chan struct{}, 1),
	}
	r.reachability = backend.NewWays(r.tasks, r.local.Reached)
	if opts.Dial == nil {
		opts.Dial = newCachingDialer(r.tasks, opts.DialTimeout)
	}
	r.client, r.credRefresher = opts.newClient(cfg.Log)
	r.SetKeys(nil)
	return r, nil
}

// Serve implements backend.Backend. A Redis that is down is no error.
func (r *Redis) Serve(keys []string, credentials backend.Credentials) error {
	r.creds.Store(&credentials)
	added := slices.DeleteFunc(slices.Clone(keys), r.isConfigured) // it is called again and again while a start derives keys
	r.SetKeys(keys)
	r.prefetchKeys(added)
	return nil
}

// SetKeys names the keys this node is configured for. What others change of
// another key it does not read.
func (r *Redis) SetKeys(keys []string) {
	configured := make(map[string]bool, len(keys))
	for _, key := range keys {
		configured[key] = true
	}
	r.configuredKeys.Store(&configured)
}

// Prepare does behind what the first request for a configured key would wait for
// otherwise: it subscribes, connects to where the keys lie, and leaves the script
// there. It returns at once, and a Redis that is down is no error: all of this is
// done again when it is needed.
func (r *Redis) Prepare() { r.prefetchKeys(slices.Collect(maps.Keys(*r.configuredKeys.Load()))) }

func (r *Redis) prefetchKeys(keys []string) {
	if r.ensureRunning(r.tasks.Context()) == nil {
		r.queueReads(keys...)
	}
}

// Clock implements backend.Backend.
func (r *Redis) Clock() *backend.Clock { return r.clock }

// Watch implements backend.Backend.
func (r *Redis) Watch(changed func(key string, c backend.Change)) { r.local.Watch(changed) }

// State reports how Redis is: whether it works, else why not, and for how long
// that has been so.
func (r *Redis) State() (ok bool, reason string, since time.Duration) { return r.health.currentState() }

// Get implements backend.Backend. Where Redis is away or has lost its data it
// answers from what this node has seen.
func (r *Redis) Get(ctx context.Context, key string) (backend.Entry, error) {
	if err := r.ensureRunning(ctx); err != nil {
		return backend.Entry{}, err
	}
	v, err := r.readKey(ctx, key)
	if ctx.Err() != nil {
		return backend.Entry{}, ctx.Err()
	}
	if !v.entry.IsZero() {
		return v.entry, nil
	}
	if e, ok := r.localEntry(key, backend.Want{Stale: v.storedStamp}); ok {
		return e, nil
	}
	if err != nil {
		return backend.Entry{}, fmt.Errorf("%w: %w", backend.ErrMiss, err)
	}
	return backend.Entry{}, backend.ErrMiss
}

// Exists implements backend.Backend.
func (r *Redis) Exists(ctx context.Context, key string) (bool, error) {
	return backend.Held(r.Get(ctx, key))
}

// Set implements backend.Backend. With Redis away the value is kept here and
// offered later.
func (r *Redis) Set(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	if err := r.ensureRunning(ctx); err != nil {
		return err
	}
	v, readErr := r.readKey(ctx, key) // to replace the newest, not only our own
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := r.local.Set(key, value, ttl); err != nil || readErr != nil {
		return err
	}
	r.writeBackLocalEntry(ctx, key, backend.Want{}, v)
	return nil
}

// Confirm implements backend.Backend.
func (r *Redis) Confirm(ctx context.Context, key string, stamp backend.Stamp, server backend.Server) error {
	if err := r.ensureRunning(ctx); err != nil {
		return err
	}
	r.local.Confirm(key, stamp, server)
	suffixes := []string{cooldownSuffix(backend.PaceKey{Server: server}), cooldownSuffix(backend.PaceKey{Server: server, Doubtful: true})}
	// Best effort: the next complaint says it again.
	_, _ = r.runScript(ctx, key, confirmScript, suffixes, genText(stamp.Gen))
	return ctx.Err()
}

// Close implements backend.Backend.
func (r *Redis) Close(ctx context.Context) error {
	// Flights first: they give up their locks through the client.
	err := r.flights.Close(ctx)
	r.stopped.Do(func() {
		// From here on nothing starts listening.
		r.started.Do(func() {})
		r.tasks.End()
		err = errors.Join(err, r.client.Close()) // ends what still reads
	})
	return errors.Join(err, r.tasks.Close(ctx))
}
