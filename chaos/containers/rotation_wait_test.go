//go:build chaos

package containers

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/chaos/storm"
	"orthanc-oauth/internal/testkit/proctest"
)

// rotationTimeout is how long the nodes may take to follow one step of a rotation.
const rotationTimeout = 90 * time.Second

// awaitRotationStep waits until check succeeds. The time in which another fault keeps an Orthanc down
// does not count, because a rollback on a slow machine can take longer than rotationTimeout. The wait
// still ends, because each of those faults has its own timeouts.
func (w *testWorld) awaitRotationStep(ctx context.Context, check func(context.Context) error) error {
	began := w.timeline.Now()
	return proctest.Eventually(ctx, math.MaxInt64, func(ctx context.Context) error {
		err := check(ctx)
		if err != nil && w.unreservedTimeSince(began) >= rotationTimeout {
			return proctest.Permanent(fmt.Errorf("not finished after %s in which no fault kept an Orthanc down: %w", formatSeconds(rotationTimeout), err))
		}
		return err
	})
}

// unreservedTimeSince adds up the time in which no fault had reserved a node.
func (w *testWorld) unreservedTimeSince(from time.Duration) (total time.Duration) {
	until := w.timeline.Now()
	for _, m := range slices.Backward(w.timeline.During(from, until)) {
		if len(m.Running) == 0 {
			total += until - max(m.At, from)
		}
		until = m.At
	}
	return total
}

// The nodes stay down after the rollback, as they do if it fails. That must not prolong the wait.
func TestRotation_DoesNotCountTheTimeOfARollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rollback = 138 * time.Second
		w := newWorldWithoutContainers()
		time.Sleep(time.Hour)
		time.AfterFunc(10*time.Second, func() {
			_, free, _ := storm.New(w.timeline).Take(0, orthancCount)
			time.AfterFunc(rollback, free)
		})
		began := time.Now()
		oldKey := errors.New("old key")
		err := w.awaitRotationStep(t.Context(), func(context.Context) error { return oldKey })
		if took := time.Since(began).Truncate(time.Second); took != rollback+rotationTimeout || !errors.Is(err, oldKey) {
			t.Errorf("the wait ended after %v, want %v: %v", took, rollback+rotationTimeout, err)
		}
	})
}
