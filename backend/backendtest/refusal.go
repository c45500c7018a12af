package backendtest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

var refusalCases = []testCase{
	{name: "Refusal_ReachesEveryWaiterWithItsCode", run: refusalReachesEveryWaiter},
	{name: "Refusal_IsHonouredUntilRetryAfter", run: refusalIsHonoured},
	{name: "Refusal_WithoutRetryAfterStartsABackoff", run: refusalStartsBackoff},
	{name: "Refusal_IncludesInternalFailures", run: internalFailureIsARefusal},
	{name: "Refusal_UnexpiredTokenIsStillServed", run: unexpiredIsServedInBackoff},
	{name: "Refusal_SuccessEndsTheBackoff", long: true, run: successEndsBackoff},
	{name: "Refusal_RetryAfterIsBounded", long: true, run: retryAfterIsBounded},
	{name: "Refusal_BackoffAppliesToAllMembers", shared: true, run: refusalBindsTheFleet},
	{name: "Refusal_PendingConnectionIsAwaited", run: slowConnectionIsAwaited},
	{name: "Refusal_PendingConnectionLetsAnotherMemberRequest", shared: true, run: otherNodeReachesProvider},
	{name: "Refusal_OperatorOverridesProviderDown", run: operatorOverridesProviderDown},
	{name: "Refusal_OperatorCannotOverrideProviderRefused", run: operatorObeysProviderBackoff},
	{name: "Refusal_ClearEndsProviderDownOnAllMembers", run: clearEndsProviderDown},
	{name: "Refusal_OfAKnownClientNeedsASecondOpinion", run: knownClientIsRefused},
}

// wantFillRefused fails the test unless a Fill is refused.
func (f testFleet) wantFillRefused(t *testing.T, stale backend.Stamp) {
	t.Helper()
	_ = f.mustBeRefused(t, 0, stale)
}

// mustBeRefused fails the test unless a Fill is refused, and returns the refusal.
func (f testFleet) mustBeRefused(t *testing.T, member int, stale backend.Stamp) *backend.Refusal {
	t.Helper()
	e, err := f.members[member].Fill(t.Context(), key, backend.Want{Stale: stale}, f.idp.fillOf(key))
	r, ok := errors.AsType[*backend.Refusal](err)
	if !ok {
		t.Fatalf("fill on member %d returned %v and %v, want a Refusal", member, e.Stamp, err)
	}
	return r
}

func refusalReachesEveryWaiter(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	f.idp.setScript(func(context.Context, int, backend.Entry) (backend.Entry, error) {
		sleep(latency)
		return backend.Entry{}, &backend.Refusal{Code: "AUTH-001", RetryAfter: time.Minute}
	})
	_, errs := f.fillConcurrently(t, callers, backend.Stamp{})
	for i, err := range errs {
		r, ok := errors.AsType[*backend.Refusal](err)
		if !ok || r.Code != "AUTH-001" || r.RetryAfter <= 0 || r.RetryAfter > time.Minute {
			t.Fatalf("caller %d got %v", i, err)
		}
	}
	f.wantCalls(t, 1)
}

func refusalIsHonoured(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	const pause = 1500 * time.Millisecond
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003", RetryAfter: pause}))
	began := time.Now()
	f.wantFillRefused(t, backend.Stamp{})
	f.idp.setScript(grantAtOnce)
	h.eventually(t, func() error {
		_, err := f.members[0].Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
		r, refused := errors.AsType[*backend.Refusal](err)
		reportsRestOfPause := refused && r.RetryAfter > 0 && r.RetryAfter <= pause
		if err != nil && !reportsRestOfPause {
			t.Fatalf("got %#v during a pause of %v", err, pause)
		}
		return err
	})
	if waited := time.Since(began); waited < pause {
		t.Fatalf("a token was granted after %v of a pause of %v", waited, pause)
	}
	f.wantCalls(t, 2)
}

// wantNoCallDuringBackoff fails the test if the provider has received a second request before the
// end of a backoff. In real time, a slow machine may get here later than that.
func (f testFleet) wantNoCallDuringBackoff(t testing.TB, endsAt time.Time) {
	t.Helper()
	if calls := f.idp.callCount(); calls != 1 && time.Now().Before(endsAt) {
		t.Fatalf("%d calls to the provider during the backoff, want 1", calls)
	}
}

func refusalStartsBackoff(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	f.idp.setScript(refuseWith(backend.Refusal{Code: "NET-001"}))
	began := time.Now()
	if r := f.mustBeRefused(t, 0, backend.Stamp{}); r.RetryAfter <= 0 || r.RetryAfter > backend.MaxBackoff {
		t.Fatalf("a backoff of %v", r.RetryAfter)
	}
	if r := f.mustBeRefused(t, 0, backend.Stamp{}); r.Code != "NET-001" {
		t.Fatalf("in backoff for %q", r.Code)
	}
	f.wantNoCallDuringBackoff(t, began.Add(backend.MinBackoff))
}

func internalFailureIsARefusal(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	f.idp.setScript(func(context.Context, int, backend.Entry) (backend.Entry, error) {
		return backend.Entry{}, errors.New("no entropy")
	})
	began := time.Now()
	if r := f.mustBeRefused(t, 0, backend.Stamp{}); r.RetryAfter <= 0 {
		t.Fatal("an internal failure started no backoff")
	}
	f.wantFillRefused(t, backend.Stamp{})
	f.wantNoCallDuringBackoff(t, began.Add(backend.MinBackoff))
}

func unexpiredIsServedInBackoff(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}))
	f.wantFillRefused(t, first.Stamp)
	if e := mustGet(t, f.members[0], key); e.Stamp != first.Stamp {
		t.Fatalf("holds %v, want %v", e.Stamp, first.Stamp)
	}
	if e := f.mustFill(t, 0, backend.Stamp{}); e.Stamp != first.Stamp {
		t.Fatalf("serves %v, want %v", e.Stamp, first.Stamp)
	}
}

func successEndsBackoff(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003"}))
	var last backend.Stamp
	for range 5 {
		sleep(f.mustBeRefused(t, 0, last).RetryAfter + time.Second)
	}
	f.idp.setScript(grantAtOnce)
	last = f.mustFill(t, 0, last).Stamp
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003"}))
	if r := f.mustBeRefused(t, 0, last); r.RetryAfter > 3*backend.MinBackoff {
		t.Fatalf("the first backoff after a success is %v", r.RetryAfter)
	}
}

func retryAfterIsBounded(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003", RetryAfter: 100 * time.Hour}))
	if r := f.mustBeRefused(t, 0, backend.Stamp{}); r.RetryAfter > backend.MaxRetryAfter {
		t.Fatalf("the backoff lasts %v, longer than %v", r.RetryAfter, backend.MaxRetryAfter)
	}
	f.idp.setScript(grantAtOnce)
	sleep(backend.MaxRetryAfter + time.Second)
	f.mustFill(t, 0, backend.Stamp{})
}

func refusalBindsTheFleet(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}))
	f.wantFillRefused(t, backend.Stamp{})
	for i := range f.members {
		if r := f.mustBeRefused(t, i, backend.Stamp{}); r.Code != "AUTH-003" || r.RetryAfter <= 0 {
			t.Fatal(fmt.Errorf("member %d: %w", i, r))
		}
	}
	f.wantCalls(t, 1)
}

// slowConnection returns a script for a provider whose connection attempt stays pending until open
// is closed.
func slowConnection(open <-chan struct{}) func(context.Context, int, backend.Entry) (backend.Entry, error) {
	probe := func(ctx context.Context) error {
		select {
		case <-open:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return func(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		select {
		case <-open:
			return e, nil
		default:
			return backend.Entry{}, &backend.Refusal{Code: "NET-001", Reach: backend.Unreachable, Opening: true, Probe: probe}
		}
	}
}

func slowConnectionIsAwaited(t *testing.T, h Harness) {
	for _, members := range []int{1, 3} {
		f := h.newFleet(t, members)
		open := make(chan struct{})
		time.AfterFunc(latency, func() { close(open) })
		f.idp.setScript(slowConnection(open))
		f.mustFill(t, len(f.members)-1, backend.Stamp{})
		if peak := f.idp.peakConcurrency(); peak > 1 {
			t.Errorf("%d members: %d calls at the same time", members, peak)
		}
	}
}

// otherNodeReachesProvider lets the first node's connection attempt hang forever. No caller may
// wait for it.
func otherNodeReachesProvider(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	never := slowConnection(make(chan struct{}))
	f.idp.setScript(func(ctx context.Context, call int, e backend.Entry) (backend.Entry, error) {
		if call == 1 {
			return never(ctx, call, e)
		}
		return e, nil
	})
	if _, errs := f.fillConcurrently(t, 1, backend.Stamp{}); errors.Join(errs...) != nil {
		t.Error(errors.Join(errs...))
	}
	f.wantCalls(t, 2)
}

// providerDown is the refusal for a provider that responds to no node.
var providerDown = backend.Refusal{Code: "AUTH-003", Reach: backend.ProviderDown, RetryAfter: time.Minute}

// fillAsOperator calls Fill on behalf of an operator.
func (f testFleet) fillAsOperator(t *testing.T, member int) error {
	t.Helper()
	_, err := f.members[member].Fill(t.Context(), key, backend.Want{Insists: true}, f.idp.fillOf(key))
	return err
}

// wantAllRefused fails the test unless a Fill is refused on every member.
func (f testFleet) wantAllRefused(t *testing.T) {
	t.Helper()
	for i := range f.members {
		_ = f.mustBeRefused(t, i, backend.Stamp{})
	}
}

func operatorOverridesProviderDown(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	f.idp.setScript(refuseWith(providerDown))
	f.wantAllRefused(t)
	f.idp.setScript(grantAfterLatency()) // so that the token has a known age
	f.wantAllRefused(t)
	if err := f.fillAsOperator(t, len(f.members)-1); err != nil {
		t.Fatalf("an operator is refused: %v", err)
	}
	for i, m := range f.members { // The new token ends the backoff on every member, so each member can renew it.
		var e backend.Entry
		h.eventually(t, func() (err error) {
			e, err = m.Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
			return err
		})
		f.mustFill(t, i, e.Stamp)
	}
}

func operatorObeysProviderBackoff(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}))
	f.wantAllRefused(t)
	f.idp.setScript(grantAtOnce)
	for i, m := range f.members {
		r, ok := errors.AsType[*backend.Refusal](f.fillAsOperator(t, i))
		if !ok || r.RetryAfter <= 0 {
			t.Fatalf("member %d got %v, want a refusal with the remaining backoff", i, r)
		}
		if err := m.Clear(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	f.wantAllRefused(t)
	f.wantCalls(t, 1)
}

func clearEndsProviderDown(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	f.idp.setScript(refuseWith(providerDown))
	f.wantAllRefused(t)
	f.idp.setScript(grantAtOnce)
	if err := f.members[len(f.members)-1].Clear(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.eventually(t, func() error {
		_, err := f.members[0].Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
		return err
	})
	f.wantCalls(t, 2)
}

// knownClientIsRefused checks a provider of which only some replicas refuse a client that has
// worked before. One such refusal must not make the whole fleet back off.
func knownClientIsRefused(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	last := f.mustFill(t, 0, backend.Stamp{})
	refuseEvery := func(all bool) {
		f.idp.setScript(func(ctx context.Context, n int, e backend.Entry) (backend.Entry, error) {
			sleep(latency)
			if all || n%2 == 0 {
				return backend.Entry{}, &backend.Refusal{Code: "AUTH-001", Client: true, RetryAfter: time.Minute}
			}
			return grantAtOnce(ctx, n, e)
		})
	}
	member, binds := 0, false
	fillOnNextMember := func() error {
		member = (member + 1) % len(f.members)
		e, err := f.members[member].Fill(t.Context(), key, backend.Want{Stale: last.Stamp}, f.idp.fillOf(key))
		if r, ok := errors.AsType[*backend.Refusal](err); ok && r.RetryAfter > 30*time.Second {
			binds = true
			return nil
		}
		if err == nil {
			last = e
		}
		return err
	}
	refuseEvery(false)
	for calls := 3; calls <= 5; calls += 2 {
		if h.eventually(t, fillOnNextMember); binds {
			t.Fatal("a refusal by one provider instance bound the whole fleet")
		}
		f.wantCalls(t, calls)
		sleep(3*backend.MinBackoff + time.Second) // outlasts the backoff of the node that was refused
	}
	refuseEvery(true)
	if h.eventually(t, fillOnNextMember); !binds {
		t.Fatal("two refusals did not bind the fleet")
	}
	f.wantCalls(t, 7)
	if e := f.mustFill(t, 0, backend.Stamp{}); e.Stamp != last.Stamp {
		t.Errorf("serves %v, want the unexpired %v", e.Stamp, last.Stamp)
	}
}
