package redis

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// distantRoundTrip is the round-trip time from which a server counts as distant. With Sentinel
	// and TLS, an operation on a new connection takes nine round trips, which must fit into
	// defaultTimeout.
	distantRoundTrip = 20 * time.Millisecond
	// keptConns is how many connections to a distant server stay open: one for each lane, and one for
	// the publisher.
	keptConns = 3
	// maxPingWait is how long an operation waits for pings to return their connections. It leaves time
	// for the operation itself, in case the pings hang on another master of a cluster.
	maxPingWait = defaultTimeout / 2
)

// keepalive pings a distant Redis, so that connections stay open. A transfer without a token cannot
// wait for a new connection to such a server, and would request a token that the fleet already has.
// Connections to a nearby server close when they are idle, because a large fleet would otherwise use
// up maxclients.
type keepalive struct {
	client   goredis.UniversalClient
	log      *slog.Logger
	interval time.Duration

	filling atomic.Bool                     // a Fill has begun during the current interval
	distant atomic.Bool                     // the last successful operation or ping took at least distantRoundTrip
	pings   atomic.Pointer[context.Context] // ends when the latest pings have returned; nil before the first
}

// observe runs an operation of the backend and notes how long it took. If pings are using the open
// connections, it first waits for them, which is faster than opening another.
func (k *keepalive) observe(op func() error) error {
	if pings := k.pings.Load(); pings != nil {
		taskgroup.Sleep(*pings, maxPingWait)
	}
	return k.measure(op)
}

// measure runs op and updates k.distant. If a nearby server was slow once, the next ping corrects
// the result.
func (k *keepalive) measure(op func() error) error {
	startedAt := time.Now()
	err := op()
	if err == nil {
		k.distant.Store(time.Since(startedAt) >= distantRoundTrip)
	}
	return err
}

// run sends the pings until ctx ends. It leaves them out after a Fill, because they would take the
// connections away from a flight that is still running. Other operations do not count, because the
// regular reads of runResync would suppress all pings.
func (k *keepalive) run(ctx context.Context) {
	for taskgroup.Sleep(ctx, k.interval) {
		if k.filling.Swap(false) || !k.distant.Load() {
			continue
		}
		pings, done := context.WithCancel(ctx)
		k.pings.Store(&pings)
		// The pings overlap, so each uses a connection of its own. Errors are ignored, because a
		// master that is down may hold none of this node's keys.
		taskgroup.ForEach(k.log, "ping redis", 0, make([]struct{}, keptConns), func(struct{}) {
			_ = k.measure(func() error { return k.pingMasters(ctx) })
		})
		done()
	}
}

func (k *keepalive) pingMasters(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, defaultBackgroundTimeout)
	defer cancel()
	if cluster, ok := k.client.(*goredis.ClusterClient); ok {
		return cluster.ForEachMaster(ctx, func(ctx context.Context, master *goredis.Client) error { return master.Ping(ctx).Err() })
	}
	return k.client.Ping(ctx).Err()
}
