//go:build chaos

package containers

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/internal/testkit/proctest"
)

// masterName is the name under which the Sentinels monitor the Redis servers.
const masterName = "tokens"

// redisTimeout is how long three Sentinels may take to agree on a primary. It covers the failover
// itself and the timeout of a failed first attempt.
const redisTimeout = 60 * time.Second

// findHealthyPrimary returns the Redis that the Sentinels name as primary. It returns an error
// unless that Redis has this role, the other one replicates it, and every Sentinel knows both
// correctly. A node may rely on any one Sentinel, so a single wrong one is an outage.
func (w *testWorld) findHealthyPrimary(ctx context.Context) (*serviceContainer, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	runIDs, views, err := w.readRedisGroup(ctx)
	if err != nil {
		return nil, err
	}
	var primary *serviceContainer
	for _, c := range w.redis {
		isPrimary := c.service == views[0].primary
		if err := w.checkRole(ctx, c, isPrimary); err != nil {
			return nil, err
		}
		if isPrimary {
			primary = c
		}
	}
	for _, v := range views {
		if primary == nil || v.primary != primary.service || v.flags != "master" || !maps.Equal(v.runIDs, runIDs) {
			return nil, fmt.Errorf("the servers are %v, but the Sentinels see %+v", runIDs, views)
		}
	}
	return primary, nil
}

// sentinelView holds one Sentinel's record of the Redis servers.
type sentinelView struct {
	primary string            // the service that it names as primary
	flags   string            // only "master", unless it considers the primary down or is failing over
	runIDs  map[string]string // by service, the run ID of the process that last responded under that name
}

// readRedisGroup returns the run ID of each Redis service, which is new after every start, and the
// view of each Sentinel.
func (w *testWorld) readRedisGroup(ctx context.Context) (runIDs map[string]string, views []sentinelView, err error) {
	runIDs = map[string]string{}
	for _, c := range w.redis {
		info, err := w.redisCommand(ctx, c, "info", "server")
		found := regexp.MustCompile(`run_id:(\w+)`).FindStringSubmatch(fmt.Sprint(info))
		if found == nil {
			return nil, nil, errors.Join(fmt.Errorf("%s reports no run ID", c.service), err)
		}
		runIDs[c.service] = found[1]
	}
	for _, c := range w.sentinels {
		v, err := c.readSentinelView(ctx)
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", c.service, err)
		}
		views = append(views, v)
	}
	return runIDs, views, nil
}

func (c *serviceContainer) readSentinelView(ctx context.Context) (sentinelView, error) {
	sentinel := c.sentinelClient()
	defer func() { _ = sentinel.Close() }()
	primary, primaryErr := sentinel.Master(ctx, masterName).Result()
	replicas, replicasErr := sentinel.Replicas(ctx, masterName).Result()
	v := sentinelView{primary: primary["ip"], flags: primary["flags"], runIDs: map[string]string{}} // The field ip holds the announced host name.
	for _, server := range append(replicas, primary) {
		v.runIDs[server["ip"]] = server["runid"]
	}
	return v, errors.Join(primaryErr, replicasErr)
}

// correctSentinelConnections makes the Sentinels look up the Redis servers again, after both have
// restarted.
//
// A restarted container gets any free address, which may be the one that the other Redis had. A
// Sentinel that was still connecting to that address then takes one server for the other. About
// 23 s later, it starts a failover that no fault has asked for, and may name a replica as primary.
func (w *testWorld) correctSentinelConnections(ctx context.Context) error {
	// Wait until the pending connection attempts have reached one of the new processes.
	err := proctest.Eventually(ctx, redisTimeout, func(ctx context.Context) error {
		runIDs, views, err := w.readRedisGroup(ctx)
		running := slices.Collect(maps.Values(runIDs))
		for _, v := range views {
			for service, id := range v.runIDs {
				if !slices.Contains(running, id) {
					return fmt.Errorf("a Sentinel has not reached %s since its restart: %+v", service, views)
				}
			}
		}
		return err
	})
	for _, c := range w.redis {
		err = errors.Join(err, w.closeSentinelConnections(ctx, c))
	}
	return err
}

// closeSentinelConnections closes the Sentinels' connections to one Redis.
func (w *testWorld) closeSentinelConnections(ctx context.Context, c *serviceContainer) error {
	list, err := w.redisCommand(ctx, c, "client", "list")
	for _, client := range regexp.MustCompile(`(?m)^id=(\d+) .* name=sentinel-`).FindAllStringSubmatch(fmt.Sprint(list), -1) {
		_, killErr := w.redisCommand(ctx, c, "client", "kill", "id", client[1])
		err = errors.Join(err, killErr)
	}
	return err
}

// checkRole returns an error unless a Redis is the primary or, if primary is false, a replica that
// has caught up.
func (w *testWorld) checkRole(ctx context.Context, c *serviceContainer, primary bool) error {
	role, err := w.redisCommand(ctx, c, "role")
	if err != nil {
		return err
	}
	reply, _ := role.([]any)
	if primary && len(reply) > 0 && reply[0] == "master" || !primary && len(reply) > 3 && reply[0] == "slave" && reply[3] == "connected" {
		return nil
	}
	return fmt.Errorf("%s reports the role %v", c.service, reply)
}

// redisCommand sends one command to a Redis.
func (w *testWorld) redisCommand(ctx context.Context, c *serviceContainer, args ...any) (any, error) {
	client := w.redisClient(c)
	defer func() { _ = client.Close() }()
	out, err := client.Do(ctx, args...).Result()
	if err != nil {
		err = fmt.Errorf("%s: %v: %w", c.service, args[0], err)
	}
	return out, err
}

func (w *testWorld) redisClient(c *serviceContainer) *goredis.Client {
	addr := c.address()
	return goredis.NewClient(&goredis.Options{Addr: addr + ":6379", Password: w.getSecret("redis.password"), MaxRetries: -1})
}

// sentinelClient returns a client for the Sentinel in the container.
func (c *serviceContainer) sentinelClient() *goredis.SentinelClient {
	addr := c.address()
	return goredis.NewSentinelClient(&goredis.Options{Addr: addr + ":26379", MaxRetries: -1})
}
