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

var clients = flag.String("scale.redis", "10,100", "how many instances share one Redis")

// TestRedis has ever more instances share one real Redis, in real time. They are whole but
// for the process: all of them are in this one, and share its processors.
func TestRedis(t *testing.T) {
	byClients := &table{unit: "instances that share a Redis"}
	for _, n := range numbers(t, *clients) {
		t.Run(fmt.Sprint(n), func(t *testing.T) { byClients.add(n, share(t, n)) })
	}
	t.Logf("\n%s", byClients)
	if *docs != "" && !t.Failed() {
		if err := report.Section(*docs, "make scale, Redis", byClients.brief()); err != nil {
			t.Fatal(err)
		}
	}
}

// share measures instances with one Redis and one token.
func share(t *testing.T, n int) []figure {
	var files syscall.Rlimit // Redis inherits it
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	server := redistest.Start(t, fmt.Sprint("maxclients ", files.Cur-100), "tcp-backlog 4096")
	f := &fleet{t: t, keys: 1}
	s := &study{fleet: f}
	before := memory()
	for i := range n {
		f.nodes = append(f.nodes, f.join(i, server.Socket))
	}
	for number(t, server, "connected_clients") < float64(n) {
		time.Sleep(100 * time.Millisecond)
	}
	took := f.together(f.use)
	s.note("cold: last served after the provider's 100 ms, ms", float64((took - providerTime).Milliseconds()))
	s.note("cold: acquisitions a token", float64(f.asked.Load()))
	s.note("memory of an instance, KiB", (memory()-before)*1024/float64(n))
	s.note("memory of Redis, MiB", number(t, server, "used_memory")/(1<<20))
	used := processor(t)
	time.Sleep(10 * time.Second)
	s.note("at rest: processor time of an instance, ms/s", s.each(processor(t)-used)*1000/10)
	s.note("connections of an instance", (number(t, server, "connected_clients")-1)/float64(n))
	if _, _, err := f.nodes[0].sources[0].Invalidate(t.Context()); err != nil {
		t.Error(err)
	}
	fresh := f.nodes[0].sources[0].Held().ID()
	took = s.until("hold the newer token", time.Minute, func(n *node) bool { return n.sources[0].Held().ID() == fresh })
	s.note("a newer token: all have it after, ms", float64(took.Milliseconds()))
	var all sync.WaitGroup
	for _, n := range f.nodes {
		all.Go(func() { _ = n.manager.Close(context.Background()) })
	}
	all.Wait()
	return s.figures
}

// join starts an instance that uses a Redis.
func (f *fleet) join(i int, socket string) *node {
	shared, err := redis.New(redis.Config{Options: redis.Options{Addrs: []string{socket}, DialTimeout: 30 * time.Second, ReadTimeout: 30 * time.Second}})
	if err != nil {
		f.t.Fatal(err)
	}
	n := &node{i: i}
	if n.manager, err = tokens.New(tokens.Config{Backend: shared, BackendName: "redis"}); err != nil {
		f.t.Fatal(err)
	}
	f.serve(n)
	return n
}

// number returns one of the figures that Redis tells of itself.
func number(t *testing.T, server *redistest.Server, name string) float64 {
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
	t.Fatalf("redis does not tell its %s", name)
	return 0
}
