package redis_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
)

// startWithoutTime starts a server on which TIME fails in scripts. Users report that of ElastiCache
// Serverless: https://github.com/otovo/redis-rate-limiters/pull/11.
func startWithoutTime(t *testing.T) *redistest.Server {
	t.Helper()
	s := redistest.Start(t)
	s.Do("ACL", "SETUSER", "default", "-time")
	return s
}

func TestScripts_ShareTokensAndRefusalsWithoutTime(t *testing.T) {
	t.Parallel()
	s := startWithoutTime(t)
	first := newMember(t, configFor(s))
	second := newMember(t, configFor(s))
	exerciseAllOperations(t, first)
	p := &fakeProvider{}
	mustFill(t, first, backend.Stamp{}, p.fill)
	renewal := backend.Want{Stale: mustFill(t, second, backend.Stamp{}, p.fill).Stamp}
	first.Fill(t.Context(), key, renewal, func(context.Context) (backend.Seal, error) {
		return nil, &backend.Refusal{Code: "AUTH-001", RetryAfter: backend.MaxRetryAfter}
	})
	if _, err := second.Fill(t.Context(), key, renewal, p.fill); backend.AsRefusal(err).Code != "AUTH-001" {
		t.Errorf("got %v, want the other member's refusal", err)
	}
	p.wantCalls(t, 1)
	if inspection := first.Inspect(t.Context()); !inspection.Usable {
		t.Errorf("Redis is not usable: %s", inspection.Reason)
	}
}

func TestScripts_DelayedCommandStoresNoExpiredTokenWithoutTime(t *testing.T) {
	t.Parallel()
	s := startWithoutTime(t)
	checkDelayedCommand(t, s, newMember(t, defaultConfigFor(s)))
}

func TestScripts_OrderStringsAsGoDoes(t *testing.T) {
	t.Parallel()
	s := redistest.StartPlain(t)
	random := rand.New(rand.NewPCG(1, 2))
	newStamp := func() string {
		return fmt.Sprintf("%016x %016x%016x", random.Uint64()>>random.IntN(64), random.Uint64(), random.Uint64())
	}
	pairs := [][2]string{{"", ""}, {"", "0"}, {"", "\x00"}, {"aa", "ab"}, {"B", "a"}, {"f", "\xff"}, {"a\x00a", "a\x00b"}}
	for range 200 {
		a := newStamp()
		b := newStamp()
		common := random.IntN(len(a) + 1)
		pairs = append(pairs, [2]string{a[:16], b[:16]}, [2]string{a, a[:common] + b[common:]}, [2]string{a, a[:common]})
	}
	const script = redis.LuaPrecedes + `return tostring(precedes(ARGV[1], ARGV[2])) .. ' ' .. tostring(precedes(ARGV[2], ARGV[1]))`
	for _, pair := range pairs {
		want := fmt.Sprint(pair[0] < pair[1], pair[1] < pair[0])
		if got := s.Do("EVAL", script, "0", pair[0], pair[1]); got != want {
			t.Errorf("%q: got %s, want %s", pair, got, want)
		}
	}
}
