package redis

import (
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// RecordStall pretends that this process could not run for d.
func (r *Redis) RecordStall(d time.Duration) { r.stalls.Record(d) }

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

// QueuedCalls returns how many scripts wait for their lane.
func (r *Redis) QueuedCalls() (n int) {
	r.lanes.mu.Lock()
	defer r.lanes.mu.Unlock()
	for _, queue := range r.lanes.waiting {
		n += len(queue)
	}
	return n
}

// WithoutResync returns o without the regular reads, which could hide a lost message or disturb a count.
func (o Options) WithoutResync() Options {
	o.resyncInterval = 1000 * time.Hour
	return o
}
