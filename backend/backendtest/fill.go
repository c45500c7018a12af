package backendtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

// callers is the number of concurrent callers on one node that wait for the same token.
const callers = 200

// latency is the provider's response time in the cases that are about waiting.
const latency = 100 * time.Millisecond

var fillCases = []testCase{
	{name: "Fill_ConcurrentCallersCostOneRequest", run: manyCallersOneAcquisition},
	{name: "Fill_LiveEntryCostsNoRequest", run: liveEntryCostsNoCall},
	{name: "Fill_StoresTheGrantedEntry", run: fillStoresTheGrantedEntry},
	{name: "Fill_LateCallerGetsTheNewerEntry", run: lateCallerGetsTheNewerEntry},
	{name: "Fill_StaleResultOfAJoinedFlightCausesAnotherRequest", run: staleFlightResultCausesAnotherAcquisition},
	{name: "Fill_GenerationsGrow", run: generationsGrow},
	{name: "Fill_RepeatedTokenKeepsItsID", run: repeatedTokenKeepsID},
	{name: "Fill_FlightOutlivesACancelledCaller", run: flightOutlivesCancelledCaller},
	{name: "Fill_CancelledCallerStartsNothing", run: cancelledCallerStartsNothing},
	{name: "Fill_PanicIsAnErrorForEveryWaiter", run: panicIsAnError},
	{name: "Fill_KeysDoNotWaitForEachOther", run: keysAreIndependent},
	{name: "Fill_ExpiredTokenIsRequestedAgain", run: expiredIsAcquiredAgain},
	{name: "Fill_ColdFleetCostsOneRequest", shared: true, run: coldFleetOneAcquisition},
	{name: "Fill_RenewalOnAllMembersCostsOneRequest", shared: true, run: sameStaleOneAcquisition},
	{name: "Fill_TokenOfAnotherMemberCostsNoRequest", shared: true, run: othersTokenCostsNoCall},
	{name: "Fill_LateResponseIsUsed", long: true, run: lateResponseIsUsed},
}

// fillConcurrently calls Fill n times at once on every member, and returns each call's result.
func (f testFleet) fillConcurrently(t *testing.T, n int, stale backend.Stamp) ([]backend.Entry, []error) {
	t.Helper()
	entries, errs := make([]backend.Entry, n*len(f.members)), make([]error, n*len(f.members))
	var wg sync.WaitGroup
	for i := range entries {
		wg.Go(func() {
			entries[i], errs[i] = f.members[i%len(f.members)].Fill(t.Context(), key, backend.Want{Stale: stale}, f.idp.fillOf(key))
		})
	}
	wg.Wait()
	return entries, errs
}

// mustFillConcurrently is like fillConcurrently, but requires every caller to get the same entry,
// and returns it.
func (f testFleet) mustFillConcurrently(t *testing.T, n int, stale backend.Stamp) backend.Entry {
	t.Helper()
	entries, errs := f.fillConcurrently(t, n, stale)
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("some of %d callers failed: %v", len(entries), err)
	}
	for i, e := range entries {
		if e.Stamp != entries[0].Stamp || !bytes.Equal(e.Value, entries[0].Value) {
			t.Fatalf("caller %d got %v, caller 0 %v", i, e.Stamp, entries[0].Stamp)
		}
	}
	return entries[0]
}

func manyCallersOneAcquisition(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	f.idp.setScript(grantAfterLatency())
	f.mustFillConcurrently(t, callers, backend.Stamp{})
	f.wantCalls(t, 1)
}

func liveEntryCostsNoCall(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	for range 5 {
		if e := f.mustFill(t, 0, backend.Stamp{}); e.Stamp != first.Stamp {
			t.Fatalf("got %v, want %v", e.Stamp, first.Stamp)
		}
	}
	f.wantCalls(t, 1)
}

func fillStoresTheGrantedEntry(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	var made backend.Entry
	f.idp.setScript(func(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		made = e
		return e, nil
	})
	e := f.mustFill(t, 0, backend.Stamp{})
	got := mustGet(t, f.members[0], key)
	if e.ID != made.ID || got.Stamp != e.Stamp {
		t.Fatalf("fill made %v, Fill returned %v, Get %v", made.ID, e.Stamp, got.Stamp)
	}
	if !bytes.Equal(e.Value, made.Value) || !bytes.Equal(got.Value, made.Value) {
		t.Fatal("the sealed value was altered")
	}
	if e.TTL > made.TTL || got.TTL > made.TTL {
		t.Fatalf("an entry with a lifetime of %v has the TTLs %v and %v", made.TTL, e.TTL, got.TTL)
	}
}

func lateCallerGetsTheNewerEntry(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	last := len(f.members) - 1
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustFill(t, 0, first.Stamp)
	f.wantCalls(t, 2)
	if e := f.mustFill(t, last, first.Stamp); e.Stamp != second.Stamp {
		t.Fatalf("the caller with the first token got %v, want %v", e.Stamp, second.Stamp)
	}
	f.wantCalls(t, 2)
}

// A caller without a token starts a flight. A second caller joins it, but already regards the
// flight's result as stale, so it needs another acquisition.
func staleFlightResultCausesAnotherAcquisition(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	b := f.members[0]
	release, entered := make(chan struct{}), make(chan backend.Stamp, 1)
	f.idp.setScript(func(ctx context.Context, call int, e backend.Entry) (backend.Entry, error) {
		if call > 1 {
			return e, nil
		}
		entered <- backend.Stamp{Gen: 1, ID: e.ID} // the first generation of an empty store
		select {
		case <-release:
		case <-ctx.Done():
		}
		return e, ctx.Err()
	})
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = b.Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key)) })
	stale := <-entered
	var got backend.Entry
	var err error
	wg.Go(func() { got, err = b.Fill(t.Context(), key, backend.Want{Stale: stale}, f.idp.fillOf(key)) })
	sleep(pollInterval)
	close(release)
	wg.Wait()
	if err != nil || !got.Newer(stale) {
		t.Fatalf("got %v and %v, want newer than %v", got.Stamp, err, stale)
	}
	f.wantCalls(t, 2)
}

func generationsGrow(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	var last backend.Entry
	for i := range 6 {
		e := f.mustFill(t, i%len(f.members), last.Stamp)
		if e.Gen <= last.Gen {
			t.Fatalf("generation %d after %d", e.Gen, last.Gen)
		}
		last = e
	}
	f.wantCalls(t, 6)
}

func repeatedTokenKeepsID(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	f.idp.setScript(func(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		e.ID = first.ID
		return e, nil
	})
	second := f.mustFill(t, 0, first.Stamp)
	if got := mustGet(t, f.members[0], key); second.ID != first.ID || got.Stamp != second.Stamp {
		t.Fatalf("repeat of %v: Fill returned %v, Get %v", first.Stamp, second.Stamp, got.Stamp)
	}
}

func flightOutlivesCancelledCaller(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	b := f.members[0]
	entered, markEntered := newSignal()
	release := make(chan struct{})
	var flight atomic.Pointer[context.Context] // of the first fill
	f.idp.setScript(func(ctx context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		flight.CompareAndSwap(nil, &ctx)
		markEntered()
		select {
		case <-release:
			return e, nil
		case <-ctx.Done():
			return backend.Entry{}, ctx.Err()
		}
	})
	ctx, cancel := context.WithCancel(t.Context())
	gone := make(chan error, 1)
	go func() {
		_, err := b.Fill(ctx, key, backend.Want{}, f.idp.fillOf(key))
		gone <- err
	}()
	<-entered
	cancel()
	if err := <-gone; !errors.Is(err, context.Canceled) {
		t.Fatalf("the cancelled caller got %v", err)
	}
	if errors.Is((*flight.Load()).Err(), context.Canceled) {
		t.Fatal("the backend passes the caller's context to the fill, so one caller can cancel the token request of all others; give the fill a context of the backend, as backend.Flights does")
	}
	close(release)
	f.mustFill(t, 0, backend.Stamp{})
	f.wantCalls(t, 1)
}

func cancelledCallerStartsNothing(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := f.members[0].Fill(ctx, key, backend.Want{}, f.idp.fillOf(key)); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want the context's error", err)
	}
	f.wantCalls(t, 0)
}

func panicIsAnError(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	entered := make(chan struct{}, callers)
	f.idp.setScript(func(context.Context, int, backend.Entry) (backend.Entry, error) {
		entered <- struct{}{}
		sleep(latency)
		panic("a bug in the fill")
	})
	_, errs := f.fillConcurrently(t, callers, backend.Stamp{})
	for i, err := range errs {
		if err == nil {
			t.Fatalf("caller %d got an entry from a fill that panicked", i)
		}
	}
	f.idp.setScript(grantAtOnce)
	h.eventually(t, func() error {
		_, err := f.members[0].Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
		return err
	})
}

func keysAreIndependent(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	b := f.members[0]
	entered, markEntered := newSignal()
	release := make(chan struct{})
	f.idp.setScript(func(ctx context.Context, call int, e backend.Entry) (backend.Entry, error) {
		if call > 1 {
			return e, nil
		}
		markEntered()
		select {
		case <-release:
		case <-ctx.Done():
		}
		return e, ctx.Err()
	})
	slow := make(chan error, 1)
	go func() {
		_, err := b.Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
		slow <- err
	}()
	<-entered
	if _, err := b.Fill(t.Context(), keyOf(1), backend.Want{}, f.idp.fillOf(keyOf(1))); err != nil {
		t.Fatalf("fill of another key: %v", err)
	}
	select {
	case err := <-slow:
		t.Fatalf("the slow fill ended first, with %v", err)
	default:
	}
	close(release)
	if err := <-slow; err != nil {
		t.Fatalf("slow fill: %v", err)
	}
}

func expiredIsAcquiredAgain(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	b := f.members[0]
	mustSet(t, b, key, sealedValue(1), 300*time.Millisecond)
	h.eventually(t, func() error {
		e, err := b.Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key))
		if err == nil && f.idp.callCount() == 0 {
			return fmt.Errorf("the first entry has %v left", e.TTL)
		}
		return err
	})
	f.wantCalls(t, 1)
}

func coldFleetOneAcquisition(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	f.idp.setScript(grantAfterLatency())
	f.mustFillConcurrently(t, callers, backend.Stamp{})
	f.wantCalls(t, 1)
}

func sameStaleOneAcquisition(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	first := f.mustFillConcurrently(t, 5, backend.Stamp{})
	f.idp.setScript(grantAfterLatency())
	if e := f.mustFillConcurrently(t, 20, first.Stamp); !e.Newer(first.Stamp) {
		t.Fatalf("%v is not newer than %v", e.Stamp, first.Stamp)
	}
	f.wantCalls(t, 2)
}

func othersTokenCostsNoCall(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	first := f.mustFill(t, 0, backend.Stamp{})
	for i := range f.members {
		if e := f.mustFill(t, i, backend.Stamp{}); e.Stamp != first.Stamp {
			t.Fatalf("member %d got %v, want %v", i, e.Stamp, first.Stamp)
		}
	}
	f.wantCalls(t, 1)
}

func lateResponseIsUsed(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	f.idp.setScript(func(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		sleep(backend.FlightBudget * 3 / 2)
		return e, nil
	})
	began := time.Now()
	if _, err := f.members[0].Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the first got %v after %v", err, time.Since(began))
	}
	if took := time.Since(began); took > backend.FlightBudget+time.Second {
		t.Errorf("the first waited %v", took)
	}
	for i := range f.members {
		f.mustFill(t, i, backend.Stamp{})
	}
	f.wantCalls(t, 1)
}
