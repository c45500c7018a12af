package gossip

import (
	"context"
	"fmt"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/localonly"
)

// Get implements backend.Backend. It checks the local store first, and then a few peers that should
// hold a copy.
func (g *Gossip) Get(ctx context.Context, key string) (backend.Entry, error) {
	if err := g.requesterFlights.Usable(ctx); err != nil {
		return backend.Entry{}, err
	}
	if _, ok := g.store.Get(key); !ok {
		g.awaitFleet(ctx, key)
		g.peekPeers(ctx, key, backend.Want{}, peekToRead)
	}
	if e, ok := g.store.Get(key); ok {
		return e, nil
	}
	return backend.Entry{}, backend.ErrMiss
}

// Exists implements backend.Backend.
func (g *Gossip) Exists(ctx context.Context, key string) (bool, error) {
	return backend.Held(g.Get(ctx, key))
}

// Set implements [backend.Backend], which states its limits. The value stays on this member unless
// Serve has listed the key.
func (g *Gossip) Set(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	if err := g.requesterFlights.Usable(ctx); err != nil {
		return err
	}
	g.awaitFleet(ctx, key)
	g.peekPeers(ctx, key, unsatisfiable, peekToSupersede)
	replaced := backend.Floor{Gen: g.store.Highest(key), TTL: backend.MaxTTL}
	if err := g.store.Set(key, value, ttl); err != nil {
		return err
	}
	if !g.canShare(key) {
		g.unsharedWarning.Do(func() {
			g.cfg.Log.Warn("a cached value is not shared with the fleet; further such values are not logged",
				"hint", "the calling program must use a key of 64 lower-case hexadecimal digits, and pass it to Serve with credentials")
		})
	}
	g.pushValueToPeers(ctx, key)
	// Without a floor, a peer that has missed the new value would bring the replaced one back when
	// the new one expires. The floor follows the value, so that no reader finds the key empty.
	if g.store.Raise(key, replaced) {
		g.pushFloorToPeers(ctx, key)
	}
	return nil
}

// canShare reports whether this node can exchange the entries of key with its peers.
func (g *Gossip) canShare(key string) bool {
	_, isResolved := g.credentials().Resolve(key)
	return isResolved && g.configuredKeys.has(key) && g.credentials().MAC(key) != nil
}

// Delete implements backend.Backend. If no peer responds, it deletes the key locally, logs a
// warning and succeeds.
func (g *Gossip) Delete(ctx context.Context, key string) (bool, error) { return g.deleteKeys(ctx, key) }

// Clear implements backend.Backend. It deletes every key that this node holds or is configured for.
func (g *Gossip) Clear(ctx context.Context) error {
	if _, err := g.deleteKeys(ctx, g.configuredKeys.unionWith(g.store.Keys())...); err != nil {
		return fmt.Errorf("not all tokens were deleted, so the others stay in use until the cache is cleared again: %w", err)
	}
	return nil
}

// deleteKeys deletes keys, and reports whether any had a live entry. It peeks at the peers first, so
// that the floor (delete tombstone) rises above their entries too.
func (g *Gossip) deleteKeys(ctx context.Context, keys ...string) (existed bool, err error) {
	g.awaitFleet(ctx, keys...)
	localDeletes := 0
	for _, key := range keys {
		if err := g.requesterFlights.Usable(ctx); err != nil {
			return false, err
		}
		expectsResponse := g.isCutOff() || g.hasPeerWithKey(key)
		_, responses := g.peekPeers(ctx, key, unsatisfiable, peekToSupersede)
		if err := ctx.Err(); err != nil {
			return false, err
		}
		if expectsResponse && responses == 0 {
			localDeletes++
		}
		existed = g.store.Delete(key) || existed
		g.pushFloorToPeers(ctx, key)
	}
	if localDeletes > 0 {
		localonly.Mark(ctx)
		g.cfg.Log.Warn("no peer responded, so tokens were deleted only on this instance; other instances may still use them", "keys", localDeletes,
			"hint", "invalidate or clear the tokens again when this instance is connected to its peers")
	}
	return existed, nil
}
