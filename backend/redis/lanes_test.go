package redis

import (
	"slices"
	"testing"
	"time"
)

func TestLaneQueues_WritesOvertakeReadsAndKeepTheirOrder(t *testing.T) {
	q := newLaneQueues()
	read := &scriptCall{script: readAndLockScript()}
	store := &scriptCall{script: storeScript()}
	remove := &scriptCall{script: deleteScript()}
	if !q.claimOrEnqueue(lane{}, read) {
		t.Fatal("a new lane is busy")
	}
	for _, call := range append(slices.Repeat([]*scriptCall{read}, maxBatchSize), store, remove) {
		if q.claimOrEnqueue(lane{}, call) {
			t.Fatal("a busy lane was claimed")
		}
	}
	if batch := q.takeBatch(lane{}, maxBatchSize); len(batch) != maxBatchSize || batch[0] != store || batch[1] != remove {
		t.Errorf("the first batch has %d calls, or does not begin with the writes", len(batch))
	}
	if batch := q.takeBatch(lane{}, maxBatchSize); !slices.Equal(batch, []*scriptCall{read, read}) {
		t.Errorf("the second batch has %d calls, want two reads", len(batch))
	}
	if len(q.takeBatch(lane{}, maxBatchSize)) > 0 || !q.claimOrEnqueue(lane{}, read) {
		t.Error("the lane is not free after its last batch")
	}
}

func TestNextBatchSize_FollowsTheSpeedOfRedis(t *testing.T) {
	for _, c := range []struct {
		size int
		took time.Duration
		want int
	}{
		{1, time.Millisecond, minBatchSize},
		{16, 100 * time.Millisecond, 32},
		{maxBatchSize, time.Millisecond, maxBatchSize},
		{32, 130 * time.Millisecond, 16},
		{minBatchSize, time.Second, minBatchSize},
	} {
		if got := nextBatchSize(c.size, c.took, defaultTimeout); got != c.want {
			t.Errorf("after %d calls in %v: %d, want %d", c.size, c.took, got, c.want)
		}
	}
}
