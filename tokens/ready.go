package tokens

import (
	"context"
	"errors"
	"fmt"

	"orthanc-oauth/internal/util/taskgroup"
)

// maxReadyLookups is how many tokens Ready fetches at a time. More would only wait for the few
// connections to a peer or to Redis.
const maxReadyLookups = 8

// Ready waits until this process can hold the fleet's tokens, and copies those that exist. It never
// requests a token. Call it before the program reports that it is ready, so that a rolling restart
// loses no token. Joining the fleet is not enough, because the servers' cache keys are derived in
// the background.
//
// An unreachable fleet is not an error, because the first member has none. A gossip member waits a
// second for its first join; to allow more time, wait for Cluster.Joined before the call. Ready fails
// if ctx ends, or if the manager is not running.
func (m *Manager) Ready(ctx context.Context) error {
	if err := m.awaitAllKeys(ctx); err != nil {
		return fmt.Errorf("the token manager is not ready: %w", err)
	}
	taskgroup.ForEach(m.log, "fetch the fleet's token", maxReadyLookups, m.cacheKeys(), func(key string) {
		_, _ = m.backend.Get(ctx, key) // The backend keeps what it finds. A missing token is requested when it is needed.
	})
	if err := m.localFlights.Usable(ctx); err != nil {
		return fmt.Errorf("the token manager is not ready: %w", err)
	}
	return nil
}

// awaitAllKeys waits until the keys of all sources are derived and registered with the backend.
func (m *Manager) awaitAllKeys(ctx context.Context) error {
	m.registerMu.Lock()
	started := m.started
	m.registerMu.Unlock()
	if !started {
		return errors.New("the calling program must call Start first")
	}
	sources := m.Sources()
	if err := m.awaitDerivations(ctx, sources, forConfiguration); err != nil {
		return err
	}
	for _, s := range sources {
		if !s.isCurrent.Load() {
			continue
		}
		if _, err := m.ensureCredentialReady(ctx, s); err != nil {
			return err
		}
	}
	return nil
}
