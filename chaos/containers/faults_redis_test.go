//go:build chaos

package containers

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/proctest"
)

// withRedisFault reserves Redis, announces what happens to the primary, and calls f with it. In the
// timeline, Redis is down from then until all Sentinels agree on a working primary again.
func (fi *faultInjector) withRedisFault(ctx context.Context, p faultPlan, what string, f func(primary *serviceContainer) error) error {
	if !fi.redisMu.TryLock() {
		return storm.ErrBusy
	}
	defer fi.redisMu.Unlock()
	var primary *serviceContainer
	err := proctest.Eventually(ctx, redisTimeout, func(ctx context.Context) (err error) {
		primary, err = fi.w.findHealthyPrimary(ctx)
		return err
	})
	if err != nil {
		return err
	}
	p.announce("the primary Redis " + what + p.forDuration())
	fi.w.timeline.Change(func(m *history.Moment) { m.Life[redisNode] = 0 })
	if err := f(primary); err != nil {
		return err
	}
	err = proctest.Eventually(ctx, redisTimeout, func(ctx context.Context) error {
		_, err := fi.w.findHealthyPrimary(ctx)
		return err
	})
	fi.redisRestarts++
	fi.w.timeline.Change(func(m *history.Moment) { m.Life[redisNode] = 1 + fi.redisRestarts })
	return err
}

func (fi *faultInjector) restartRedis(ctx context.Context, c *serviceContainer) error {
	return errors.Join(c.runDocker(ctx, "start"), c.refresh(ctx), fi.w.links.Apply(ctx))
}

func (fi *faultInjector) killRedis(ctx context.Context, p faultPlan) error {
	return fi.withRedisFault(ctx, p, "is killed, and stays down", func(primary *serviceContainer) error {
		if err := primary.runDocker(ctx, "kill"); err != nil {
			return err
		}
		storm.Pause(ctx, p.duration)
		return fi.restartRedis(ctx, primary)
	})
}

func (fi *faultInjector) killAllRedis(ctx context.Context, p faultPlan) error {
	return fi.withRedisFault(ctx, p, "and its replica are killed, and stay down", func(*serviceContainer) error {
		for _, c := range fi.w.redis {
			if err := c.runDocker(ctx, "kill"); err != nil {
				return err
			}
		}
		storm.Pause(ctx, p.duration)
		if err := errors.Join(fi.restartRedis(ctx, fi.w.redis[0]), fi.restartRedis(ctx, fi.w.redis[1])); err != nil {
			return err
		}
		return fi.w.correctSentinelConnections(ctx)
	})
}

func (fi *faultInjector) pauseRedis(ctx context.Context, p faultPlan) error {
	return fi.withRedisFault(ctx, p, "is frozen", func(primary *serviceContainer) error {
		if err := primary.runDocker(ctx, "pause"); err != nil {
			return err
		}
		storm.Pause(ctx, p.duration)
		return primary.runDocker(ctx, "unpause")
	})
}

func (fi *faultInjector) forceFailover(ctx context.Context, p faultPlan) error {
	return fi.withRedisFault(ctx, p, "fails over to its replica", func(before *serviceContainer) error {
		// Sentinel refuses a failover shortly after the previous one, so retry. Stop after the
		// first success, because a second failover would undo it.
		err := proctest.Eventually(ctx, redisTimeout, func(ctx context.Context) error {
			sentinel := fi.w.sentinels[0].sentinelClient()
			defer func() { _ = sentinel.Close() }()
			return sentinel.Failover(ctx, masterName).Err()
		})
		if err != nil {
			return err
		}
		return proctest.Eventually(ctx, redisTimeout, func(ctx context.Context) error {
			now, err := fi.w.findHealthyPrimary(ctx)
			if err == nil && now == before {
				err = errors.New("the Sentinels have not changed the primary yet")
			}
			return err
		})
	})
}

// withRedisChange calls begin on the primary, waits for the duration of the fault, and calls end.
func (fi *faultInjector) withRedisChange(ctx context.Context, p faultPlan, what string, begin, end func(primary *serviceContainer) error) error {
	return fi.withRedisFault(ctx, p, what, func(primary *serviceContainer) error {
		if err := begin(primary); err != nil {
			return err
		}
		storm.Pause(ctx, p.duration)
		return end(primary)
	})
}

// redisCommandSender returns a function that sends the commands to a Redis.
func (fi *faultInjector) redisCommandSender(ctx context.Context, commands ...[]any) func(c *serviceContainer) error {
	return func(c *serviceContainer) (err error) {
		for _, args := range commands {
			if err == nil {
				_, err = fi.w.redisCommand(ctx, c, args...)
			}
		}
		return err
	}
}

// redisSettingFault returns a fault that sets a parameter of the primary to bad and then back to
// good.
func redisSettingFault(what, name, bad, good string) func(fi *faultInjector, ctx context.Context, p faultPlan) error {
	return func(fi *faultInjector, ctx context.Context, p faultPlan) error {
		set := func(value string) func(c *serviceContainer) error {
			return fi.redisCommandSender(ctx, []any{"config", "set", name, value})
		}
		return fi.withRedisChange(ctx, p, what, set(bad), set(good))
	}
}

// evictAllKeys makes Redis evict all its keys for lack of memory.
func (fi *faultInjector) evictAllKeys(ctx context.Context, p faultPlan) error {
	config := func(name, value string) []any { return []any{"config", "set", name, value} }
	return fi.withRedisChange(ctx, p, "evicts all keys", func(c *serviceContainer) error {
		if err := fi.redisCommandSender(ctx, config("maxmemory-policy", "allkeys-random"), config("maxmemory", "1"))(c); err != nil {
			return err
		}
		return proctest.Eventually(ctx, redisTimeout, func(ctx context.Context) error {
			left, err := fi.w.redisCommand(ctx, c, "dbsize")
			if err == nil && left != int64(0) {
				err = fmt.Errorf("%v keys are left", left)
			}
			return err
		})
	}, fi.redisCommandSender(ctx, config("maxmemory", "0"), config("maxmemory-policy", "noeviction")))
}

// changeRedisPassword makes Redis require a password that no node has. It also closes the nodes'
// connections, which would otherwise stay authenticated. The Sentinels' connections stay open.
func (fi *faultInjector) changeRedisPassword(ctx context.Context, p faultPlan) error {
	password := func(value string) []any { return []any{"acl", "setuser", "default", "resetpass", ">" + value} }
	return fi.withRedisFault(ctx, p, "requires another password", func(primary *serviceContainer) error {
		keeper := fi.w.redisClient(primary)
		defer func() { _ = keeper.Close() }()
		conn := keeper.Conn() // this connection survives the password change
		defer func() { _ = conn.Close() }()
		if err := conn.Do(ctx, password(rand.Text())...).Err(); err != nil {
			return fmt.Errorf("change the password: %w", err)
		}
		err := fi.killNodeConnections(ctx, conn)
		storm.Pause(ctx, p.duration)
		return errors.Join(err, conn.Do(ctx, password(fi.w.getSecret("redis.password"))...).Err())
	})
}

// killNodeConnections closes the Redis connections of all nodes.
func (fi *faultInjector) killNodeConnections(ctx context.Context, conn *goredis.Conn) error {
	list, err := conn.Do(ctx, "client", "list").Text()
	for _, addr := range regexp.MustCompile(` addr=(\S+)`).FindAllStringSubmatch(list, -1) {
		host, _, _ := strings.Cut(addr[1], ":")
		if err == nil && fi.w.nodeAt(host, fi.w.timeline.Now()) >= 0 {
			err = conn.Do(ctx, "client", "kill", "addr", addr[1]).Err()
			if goredis.HasErrorPrefix(err, "ERR No such client") {
				err = nil
			}
		}
	}
	if err != nil {
		return fmt.Errorf("end the nodes' connections: %w", err)
	}
	return nil
}

// denyRedisCommands revokes the permission for the commands that the nodes need.
func (fi *faultInjector) denyRedisCommands(ctx context.Context, p faultPlan) error {
	return fi.withRedisChange(ctx, p, "denies the plugin's commands",
		fi.redisCommandSender(ctx, []any{"acl", "setuser", "default", "-eval", "-evalsha", "-get", "-getrange", "-set"}),
		fi.redisCommandSender(ctx, []any{"acl", "setuser", "default", "+@all"}))
}

// swapDatabase replaces the nodes' database with an empty one, and later restores it.
func (fi *faultInjector) swapDatabase(ctx context.Context, p faultPlan) error {
	swap := fi.redisCommandSender(ctx, []any{"swapdb", "0", "1"})
	return fi.withRedisChange(ctx, p, "shows an empty database", swap, func(c *serviceContainer) error {
		if err := swap(c); err != nil {
			return err
		}
		_, err := fi.w.redisCommand(ctx, c, "flushdb")
		return err
	})
}
