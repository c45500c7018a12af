package node

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider/aws"
)

// redisScope is the OAuth scope of Azure Managed Redis and Azure Cache for Redis.
const redisScope = "https://redis.azure.com/.default"

// redisIdentity authenticates to Redis with a cloud identity instead of a password. Its tokens are
// cached and renewed like those of a server, but only within this process: they cannot be shared
// through the Redis that they unlock.
type redisIdentity struct {
	source   *tokens.Source
	username string
	cache    *aws.Cache // nil for Azure, which uses the token as the password

	mu            sync.Mutex
	password      string // last password signed by cache
	signedAt      time.Time
	signedSession string // AWS session that signed password
}

// newRedisIdentity reuses the credentials of the DICOMweb server named by Redis.IdentityOf.
func (n *Node) newRedisIdentity(redis config.Redis) (*redisIdentity, error) {
	all := n.currentState().conf.Servers
	conf := all[slices.IndexFunc(all, func(s config.Server) bool { return s.Name == redis.IdentityOf })]
	r := &redisIdentity{username: redis.Username}
	if conf.Provider == config.ProviderAWS {
		region, err := awsRegion(conf)
		if err != nil {
			return nil, err
		}
		r.cache = &aws.Cache{Name: redis.CacheName, Region: region, User: r.username, Serverless: strings.Contains(redis.Addrs[0], ".serverless.")}
	} else {
		conf.Scope = redisScope
		if conf.Resource != "" { // Entra's v1 endpoint uses a resource instead of a scope
			conf.Resource = strings.TrimSuffix(redisScope, "/.default")
		}
	}
	conf.Name = "redis" // the name that appears in logs
	manager, err := tokens.New(tokens.Config{Backend: backend.NewMemory(nil), Log: n.cfg.Log})
	if err != nil {
		return nil, err
	}
	n.closers = append(n.closers, manager.Close)
	s := &serverState{node: n, conf: conf}
	if r.source, err = s.applyCredentials(manager); err != nil {
		return nil, err
	}
	s.startDiscovery()
	n.Watch("identity of redis", func() error {
		_, err := s.applyCredentials(manager)
		return err
	}, append(s.credentialFiles(), systemRootsPath)...)
	return r, manager.Start()
}

// credentials returns the current user name and password. It implements redis.Credentials.
func (r *redisIdentity) credentials(ctx context.Context) (username, password string, err error) {
	t, err := r.source.Token(ctx)
	if err != nil {
		return "", "", err
	}
	if r.cache == nil {
		return r.username, t.Reveal(), nil
	}
	password, err = r.signedPassword(t.Header(), time.Now())
	return r.username, password, err
}

// passwordRenewAfter is the age at which a signed password is replaced. It is late enough that
// connections rarely have to authenticate again, and well before the password expires.
const passwordRenewAfter = aws.CacheLife * 2 / 3

// signedPassword returns an ElastiCache password for session. It reuses the last password until the
// session changes or passwordRenewAfter has passed.
func (r *redisIdentity) signedPassword(session string, now time.Time) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.signedSession == session && now.Sub(r.signedAt) < passwordRenewAfter {
		return r.password, nil
	}
	password, err := r.cache.Password(session, now)
	if err == nil {
		r.password, r.signedAt, r.signedSession = password, now, session
	}
	return password, err
}
