package redis

import (
	"context"
	"hash/maphash"
	"slices"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// defaultResyncInterval is how often a node reads each of its keys without being told to. It limits
	// how long the node uses a deleted token if a message is lost, or if an ACL denies the channel.
	defaultResyncInterval = 30 * time.Second
	// resyncSteps is the number of steps over which those reads are spread. One step then fits into a
	// batch, so a read that a message asks for does not wait for a whole round.
	resyncSteps = 30
)

// runResync reads each configured or held key once per interval, until ctx ends.
func (r *Redis) runResync(ctx context.Context) {
	seed := maphash.MakeSeed() // Each node reads a key at another time.
	tick := time.NewTicker(r.resyncInterval / resyncSteps)
	defer tick.Stop()
	for step := uint64(0); ; step = (step + 1) % resyncSteps {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if ok, reason, _ := r.State(); !ok && !readsStillWork(reason) {
			continue // The node reads its keys when the outage ends.
		}
		keys := slices.DeleteFunc(r.configuredAndHeldKeys(), func(key string) bool {
			return maphash.String(seed, key)%resyncSteps != step
		})
		taskgroup.ForEach(r.health.log, "read key again", maxBatchSize, keys, func(key string) { r.readAndWriteBack(ctx, key) })
	}
}
