package redis

import (
	"context"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// After Prepare, the node is subscribed, the script is loaded, and a connection is open.
//
// The test watches the node instead of the server. Redis knows a script before the node has put the
// connection back into its pool, and it counts a closed connection until it has noticed the close.
func TestPrepare_LeavesNothingToConnectFor(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	const patient = waitfor.HangTimeout
	r, err := New(Config{Options: Options{Addrs: []string{s.Addr}, DialTimeout: patient, ReadTimeout: patient}.WithoutResync()})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close(context.Background()) }()
	key := strings.Repeat("a", 64)
	r.SetKeys([]string{key})
	if n := r.dialCount.Load(); n != 0 {
		t.Errorf("New has opened %d connections", n)
	}

	r.Prepare()
	awaitPrepared(t, s, r, key)
	if memory := s.Do("INFO", "memory"); !strings.Contains(memory, "number_of_cached_scripts:1\r") {
		t.Errorf("the script is not loaded:\n%s", memory)
	}
	if _, err := r.Fill(t.Context(), key, backend.Want{}, grantToken); err != nil {
		t.Fatal(err)
	}
	if n := r.dialCount.Load(); n != 2 {
		t.Errorf("%d connections were opened, want one for the subscription and one for commands", n)
	}
}

// awaitPrepared waits until r has read key and has handled a message. Before that, a background
// read could overlap with the test's next operation, and each would need a connection.
func awaitPrepared(t *testing.T, s *redistest.Server, r *Redis, key string) {
	t.Helper()
	handled := make(chan struct{}, 1)
	r.wakeups.Store("marker", handled)
	for began := time.Now(); ; <-time.After(time.Millisecond) {
		s.Do("PUBLISH", r.channelName(), "marker")
		_, read := r.keysRead.Load(key)
		if read && len(handled) > 0 {
			return
		}
		if time.Since(began) > waitfor.HangTimeout {
			t.Fatalf("key read: %v, message handled: %v", read, len(handled) > 0)
		}
	}
}

// grantToken is a backend.FillFunc that always succeeds.
func grantToken(context.Context) (backend.Seal, error) {
	return func(gen uint64) backend.Entry {
		return backend.Entry{Gen: gen, ID: backend.NewID(), Value: []byte("token"), TTL: time.Hour}
	}, nil
}
