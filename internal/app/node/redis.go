package node

import (
	"context"
	"fmt"
	"time"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

// redisBackend adapts the Redis backend to tokenBackend.
type redisBackend struct {
	*redis.Redis
	noCluster
	identity        *redisIdentity // nil unless Redis.IdentityOf is set
	transportSuffix string         // " over TLS" or "", for the doctor's report
}

func (n *Node) newRedisBackend(conf config.Redis) (tokenBackend, error) {
	s := &redisBackend{}
	opts, err := redisOptions(conf)
	if err != nil {
		return nil, err
	}
	if conf.IdentityOf != "" {
		if s.identity, err = n.newRedisIdentity(conf); err != nil {
			return nil, fmt.Errorf("cannot log in to Redis with the identity of server %q, which Redis.IdentityOf names: %w", conf.IdentityOf, err)
		}
		opts.Credentials = s.identity.credentials
	}
	if conf.TLS {
		s.transportSuffix = " over TLS"
		opts.TLS = &redis.TLS{CAFile: conf.CAFile, CertFile: conf.CertFile, KeyFile: conf.KeyFile, ServerName: conf.ServerName, SystemCAs: &n.watcher.systemRoots.pool}
	}
	redis.RedirectDriverLog(n.cfg.Log)
	if s.Redis, err = redis.New(redis.Config{Options: opts, Prefix: conf.Prefix, Log: n.cfg.Log, Registerer: n.registry}); err != nil {
		return nil, fmt.Errorf("redis: %w", err)
	}
	return s, nil
}

// redisOptions converts the Redis section of the configuration. The password is loaded for every
// new connection, so its file or variable may change at run time.
func redisOptions(conf config.Redis) (opts redis.Options, err error) {
	opts = redis.Options{
		Mode:             conf.Mode,
		Addrs:            conf.Addrs,
		DB:               conf.DB,
		Username:         conf.Username,
		MasterName:       conf.MasterName,
		SentinelUsername: conf.SentinelUsername,
	}
	if conf.TimeoutIsSet { // Otherwise the backend's defaults apply, which allow for a distant server.
		opts.DialTimeout = conf.DialTimeout
		opts.ReadTimeout = conf.ReadTimeout
	}
	if opts.SentinelPassword, err = loadIfSet(conf.SentinelPassword); err != nil || !conf.Password.IsSet() {
		return opts, err
	}
	opts.Credentials = func(context.Context) (string, string, error) {
		password, err := conf.Password.Load()
		return conf.Username, password.Reveal(), err
	}
	_, err = conf.Password.Load() // fail now rather than at the first connection
	return opts, err
}

func (b *redisBackend) status() diagnosis.BackendStatus {
	ok, reason, since := b.State()
	st := diagnosis.BackendStatus{Name: config.BackendRedis, State: "ok"}
	if !ok {
		st.State, st.Reason = reason, b.Advice(reason)
		st.Since = time.Now().Add(-since).UTC().Format(time.RFC3339)
	}
	return st
}

// unusableRedisFinding reports that Redis fails. Most reasons are codes, such as "tls" or "oom", so the
// cause is taken from the advice instead.
func unusableRedisFinding(reason string, b *redis.Redis) doctor.Finding {
	cause, advice := b.Explain(reason)
	if isPlainWord := reason == "unreachable" || reason == "timeout"; isPlainWord {
		cause = reason
		advice = b.Advice(reason)
	}
	return doctor.Finding{Name: "redis", State: doctor.StateFailed, Observed: "Redis cannot be used, so this instance requests its own tokens: " + cause, Fix: advice}
}
