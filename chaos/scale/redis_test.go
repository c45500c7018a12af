//go:build chaos

package scale

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/chaos/report"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/tokens"
)

var redisFlag = flag.String("scale.redis", "10,100", "how many instances share one Redis")

// TestRedis lets increasing numbers of instances share one real Redis, in real time. The instances
// are complete, but all run in this process and share its processors.
func TestRedis(t *testing.T) {
	byClients := &resultTable{unit: "Instances that share one Redis"}
	for _, n := range parseNumbers(t, *redisFlag) {
		t.Run(fmt.Sprint(n), func(t *testing.T) { byClients.add(n, measureRedisFleet(t, n)) })
	}
	t.Logf("\n%s", byClients)
	if *docsFlag != "" && !t.Failed() {
		if err := report.Section(*docsFlag, "suite scale, Redis", byClients.formatBrief()+subjectNote(t)); err != nil {
			t.Fatal(err)
		}
	}
}

// measureRedisFleet measures n instances that share one token through one Redis.
func measureRedisFleet(t *testing.T, n int) []measuredFigure {
	var files syscall.Rlimit // Redis inherits this limit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	server := redistest.Start(t, fmt.Sprint("maxclients ", files.Cur-100), "tcp-backlog 4096")
	f := &testFleet{t: t, keys: 1}
	s := &fleetMeasurement{testFleet: f}
	before := memoryInUse()
	for i := range n {
		f.nodes = append(f.nodes, f.startRedisNode(i, server.Socket))
	}
	for redisInfoValue(t, server, "connected_clients") < float64(n) {
		time.Sleep(100 * time.Millisecond)
	}
	took := f.timeOnAllNodes(f.useAllTokens)
	s.record("cold: last served after the provider's 100 ms, ms", float64((took - providerLatency).Milliseconds()))
	s.record("cold: token requests", float64(f.tokenRequests.Load()))
	s.record("memory of an instance, KiB", (memoryInUse()-before)*1024/float64(n))
	s.record("memory of Redis, MiB", redisInfoValue(t, server, "used_memory")/(1<<20))
	used := processCPUTime(t)
	const restSeconds = 35 // Each instance reads its token again within 30 s, which can open a connection.
	time.Sleep(restSeconds * time.Second)
	s.record("at rest: processor time of an instance, ms/s", s.secondsPerNode(processCPUTime(t)-used)*1000/restSeconds)
	s.record("connections of an instance", (redisInfoValue(t, server, "connected_clients")-1)/float64(n))
	if _, _, err := f.nodes[0].sources[0].Invalidate(t.Context()); err != nil {
		t.Error(err)
	}
	fresh := f.nodes[0].sources[0].Held().ID()
	took = s.waitUntilAll("hold the newer token", time.Minute, func(n *fleetNode) bool { return n.sources[0].Held().ID() == fresh })
	s.record("a newer token: all have it after, ms", float64(took.Milliseconds()))
	var all sync.WaitGroup
	for _, n := range f.nodes {
		all.Go(func() { _ = n.manager.Close(context.Background()) })
	}
	all.Wait()
	return s.figures
}

// startRedisNode starts an instance that uses the Redis at socket.
func (f *testFleet) startRedisNode(i int, socket string) *fleetNode {
	shared, err := redis.New(redis.Config{Options: redis.Options{Addrs: []string{socket}, DialTimeout: 30 * time.Second, ReadTimeout: 30 * time.Second}})
	if err != nil {
		f.t.Fatal(err)
	}
	n := &fleetNode{i: i}
	if n.manager, err = tokens.New(tokens.Config{Backend: shared, BackendName: "redis"}); err != nil {
		f.t.Fatal(err)
	}
	f.configureAndStart(n)
	return n
}

// redisInfoValue returns a numeric field from the output of INFO.
func redisInfoValue(t *testing.T, server *redistest.Server, name string) float64 {
	t.Helper()
	for line := range strings.Lines(server.Do("INFO", "everything")) {
		if text, found := strings.CutPrefix(strings.TrimSpace(line), name+":"); found {
			n, err := strconv.ParseFloat(text, 64)
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatalf("INFO has no field %s", name)
	return 0
}
