package redis

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// Redis allows 10,000 connections by default, and a fleet of thousands of instances may start at
// once. Each instance opens two, and closes those that it no longer uses.
func TestConnections_AreFewAndCloseWhenIdle(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	const patient, idle = waitfor.HangTimeout, pingInterval + time.Second // the subscription is used that often
	r, err := New(Config{Options: Options{Addrs: []string{s.Addr}, DialTimeout: patient, ReadTimeout: patient, idleTimeout: idle}.WithoutResync()})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close(context.Background()) }()
	var keys []string
	for i := range 5 { // keys become known one by one at start-up
		keys = append(keys, fmt.Sprintf("%064x", i))
		if err := r.Serve(keys, nil); err != nil {
			t.Fatal(err)
		}
	}
	awaitConnections(t, s, 2)
	fill := func(key string) {
		var callers sync.WaitGroup
		for range 20 {
			callers.Go(func() {
				if _, err := r.Fill(t.Context(), key, backend.Want{}, grantToken); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
	}
	fill(keys[0])
	awaitConnections(t, s, 1)
	if left := s.Do("CLIENT", "LIST", "TYPE", "pubsub"); strings.Count(left, "id=") != 1 {
		t.Errorf("the remaining connection is not the subscription: %s", s.Do("CLIENT", "LIST"))
	}
	fill(keys[1]) // the pool must not hand out a closed connection
}

// connectionCount returns the number of clients of s, without the one that runs this query.
func connectionCount(s *redistest.Server) int {
	return strings.Count(s.Do("CLIENT", "LIST"), "id=") - 1
}

func awaitConnections(t *testing.T, s *redistest.Server, want int) {
	t.Helper()
	for began := time.Now(); connectionCount(s) != want; <-time.After(20 * time.Millisecond) {
		if time.Since(began) > waitfor.HangTimeout {
			t.Fatalf("%d connections, want %d:\n%s", connectionCount(s), want, s.Do("CLIENT", "LIST"))
		}
	}
}
