package redis_test

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/backendtest"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	redis.RedirectDriverLog(slog.New(slog.DiscardHandler))
	if status, isMember := runAsMemberIfChild(); isMember {
		os.Exit(status)
	}
	// The parallel tests mostly wait for servers and use little CPU.
	flag.Parse()
	_ = flag.Set("test.parallel", "8")
	// A go-redis pool that could not dial checks only once a second whether it has been closed.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/redis/go-redis/v9/internal/pool.(*ConnPool).tryDial"))
}

// newMember returns a backend that is configured for key and is closed when the test ends.
func newMember(t testing.TB, cfg redis.Config) *redis.Redis {
	t.Helper()
	r, err := redis.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	r.SetKeys([]string{key})
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitfor.HangTimeout)
		defer cancel()
		if err := r.Close(ctx); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return r
}

// getAsNewMember reads key with a backend that has no entry of its own. It closes that backend at
// once, because a test that polls would otherwise run hundreds of them.
func getAsNewMember(t *testing.T, cfg redis.Config) (backend.Entry, error) {
	t.Helper()
	m := newMember(t, withGenerousTimeouts(cfg))
	defer m.Close(t.Context())
	return m.Get(t.Context(), key)
}

func TestRedis_KeepsTheContract(t *testing.T) {
	t.Parallel()
	s := redistest.StartPlain(t)
	stores := 0
	harness := backendtest.Harness{
		Shared: true,
		Fleet: func(t testing.TB, n int, _ func(int) backend.Resolver) []backend.Backend {
			stores++
			cfg := configFor(s)
			cfg.Options.Addrs, cfg.Prefix = []string{cmp.Or(s.Socket, s.Addr)}, fmt.Sprintf("suite%d:", stores)
			members := make([]backend.Backend, n)
			for i := range members {
				m := newMember(t, cfg)
				m.SetKeys(backendtest.Keys())
				members[i] = m
			}
			return members
		},
	}
	backendtest.Run(t, harness)
	backendtest.RunSet(t, harness)
}

// The members have the default timeouts, which need virtual time. Their user has no channels, so every
// message is lost.
func TestRedis_KeepsTheFleetContract(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := redistest.Start(t)
	s.Do("ACL", "SETUSER", "default", "resetchannels")
	harness := backendtest.Harness{Shared: true, Bubble: true}
	harness.Fleet = func(t testing.TB, n int, _ func(int) backend.Resolver) (members []backend.Backend) {
		s.Do("FLUSHALL")
		f := startDistantFleet(t, s, n, 20*time.Millisecond, redis.Options{})
		t.Cleanup(f.link.stopConnecting)
		for _, m := range f.members {
			m.SetKeys(backendtest.FleetKeys())
			members = append(members, m)
		}
		return members
	}
	backendtest.RunFleet(t, harness, func(backend.Backend) (restore func()) { return func() {} })
}
