package redis_test

import (
	"context"
	"testing"

	"orthanc-oauth/backend"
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
