package redis_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

func TestResync_ReadsEachKeyOncePerRoundInSmallSteps(t *testing.T) {
	withDistantFleet(t, 10*time.Millisecond, redis.Options{}, func(t *testing.T, f *distantFleet) {
		const keys = 600
		f.a.SetKeys(firstKeys(keys))
		f.b.SetKeys(nil)
		time.Sleep(500 * time.Millisecond) // The steps fall on whole seconds.
		var hints atomic.Int32
		f.a.Watch(func(string, backend.Change) { hints.Add(1) })
		f.link.scripts.Store(0)
		total := int32(0)
		for range 30 {
			time.Sleep(time.Second)
			reads := f.link.scripts.Swap(0)
			if total += reads; reads > keys/10 {
				t.Errorf("%d reads in a second", reads)
			}
		}
		if total != keys {
			t.Errorf("%d reads of %d keys in 30 s", total, keys)
		}
		if hints.Load() > 0 {
			t.Error("a read that found no change has released the uploads that wait for a replacement")
		}
	})
}

func TestResync_CountsAsNeitherHitNorMiss(t *testing.T) {
	withDistantFleet(t, 10*time.Millisecond, redis.Options{}, func(t *testing.T, f *distantFleet) {
		registry := prometheus.NewRegistry()
		manager, err := tokens.Open(tokens.Config{Backend: f.a, Registerer: registry}, tokens.Server{
			Name: "pacs", Account: grantingProvider{}, Client: provider.Config{ClientID: "pacs"}, Root: func() []byte { return make([]byte, 32) },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { manager.Close(t.Context()) })
		mustToken(t, manager.Sources()[0])
		before := sumCounters(t, registry)
		time.Sleep(2 * time.Minute)
		if after := sumCounters(t, registry); after != before {
			t.Errorf("the counters of an idle node have risen from %v to %v", before, after)
		}
	})
}

func sumCounters(t *testing.T, registry *prometheus.Registry) (sum float64) {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			sum += metric.GetCounter().GetValue()
		}
	}
	return sum
}

func TestResync_RestoresWhatRedisHasLost(t *testing.T) {
	withDistantFleet(t, 10*time.Millisecond, redis.Options{}, func(t *testing.T, f *distantFleet) {
		mustFill(t, f.a, backend.Stamp{}, (&fakeProvider{}).fill)
		f.server.Do("FLUSHALL")
		time.Sleep(31 * time.Second)
		if f.server.Do("EXISTS", valueKey()) != "1" {
			t.Error("the entry has not been written back")
		}
	})
}
