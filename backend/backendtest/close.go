package backendtest

import (
	"context"
	"errors"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

var closeCases = []testCase{
	{name: "Close_IsIdempotentAndLaterCallsFail", run: closedBackendRejectsCalls},
	{name: "Close_EndsFlightsInTime", run: closeEndsFlights},
	{name: "Close_DoesNotAffectOtherMembers", shared: true, run: closeDoesNotAffectOtherMembers},
}

func (h Harness) closeNow(t testing.TB, b backend.Backend) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), h.limit(3*time.Second))
	defer cancel()
	if err := b.Close(ctx); err != nil {
		t.Fatalf("close: %v", err)
	}
}

func closedBackendRejectsCalls(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	b := f.members[0]
	e := f.mustFill(t, 0, backend.Stamp{})
	h.closeNow(t, b)
	h.closeNow(t, b)
	ctx := t.Context()
	_, get := b.Get(ctx, key)
	_, del := b.Delete(ctx, key)
	_, exists := b.Exists(ctx, key)
	_, fill := b.Fill(ctx, key, backend.Want{}, f.idp.fillOf(key))
	for name, err := range map[string]error{
		"Get": get, "Delete": del, "Exists": exists, "Fill": fill,
		"Set":     b.Set(ctx, key, sealedValue(1), lifetime),
		"Clear":   b.Clear(ctx),
		"Confirm": b.Confirm(ctx, key, e.Stamp, backend.Server{}),
	} {
		if !errors.Is(err, backend.ErrClosed) {
			t.Errorf("%s after Close: %v, want ErrClosed", name, err)
		}
	}
}

func closeEndsFlights(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	entered, markEntered := newSignal()
	f.idp.setScript(func(ctx context.Context, _ int, _ backend.Entry) (backend.Entry, error) {
		markEntered()
		<-ctx.Done()
		return backend.Entry{}, ctx.Err()
	})
	waiter := make(chan error, 1)
	go func() {
		_, err := f.members[0].Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
		waiter <- err
	}()
	<-entered
	h.closeNow(t, f.members[0])
	if err := <-waiter; err == nil {
		t.Fatal("a cancelled flight returned an entry")
	}
}

func closeDoesNotAffectOtherMembers(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	first := f.mustFillConcurrently(t, 1, backend.Stamp{})
	h.closeNow(t, f.members[0])
	for i := range f.members[1:] {
		if e := f.mustFill(t, i+1, backend.Stamp{}); e.Stamp != first.Stamp {
			t.Fatalf("member %d got %v, want %v", i+1, e.Stamp, first.Stamp)
		}
	}
	f.wantCalls(t, 1)
}
