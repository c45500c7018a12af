package redis

import (
	"context"
	"maps"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// LuaPrecedes defines the function with which the scripts order generations and stamps.
const LuaPrecedes = luaPrecedes

// RecordStall pretends that this process could not run for d.
func (r *Redis) RecordStall(d time.Duration) { r.stalls.Record(d) }

// DisableBackgroundTasks makes r use Redis only within its callers' calls. It must come before the first one.
func (r *Redis) DisableBackgroundTasks() { r.started.Do(func() {}) }

// PoolSize returns how many connections to a single server r may open.
func (r *Redis) PoolSize() int { return r.client.(*goredis.Client).Options().PoolSize }

// PingMasters sends the pings that keep the connections to a distant Redis open.
func (r *Redis) PingMasters(ctx context.Context) error { return r.keepalive.pingMasters(ctx) }

// UseWholePool takes as many connections at once as the pool of a single server has. One caller at a time
// would always get the connection that was used last.
func (r *Redis) UseWholePool(ctx context.Context) error {
	return r.OpenConns(ctx, int(r.client.(*goredis.Client).PoolStats().TotalConns))
}

// OpenConns leaves at least n connections to a single server in the pool.
func (r *Redis) OpenConns(ctx context.Context, n int) error {
	client := r.client.(*goredis.Client)
	for range n {
		conn := client.Conn()
		defer conn.Close()
		if err := conn.Ping(ctx).Err(); err != nil {
			return err
		}
	}
	return nil
}

// CallerLanes returns how many lanes are busy, and how many scripts wait for them. It leaves out the
// lanes of the background, whose reads begin at any time.
func (r *Redis) CallerLanes() (busy, queued int) {
	r.lanes.mu.Lock()
	defer r.lanes.mu.Unlock()
	for l, queue := range r.lanes.waiting {
		if !l.isBackground {
			busy++
			queued += len(queue)
		}
	}
	return busy, queued
}

// WithoutResync returns o without the regular reads, which could hide a lost message or disturb a count.
func (o Options) WithoutResync() Options {
	o.resyncInterval = 1000 * time.Hour
	return o
}

// Prepare does in the background the work that the first request for a configured key would
// otherwise wait for: it subscribes, connects to the servers that hold the keys, and loads the
// script. It returns at once. If Redis is down, these steps are repeated when they are needed.
func (r *Redis) Prepare() {
	if r.ensureRunning(r.tasks.Context()) == nil {
		r.queueReads(slices.Collect(maps.Keys(*r.configuredKeys.Load()))...)
	}
}

// SetKeys changes the configured keys without connecting.
func (r *Redis) SetKeys(keys []string) { r.setKeys(keys) }

// Hint returns the general advice for a reason.
func Hint(reason string) string { return hintFor(reason) }

// DefaultPrefix is the prefix of all keys unless configured.
const DefaultPrefix = defaultPrefix
