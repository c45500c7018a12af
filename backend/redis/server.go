package redis

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/backend"
)

// What is held of a key lies in one hash slot: each name is that of the key's value,
// and one of these, or what cooldownSuffix returns.
const (
	suffixValue   = ""
	suffixLock    = ":lock"
	suffixBackoff = ":backoff"
	suffixFloor   = ":floor"
	suffixProbe   = ":probe"
)

func cooldownSuffix(p backend.PaceKey) string {
	if p.Doubtful {
		return ":pace:" + p.Server.String() + "d"
	}
	return ":pace:" + p.Server.String()
}

func (r *Redis) valueKey(key string) string { return r.prefix + "{" + key + "}" }

func (r *Redis) channelName() string { return r.prefix + "filled" }

// changeMessage is what the channel is told of a key: that, and who has changed it.
func (r *Redis) changeMessage(key string) string { return key + " " + r.selfID }

// rejectionHint is what the channel is told of a complaint that waits for an acquisition.
func (r *Redis) rejectionHint(key string, w backend.Want) string {
	return r.changeMessage(key) + " " + stampText(w.Stale) + " " + w.Refused.Server.String()
}

// isConfigured reports whether this node is configured for key.
func (r *Redis) isConfigured(key string) bool { return (*r.configuredKeys.Load())[key] }

// allKeys returns those that this node is configured for or holds, each once.
func (r *Redis) allKeys() []string {
	all := slices.AppendSeq(r.local.Keys(), maps.Keys(*r.configuredKeys.Load()))
	slices.Sort(all)
	return slices.Compact(all)
}

// runScript runs a script on what is held of key.
func (r *Redis) runScript(ctx context.Context, key string, script lazyScript, suffixes []string, args ...any) (reply any, err error) {
	names := make([]string, len(suffixes))
	for i, suffix := range suffixes {
		names[i] = r.valueKey(key) + suffix
	}
	err = r.runOperation(ctx, key, func(ctx context.Context) (err error) {
		reply, err = script().Run(ctx, r.client, names, args...).Result()
		return err
	})
	return reply, err
}

// runOperation runs one operation on key within its timeout, through breaker and health.
func (r *Redis) runOperation(ctx context.Context, key string, op func(ctx context.Context) error) error {
	return r.health.runThroughBreaker(key, func() error {
		bounded, cancel := context.WithTimeout(ctx, r.timeout)
		defer cancel()
		err := op(bounded)
		if err != nil && ctx.Err() != nil {
			return context.Canceled // the caller's doing, not Redis's
		}
		if cluster, ok := r.client.(*goredis.ClusterClient); ok && err != nil {
			// The library asks a dead master for up to a minute before it looks
			// who has taken its slots. This starts a look, at most five a second.
			cluster.ReloadState(ctx)
		}
		return err
	})
}

// RedirectDriverLog sends what the go-redis library logs to log, at debug level.
// The library has one logger per process and writes a line to standard error
// for every failed dial, where a Redis logs once per change of state. So this is
// for whoever owns the process, and New does not call it. A nil log discards them.
func RedirectDriverLog(log *slog.Logger) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	goredis.SetLogger(driverLog{log})
}

type driverLog struct{ log *slog.Logger }

func (d driverLog) Printf(ctx context.Context, format string, v ...any) {
	if d.log.Enabled(ctx, slog.LevelDebug) {
		d.log.DebugContext(ctx, "go-redis", "message", fmt.Sprintf(format, v...))
	}
}
