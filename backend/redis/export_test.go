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
