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
	{name: "Refusal_InternalFailureIsOneToo", run: internalFailureIsARefusal},
	{name: "Refusal_UnexpiredTokenIsStillServed", run: unexpiredIsServedInBackoff},
	{name: "Refusal_SuccessEndsTheBackoff", long: true, run: successEndsBackoff},
	{name: "Refusal_RetryAfterIsBounded", long: true, run: retryAfterIsBounded},
	{name: "Refusal_QuietsTheFleet", shared: true, run: refusalQuietsTheFleet},
	{name: "Refusal_OfAWayThatIsSlowToOpenIsWaitedFor", run: slowWayIsWaitedFor},
	{name: "Refusal_OfOneSlowWayMakesAnotherNodeAsk", shared: true, run: otherNodeHasAWay},
	{name: "Refusal_OperatorGoesPastSilence", run: operatorGoesPastSilence},
	{name: "Refusal_OperatorHeedsTheProvidersWord", run: operatorHeedsTheWord},
	{name: "Refusal_ClearEndsSilenceForTheFleet", run: clearEndsSilence},
	{name: "Refusal_OfAKnownClientNeedsASecondOpinion", run: knownClientIsRefused},
}

// stillRefused fails the test unless a Fill is refused.
func (f fleet) stillRefused(t *testing.T, stale backend.Stamp) {
	t.Helper()
	_ = f.refused(t, 0, stale)
}

// refused fails the test unless a Fill is refused, and returns the refusal.
func (f fleet) refused(t *testing.T, member int, stale backend.Stamp) *backend.Refusal {
	t.Helper()
	e, err := f.members[member].Fill(t.Context(), key, backend.Want{Stale: stale}, f.idp.fillOf(key))
	r, ok := errors.AsType[*backend.Refusal](err)
	if !ok {
		t.Fatalf("fill on member %d returned %v and %v, want a Refusal", member, e.Stamp, err)
	}
	return r
}

func refusalReachesEveryWaiter(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	f.idp.script(func(context.Context, int, backend.Entry) (backend.Entry, error) {
		pause(latency)
		return backend.Entry{}, &backend.Refusal{Code: "AUTH-001", RetryAfter: time.Minute}
	})
	_, errs := f.rush(t, callers, backend.Stamp{})
	for i, err := range errs {
		r, ok := errors.AsType[*backend.Refusal](err)
		if !ok || r.Code != "AUTH-001" || r.RetryAfter <= 0 || r.RetryAfter > time.Minute {
			t.Fatalf("caller %d got %v", i, err)
		}
	}
	f.calls(t, 1)
}

func refusalIsHonoured(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003", RetryAfter: 1500 * time.Millisecond}))
	f.stillRefused(t, backend.Stamp{})
	f.idp.script(grant)
	left := f.refused(t, 0, backend.Stamp{}).RetryAfter
	if left <= 0 || left > 1500*time.Millisecond {
		t.Fatalf("%v left of 1.5 s", left)
	}
	f.calls(t, 1)
	eventually(t, func() error {
		_, err := f.members[0].Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
		return err
	})
	f.calls(t, 2)
}

func refusalStartsBackoff(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	f.idp.script(refuse(backend.Refusal{Code: "NET-001"}))
	if r := f.refused(t, 0, backend.Stamp{}); r.RetryAfter <= 0 || r.RetryAfter > backend.MaxBackoff {
		t.Fatalf("a backoff of %v", r.RetryAfter)
	}
	if r := f.refused(t, 0, backend.Stamp{}); r.Code != "NET-001" {
		t.Fatalf("in backoff for %q", r.Code)
	}
	f.calls(t, 1)
}

func internalFailureIsARefusal(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	f.idp.script(func(context.Context, int, backend.Entry) (backend.Entry, error) {
		return backend.Entry{}, errors.New("no entropy")
	})
	if r := f.refused(t, 0, backend.Stamp{}); r.RetryAfter <= 0 {
		t.Fatal("an internal failure is asked for again at once")
	}
	f.stillRefused(t, backend.Stamp{})
	f.calls(t, 1)
}

func unexpiredIsServedInBackoff(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}))
	f.stillRefused(t, first.Stamp)
	if e := held(t, f.members[0], key); e.Stamp != first.Stamp {
		t.Fatalf("holds %v, want %v", e.Stamp, first.Stamp)
	}
	if e := f.fill(t, 0, backend.Stamp{}); e.Stamp != first.Stamp {
		t.Fatalf("serves %v, want %v", e.Stamp, first.Stamp)
	}
}

func successEndsBackoff(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003"}))
	var last backend.Stamp
	for range 5 {
		pause(f.refused(t, 0, last).RetryAfter + time.Second)
	}
	f.idp.script(grant)
	last = f.fill(t, 0, last).Stamp
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003"}))
	if r := f.refused(t, 0, last); r.RetryAfter > 3*backend.MinBackoff {
		t.Fatalf("the first backoff after a success is %v", r.RetryAfter)
	}
}

func retryAfterIsBounded(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003", RetryAfter: 100 * time.Hour}))
	if r := f.refused(t, 0, backend.Stamp{}); r.RetryAfter > backend.MaxRetryAfter {
		t.Fatalf("silent for %v, longer than %v", r.RetryAfter, backend.MaxRetryAfter)
	}
	f.idp.script(grant)
	pause(backend.MaxRetryAfter + time.Second)
	f.fill(t, 0, backend.Stamp{})
}

func refusalQuietsTheFleet(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}))
	f.stillRefused(t, backend.Stamp{})
	for i := range f.members {
		if r := f.refused(t, i, backend.Stamp{}); r.Code != "AUTH-003" || r.RetryAfter <= 0 {
			t.Fatal(fmt.Errorf("member %d: %w", i, r))
		}
	}
	f.calls(t, 1)
}

// opening is a way to the provider that is not open before some time has passed.
func opening(open <-chan struct{}) func(context.Context, int, backend.Entry) (backend.Entry, error) {
	reach := func(ctx context.Context) error {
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
			return backend.Entry{}, &backend.Refusal{Code: "NET-001", Reach: backend.Unreachable, Opening: true, Probe: reach}
		}
	}
}

func slowWayIsWaitedFor(t *testing.T, h Harness) {
	for _, members := range []int{1, 3} {
		f := h.fleet(t, members)
		open := make(chan struct{})
		time.AfterFunc(latency, func() { close(open) })
		f.idp.script(opening(open))
		f.fill(t, len(f.members)-1, backend.Stamp{})
		if most := f.idp.atOnce(); most > 1 {
			t.Errorf("%d members: %d calls at the same time", members, most)
		}
	}
}

// otherNodeHasAWay: whoever is asked first has none, and nobody waits for that.
func otherNodeHasAWay(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	never := opening(make(chan struct{}))
	f.idp.script(func(ctx context.Context, call int, e backend.Entry) (backend.Entry, error) {
		if call == 1 {
			return never(ctx, call, e)
		}
		return e, nil
	})
	if _, errs := f.rush(t, 1, backend.Stamp{}); errors.Join(errs...) != nil {
		t.Error(errors.Join(errs...))
	}
	f.calls(t, 2)
}

// down is the refusal of a provider that nobody gets an answer from.
var down = backend.Refusal{Code: "AUTH-003", Reach: backend.ProviderDown, RetryAfter: time.Minute}

// byHand is a Fill that an operator has asked for.
func (f fleet) byHand(t *testing.T, member int) error {
	t.Helper()
	_, err := f.members[member].Fill(t.Context(), key, backend.Want{Insists: true}, f.idp.fillOf(key))
	return err
}

// told fails the test unless all members are refused.
func (f fleet) told(t *testing.T) {
	t.Helper()
	for i := range f.members {
		_ = f.refused(t, i, backend.Stamp{})
	}
}

func operatorGoesPastSilence(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	f.idp.script(refuse(down))
	f.told(t)
	f.idp.script(late()) // so that its token has an age
	f.told(t)
	if err := f.byHand(t, len(f.members)-1); err != nil {
		t.Fatalf("an operator is refused: %v", err)
	}
	for i, m := range f.members { // each gets the token, which ends its pause: it can have the next
		var e backend.Entry
		eventually(t, func() (err error) {
			e, err = m.Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
			return err
		})
		f.fill(t, i, e.Stamp)
	}
}

func operatorHeedsTheWord(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}))
	f.told(t)
	f.idp.script(grant)
	for i, m := range f.members {
		r, ok := errors.AsType[*backend.Refusal](f.byHand(t, i))
		if !ok || r.RetryAfter <= 0 {
			t.Fatalf("member %d is told %v, want until when the pause lasts", i, r)
		}
		if err := m.Clear(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	f.told(t)
	f.calls(t, 1)
}

func clearEndsSilence(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	f.idp.script(refuse(down))
	f.told(t)
	f.idp.script(grant)
	if err := f.members[len(f.members)-1].Clear(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		_, err := f.members[0].Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
		return err
	})
	f.calls(t, 2)
}

// knownClientIsRefused has a provider of which some instances do not know the client yet.
func knownClientIsRefused(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	last := f.fill(t, 0, backend.Stamp{})
	refuseEvery := func(all bool) {
		f.idp.script(func(ctx context.Context, n int, e backend.Entry) (backend.Entry, error) {
			pause(latency)
			if all || n%2 == 0 {
				return backend.Entry{}, &backend.Refusal{Code: "AUTH-001", Client: true, RetryAfter: time.Minute}
			}
			return grant(ctx, n, e)
		})
	}
	member, binds := 0, false
	ask := func() error {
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
		if eventually(t, ask); binds {
			t.Fatal("one instance of the provider speaks for all")
		}
		f.calls(t, calls)
		pause(3*backend.MinBackoff + time.Second) // of the node that was refused
	}
	refuseEvery(true)
	if eventually(t, ask); !binds {
		t.Fatal("granted by nobody")
	}
	f.calls(t, 7)
	if e := f.fill(t, 0, backend.Stamp{}); e.Stamp != last.Stamp {
		t.Errorf("serves %v, want %v, which lives", e.Stamp, last.Stamp)
	}
}
