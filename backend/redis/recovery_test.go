package redis_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/util/noretry"
)

// After the third probe, the next is scheduled at least 8 s later, and a caller without a token
// brings it forward. Only such an early probe finds the provider, so it does not matter if a slow
// machine misses one chance.
func TestRecovery_CallerWithoutATokenCausesAnEarlyProbe(t *testing.T) {
	t.Parallel()
	m := newMember(t, configFor(redistest.StartPlain(t)))
	var probes atomic.Int32
	var isBack atomic.Bool
	var probedAt time.Time
	probe := func(context.Context) error {
		pause := time.Since(probedAt)
		probedAt = time.Now()
		if probes.Add(1) > 3 {
			if pause < 4*time.Second {
				t.Errorf("a probe came after %v, want at least 4 s", pause)
			}
			isBack.Store(pause < 8*time.Second)
		}
		return errorUnless(isBack.Load(), "connection refused")
	}
	fill := func(context.Context) (backend.Seal, error) {
		if isBack.Load() {
			return sealOf(backend.NewID(), lifetime), nil
		}
		return nil, &backend.Refusal{Code: "NET-002", Reach: backend.Unreachable, Probe: probe}
	}
	if _, err := m.Fill(t.Context(), key, backend.Want{}, fill); err == nil {
		t.Fatal("got a token from an unreachable provider")
	}
	eventually(t, func() error { return errorUnless(probes.Load() >= 3, "the third probe is missing") })
	eventually(t, func() error {
		_, err := m.Fill(t.Context(), key, backend.Want{}, fill)
		return err
	})
}

// A node has no caller while another node's backoff is running. Its own failure afterwards must not
// begin the outage anew, or a large fleet would send a burst of requests for each of its nodes.
func TestRecovery_IdleNodeContinuesTheOutageOfTheFleet(t *testing.T) {
	s := redistest.StartPlain(t)
	idle, busy := newMember(t, configFor(s)), newMember(t, configFor(s))
	_, _ = busy.Fill(t.Context(), key, backend.Want{}, func(context.Context) (backend.Seal, error) {
		return nil, &backend.Refusal{Code: "AUTH-003", Reach: backend.ProviderDown, RetryAfter: time.Minute}
	})
	read := make(chan struct{}, 1)
	idle.Watch(func(string, backend.Change) {
		select {
		case read <- struct{}{}:
		default:
		}
	})
	_, _ = idle.Get(t.Context(), key) // a member subscribes at its first use
	eventually(t, func() error {
		s.Do("PUBLISH", prefix+"filled", key+" another-node")
		return errorUnless(len(read) > 0, "the idle node has not read the key")
	})
	s.Do("DEL", valueKey()+":backoff") // as if it had expired

	began := time.Now()
	_, err := idle.Fill(t.Context(), key, backend.Want{}, func(ctx context.Context) (backend.Seal, error) {
		if !noretry.IsSet(ctx) {
			t.Error("the token request may be retried")
		}
		return nil, &backend.Refusal{Code: "AUTH-003", Reach: backend.Unanswered}
	})
	if r, ok := errors.AsType[*backend.Refusal](err); !ok || r.Reach != backend.ProviderDown || r.RetryAfter+time.Since(began) < 4*time.Second {
		t.Errorf("got %#v, want a backoff of about 5 s for the fleet", err)
	}
}
