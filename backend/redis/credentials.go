package redis

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"orthanc-oauth/internal/util/stall"
	"orthanc-oauth/internal/util/taskgroup"

	"github.com/redis/go-redis/v9/auth"
)

// defaultCredentialsInterval is how often the credentials are fetched again. Cloud credentials are
// renewed minutes before they expire.
const defaultCredentialsInterval = 10 * time.Second

// Credentials returns the current user name and password for Redis. Use it for short-lived
// passwords, and for passwords that are kept in a file.
//
// It is called for each new connection, and every [Options.CredentialsEvery]. If the result has
// changed, the open connections authenticate again.
type Credentials func(ctx context.Context) (username, password string, err error)

type userPassword struct{ username, password string }

// credentialRefresher keeps connections authenticated with the current credentials from its source.
type credentialRefresher struct {
	source   Credentials
	timeout  time.Duration // limit for one call of source
	stalls   *stall.Meter
	interval time.Duration
	log      *slog.Logger

	mu     sync.Mutex
	logins map[auth.CredentialsListener]userPassword // the credentials that each connection was last given
}

func newCredentialRefresher(o Options, log *slog.Logger) *credentialRefresher {
	return &credentialRefresher{
		source:   o.Credentials,
		timeout:  o.DialTimeout,
		stalls:   o.stalls,
		interval: cmp.Or(o.CredentialsEvery, defaultCredentialsInterval),
		log:      log,
		logins:   make(map[auth.CredentialsListener]userPassword),
	}
}

// fetchCredentials calls the source, with the dial timeout.
func (r *credentialRefresher) fetchCredentials(ctx context.Context) (userPassword, error) {
	ctx, cancel := r.stalls.WithTimeout(ctx, r.timeout)
	defer cancel()
	username, password, err := r.source(ctx)
	return userPassword{username, password}, err
}

// Subscribe implements auth.StreamingCredentialsProvider: the library calls it
// for every new connection.
func (r *credentialRefresher) Subscribe(listener auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	current, err := r.fetchCredentials(context.Background()) // go-redis passes no context
	if err != nil {
		return nil, nil, err
	}
	r.mu.Lock()
	r.logins[listener] = current
	r.mu.Unlock()
	unsubscribe := func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.logins, listener)
		return nil
	}
	return auth.NewBasicCredentials(current.username, current.password), unsubscribe, nil
}

// reauthenticate passes the current credentials to every connection that has different ones. If the
// source fails, nothing changes, and the connections stay authenticated.
func (r *credentialRefresher) reauthenticate(ctx context.Context) error {
	current, err := r.fetchCredentials(ctx)
	if err != nil {
		return err
	}
	var outdated []auth.CredentialsListener
	r.mu.Lock()
	for listener, sent := range r.logins {
		if sent != current {
			r.logins[listener] = current
			outdated = append(outdated, listener)
		}
	}
	r.mu.Unlock()
	for _, listener := range outdated {
		listener.OnNext(auth.NewBasicCredentials(current.username, current.password))
	}
	return nil
}

// reauthenticateLoop calls reauthenticate at every interval until ctx ends. It logs only the first of consecutive
// failures.
func (r *credentialRefresher) reauthenticateLoop(ctx context.Context) {
	for failing := false; taskgroup.Sleep(ctx, r.interval); {
		err := r.reauthenticate(ctx)
		if err != nil && !failing {
			r.log.Warn("cannot get new redis credentials, existing connections keep the old ones", "error", err,
				"hint", "check Redis.PasswordFile, or the cloud identity of the server that Redis.IdentityOf names")
		}
		failing = err != nil
	}
}
