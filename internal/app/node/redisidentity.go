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

// redisScope is that of Azure Managed Redis and of Azure Cache for Redis.
const redisScope = "https://redis.azure.com/.default"

// redisIdentity gives what stands in for a password of Redis. Its tokens are this
// process's own, held and renewed as those of a server: they cannot be shared by what they
// open.
type redisIdentity struct {
	source   *tokens.Source
	username string
	cache    *aws.Cache // nil with Azure, where the token is the password

	mu            sync.Mutex
	password      string // by cache, at
	signedAt      time.Time
	signedSession string // the session
}

// newRedisIdentity borrows the identity of a DICOMweb server.
func (n *Node) newRedisIdentity(redis config.Redis) (*redisIdentity, error) {
	all := n.currentState().conf.Servers
	conf := all[slices.IndexFunc(all, func(s config.Server) bool { return s.Name == redis.IdentityOf })]
	r := &redisIdentity{username: redis.Username}
	if conf.Provider == config.AWSSessions {
		region, err := awsRegion(conf)
		if err != nil {
			return nil, err
		}
		r.cache = &aws.Cache{Name: redis.CacheName, Region: region, User: r.username, Serverless: strings.Contains(redis.Addrs[0], ".serverless.")}
	} else {
		conf.Scope = redisScope
		if conf.Resource != "" { // of Entra's v1 endpoint
			conf.Resource = strings.TrimSuffix(redisScope, "/.default")
		}
	}
	conf.Name = "redis" // in logs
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

// credentials implements redis.Credentials: user and password as they are now.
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

// passwordRenewAfter is when a password is replaced: late enough that connections do not
// authenticate all the time, and well before its end.
const passwordRenewAfter = aws.CacheLife * 2 / 3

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
