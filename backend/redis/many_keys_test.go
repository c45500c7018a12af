package redis_test

import (
	"testing"
	"time"

	"orthanc-oauth/backend/redis"
)

// At this distance, every pipeline takes too long for the next one to grow.
func TestBatch_SmallestPipelinesServeManyKeysInTime(t *testing.T) {
	withDistantFleet(t, 115*time.Millisecond, redis.Options{}, func(t *testing.T, f *distantFleet) {
		keys := firstKeys(300)
		f.a.SetKeys(keys)
		time.Sleep(20 * time.Second) // The first pings open the connections.
		p := &fakeProvider{delay: 200 * time.Millisecond}
		mustFillAll(t, keys, nil, p, f.a)
		p.wantCalls(t, len(keys))
		f.wantNoWarning(t)
	})
}
