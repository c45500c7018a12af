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
	client := r.client.(*goredis.Client)
	for range client.PoolStats().TotalConns {
		conn := client.Conn()
		defer conn.Close()
		if err := conn.Ping(ctx).Err(); err != nil {
			return err
		}
	}
	return nil
}
