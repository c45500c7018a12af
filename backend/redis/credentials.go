package redis

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"

	"github.com/redis/go-redis/v9/auth"
)

// defaultCredentialsInterval is how often credentials are asked for again. What a
// cloud issues is renewed minutes before its end.
const defaultCredentialsInterval = 10 * time.Second

// Credentials names a user and a password as they are now. It is asked at every
// new connection and every Options.CredentialsEvery; where the answer has
// changed, the live connections authenticate again; behind Sentinels, where the
// library cannot, no connection lives longer than four minutes. So it suits
// passwords that live shortly and those that stand in a file.
type Credentials func(ctx context.Context) (username, password string, err error)

type userPassword struct{ username, password string }

// A keeper keeps connections authenticated with what its source says now.
type credentialRefresher struct {
	source   Credentials
	timeout  time.Duration // of asking it
	interval time.Duration
	log      *slog.Logger

	mu     sync.Mutex
	logins map[auth.CredentialsListener]userPassword // what each connection has been told
}

func newCredentialRefresher(o Options, log *slog.Logger) *credentialRefresher {
	return &credentialRefresher{
		source:   o.Credentials,
		timeout:  o.DialTimeout,
		interval: cmp.Or(o.CredentialsEvery, defaultCredentialsInterval),
		log:      log,
		logins:   make(map[auth.CredentialsListener]userPassword),
	}
}

// fetchCredentials asks the source, no longer than a connection may take.
func (k *credentialRefresher) fetchCredentials(ctx context.Context) (userPassword, error) {
	ctx, cancel := context.WithTimeout(ctx, k.timeout)
	defer cancel()
	username, password, err := k.source(ctx)
	return userPassword{username, password}, err
}

// Subscribe implements auth.StreamingCredentialsProvider: the library calls it
// for every new connection.
func (k *credentialRefresher) Subscribe(listener auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	current, err := k.fetchCredentials(context.Background()) // the library hands on no context
	if err != nil {
		return nil, nil, err
	}
	k.mu.Lock()
	k.logins[listener] = current
	k.mu.Unlock()
	unsubscribe := func() error {
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.logins, listener)
		return nil
	}
	return auth.NewBasicCredentials(current.username, current.password), unsubscribe, nil
}

// reauthenticate tells the connections that were told something else than what the
// source says now. A source that fails changes nothing: the connections are
// still authenticated.
func (k *credentialRefresher) reauthenticate(ctx context.Context) error {
	current, err := k.fetchCredentials(ctx)
	if err != nil {
		return err
	}
	var outdated []auth.CredentialsListener
	k.mu.Lock()
	for listener, sent := range k.logins {
		if sent != current {
			k.logins[listener] = current
			outdated = append(outdated, listener)
		}
	}
	k.mu.Unlock()
	for _, listener := range outdated {
		listener.OnNext(auth.NewBasicCredentials(current.username, current.password))
	}
	return nil
}

// run renews until ctx ends.
func (k *credentialRefresher) run(ctx context.Context) {
	for failing := false; taskgroup.Sleep(ctx, k.interval); {
		err := k.reauthenticate(ctx)
		if err != nil && !failing {
			k.log.Warn("cannot get new redis credentials, existing connections keep the old ones", "error", err)
		}
		failing = err != nil
	}
}
