package backendtest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

var complaintCases = []testCase{
	{name: "Complaint_ReplacesAndTheNewOneIsServed", run: complaintReplaces},
	{name: "Complaint_RefusedTokenStaysWhereNothingReplacesIt", run: refusedTokenStays},
	{name: "Complaint_LateOneAdoptsTheNewToken", run: lateComplaintAdopts},
	{name: "Complaint_SameBytesAgainArePaced", run: sameBytesArePaced},
	{name: "Complaint_AfterOtherBytesTheRefusedOnesMayComeBack", run: otherBytesBetween},
	{name: "Complaint_IsPacedUntilConfirmed", run: pacedUntilConfirmed},
	{name: "Complaint_ConfirmationMayComeWithTheNextOne", run: confirmedByTheNext},
	{name: "Complaint_ConfirmationOfAnOlderTokenEndsNoPause", run: lateConfirmation},
	{name: "Complaint_OfAServerThatTookTheTokenNeverWaitsForOthers", run: ownPause},
	{name: "Complaint_AboutATokenThatIsDueIsNotPaced", run: dueIsNotPaced},
	{name: "Complaint_AboutADeletedTokenIsNotPaced", run: deletedIsNotPaced},
	{name: "Complaint_WhatWasUnderWayBeforeIsNotPaced", run: underWayIsNotPaced},
	{name: "Complaint_AFailedTryDoesNotPace", run: failedTryDoesNotPace},
	{name: "Complaint_PacesNobodyWhoDoesNotComplain", run: pacesNoOthers},
	{name: "Complaint_NeverWaitsItsTurn", run: neverWaitsItsTurn, long: true},
	{name: "Complaint_PauseEndsAndDoubles", long: true, run: pauseDoubles},
	{name: "Complaint_DoubtfulPauseGrowsToTheLifeOfTheToken", long: true, run: doubtfulPause},
	{name: "Complaint_FleetRefusedAtOnceOneAcquisition", shared: true, run: fleetRefusedAtOnce},
	{name: "Complaint_EveryMemberLearnsOfTheNewToken", shared: true, run: membersLearn},
	{name: "Complaint_OfAnotherMemberIsPacedToo", shared: true, run: pacedForAll},
}

// The servers that complain.
var x, y = backend.Server{'x'}, backend.Server{'y'}

// complaint is the question of a caller whose token a server refused that had
// taken it.
func complaint(stale backend.Stamp, server backend.Server) backend.Want {
	return backend.Want{Stale: stale, Refused: &backend.Rejection{Server: server, Accepted: true}}
}

func (f fleet) ask(t testing.TB, member int, want backend.Want) (backend.Entry, error) {
	t.Helper()
	return f.members[member].Fill(t.Context(), key, want, f.idp.fillOf(key))
}

// replaced demands that a complaint is answered with a token that it takes.
func (f fleet) replaced(t testing.TB, member int, want backend.Want) backend.Entry {
	t.Helper()
	e, err := f.ask(t, member, want)
	if err != nil {
		t.Fatalf("complaint on member %d: %v", member, err)
	}
	if !want.Takes(e) {
		t.Fatalf("complaint about %v got %v", want.Stale, e.Stamp)
	}
	return e
}

// paced demands that a complaint comes too soon.
func (f fleet) paced(t testing.TB, member int, want backend.Want) {
	t.Helper()
	e, err := f.ask(t, member, want)
	p, ok := errors.AsType[*backend.CooldownError](err)
	if !ok || p.Left <= 0 || p.By != *want.Refused {
		t.Fatalf("complaint on member %d: %v and %v, want Paced", member, e.Stamp, err)
	}
}

func complaintReplaces(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	if e := held(t, f.members[0], key); e.Stamp != second.Stamp {
		t.Fatalf("holds %v, want %v", e.Stamp, second.Stamp)
	}
	if e := f.fill(t, 0, backend.Stamp{}); e.Stamp != second.Stamp {
		t.Fatalf("serves %v, want %v", e.Stamp, second.Stamp)
	}
	f.calls(t, 2)
}

func refusedTokenStays(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}))
	for range 2 {
		_, err := f.ask(t, 0, complaint(first.Stamp, x))
		if r, ok := errors.AsType[*backend.Refusal](err); !ok || r.Code != "AUTH-003" {
			t.Fatalf("got %v, want the provider's refusal", err)
		}
		if e := held(t, f.members[0], key); e.Stamp != first.Stamp {
			t.Fatalf("holds %v, want %v", e.Stamp, first.Stamp)
		}
		if e := f.fill(t, 0, backend.Stamp{}); e.Stamp != first.Stamp {
			t.Fatalf("others are served %v, want %v", e.Stamp, first.Stamp)
		}
	}
	f.calls(t, 2)
}

func lateComplaintAdopts(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	for i := range f.members {
		for _, server := range []backend.Server{x, y} {
			if e := f.replaced(t, i, complaint(first.Stamp, server)); e.Stamp != second.Stamp {
				t.Fatalf("member %d got %v, want %v", i, e.Stamp, second.Stamp)
			}
		}
	}
	f.calls(t, 2)
}

func sameBytesArePaced(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	f.idp.script(repeat(first))
	f.paced(t, 0, complaint(first.Stamp, x))
	again := held(t, f.members[0], key)
	if again.ID != first.ID {
		t.Fatalf("holds %v after a repetition of %v", again.Stamp, first.Stamp)
	}
	if e := f.fill(t, 0, backend.Stamp{}); e.ID != first.ID {
		t.Fatalf("others are served %v", e.Stamp)
	}
	// Neither a backoff nor another call: it is paced now.
	f.paced(t, 0, complaint(again.Stamp, x))
	f.paced(t, 0, complaint(first.Stamp, x))
	f.calls(t, 2)
}

// A, B, A: two nodes of a provider behind a balancer, each with a cache.
func otherBytesBetween(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	a := f.fill(t, 0, backend.Stamp{})
	b := f.replaced(t, 0, complaint(a.Stamp, x))
	f.idp.script(repeat(a))
	if e := f.replaced(t, 0, complaint(b.Stamp, y)); e.ID != a.ID {
		t.Fatalf("got %v, want the bytes of %v again", e.Stamp, a.Stamp)
	}
	f.calls(t, 3)
}

func pacedUntilConfirmed(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	f.paced(t, 0, complaint(second.Stamp, x))
	if e := held(t, f.members[0], key); e.Stamp != second.Stamp {
		t.Fatalf("a paced complaint left %v, want %v", e.Stamp, second.Stamp)
	}
	if err := f.members[0].Confirm(t.Context(), key, second.Stamp, x); err != nil {
		t.Fatalf("confirm: %v", err)
	}
	f.replaced(t, 0, complaint(second.Stamp, x))
	f.calls(t, 3)
}

func confirmedByTheNext(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	want := complaint(second.Stamp, x)
	want.Refused.Confirmed = true
	f.replaced(t, 0, want)
	f.calls(t, 3)
}

func lateConfirmation(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	if err := f.members[0].Confirm(t.Context(), key, first.Stamp, x); err != nil {
		t.Fatalf("confirm: %v", err)
	}
	if err := f.members[0].Confirm(t.Context(), key, second.Stamp, y); err != nil {
		t.Fatalf("confirm: %v", err)
	}
	f.paced(t, 0, complaint(second.Stamp, x))
}

// X refuses everything, and its pauses grow. Then the provider ends the token.
func ownPause(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	stranger := func(stale backend.Stamp, server backend.Server) backend.Want {
		return backend.Want{Stale: stale, Refused: &backend.Rejection{Server: server}}
	}
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, stranger(first.Stamp, x))
	f.paced(t, 0, stranger(second.Stamp, x))
	f.paced(t, 0, stranger(second.Stamp, y)) // for all that the arbiter knows it is like X
	third := f.replaced(t, 0, complaint(second.Stamp, y))
	f.paced(t, 0, stranger(third.Stamp, x))
	f.calls(t, 3)
}

func dueIsNotPaced(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	want := complaint(second.Stamp, x)
	want.Refused.Due = true
	f.replaced(t, 0, want)
	f.calls(t, 3)
}

// A cold caller would be given something new, and so is who complains.
func deletedIsNotPaced(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	if _, err := f.members[0].Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	f.replaced(t, 0, complaint(second.Stamp, x))
	f.calls(t, 3)
}

// Two halves of a fleet each had a token under way, and the provider ends both.
// The second was not acquired because the first was refused.
func underWayIsNotPaced(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	b := f.members[0]
	first := f.fill(t, 0, backend.Stamp{})
	entered, release := make(chan struct{}), make(chan struct{})
	f.idp.script(func(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		close(entered)
		<-release
		return e, nil
	})
	refreshed := make(chan backend.Entry, 1)
	go func() {
		e, err := b.Fill(t.Context(), key, backend.Want{Stale: first.Stamp}, f.idp.fillOf(key))
		if err != nil {
			t.Errorf("refresh: %v", err)
		}
		refreshed <- e
	}()
	<-entered
	pause(2 * backend.PaceMargin)
	complained := make(chan backend.Entry, 1)
	go func() { complained <- f.replaced(t, 0, complaint(first.Stamp, x)) }()
	pause(step)
	close(release)
	second := <-refreshed
	// Whoever complained is given what was under way, which costs nothing and
	// begins no pause.
	if e := <-complained; e.Stamp != second.Stamp {
		t.Fatalf("the complaint got %v, the refresh %v", e.Stamp, second.Stamp)
	}
	f.idp.script(grant)
	third := f.replaced(t, 0, complaint(second.Stamp, x))
	f.paced(t, 0, complaint(third.Stamp, x))
	f.calls(t, 3)
}

func failedTryDoesNotPace(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	f.idp.script(refuse(backend.Refusal{Code: "AUTH-003", RetryAfter: 300 * time.Millisecond}))
	if _, err := f.ask(t, 0, complaint(first.Stamp, x)); err == nil {
		t.Fatal("no error")
	}
	f.idp.script(grant)
	eventually(t, func() error {
		_, err := f.ask(t, 0, complaint(first.Stamp, x))
		return err
	})
	f.calls(t, 3)
}

// A complaint that comes too soon and a caller with nothing, or with an ageing
// token, are under way at once: only the first is turned down.
func pacesNoOthers(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	first := f.fill(t, 0, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	f.idp.script(late())
	var calls sync.WaitGroup
	errs := make(chan error, 20)
	for i := range cap(errs) {
		calls.Go(func() {
			want, isComplaint := backend.Want{Stale: second.Stamp}, i%2 == 0
			if isComplaint {
				want = complaint(second.Stamp, x)
			}
			_, err := f.ask(t, 0, want)
			if _, paced := errors.AsType[*backend.CooldownError](err); err != nil && (!paced || !isComplaint) {
				errs <- fmt.Errorf("complaint %v: %w", isComplaint, err)
			}
		})
	}
	calls.Wait()
	select {
	case err := <-errs:
		t.Fatal(err)
	default:
	}
	f.calls(t, 3)
}

func neverWaitsItsTurn(t *testing.T, h Harness) {
	f := h.fleet(t, 5)
	first := f.fill(t, 0, backend.Stamp{})
	for i := range f.members {
		began := time.Now()
		first = f.replaced(t, i, complaint(first.Stamp, backend.Server{byte(i)}))
		if took := time.Since(began); took > 500*time.Millisecond {
			t.Errorf("member %d waited %v", i, took)
		}
	}
}

func pauseDoubles(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	e := f.fill(t, 0, backend.Stamp{})
	e = f.replaced(t, 0, complaint(e.Stamp, x))
	for _, waited := range []time.Duration{backend.MinPace, 2 * backend.MinPace, 4 * backend.MinPace} {
		pause(waited - time.Second)
		f.paced(t, 0, complaint(e.Stamp, x))
		pause(2 * time.Second)
		e = f.replaced(t, 0, complaint(e.Stamp, x))
	}
}

// Rights that differ from study to study cost no more than renewal does.
func doubtfulPause(t *testing.T, h Harness) {
	f := h.fleet(t, 1)
	refusals := 0
	e := f.fill(t, 0, backend.Stamp{})
	for range 600 {
		want := complaint(e.Stamp, x)
		want.Refused.Doubtful = true
		if next, err := f.ask(t, 0, want); err == nil {
			e = next
			refusals++
		}
		pause(time.Minute)
	}
	if refusals > 16 { // 1, 2, 4, ... 64 minutes, then one an hour
		t.Errorf("%d replacements in ten hours of a token of one", refusals)
	}
}

func fleetRefusedAtOnce(t *testing.T, h Harness) {
	f := h.fleet(t, 5)
	first := f.rushAgreed(t, 1, backend.Stamp{})
	f.idp.script(late())
	done := make(chan error, len(f.members))
	for i := range f.members {
		go func() {
			_, err := f.ask(t, i, complaint(first.Stamp, x))
			done <- err
		}()
	}
	for range f.members {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	f.calls(t, 2)
}

// told is what members have been told of a key.
type told struct {
	mu    sync.Mutex
	entry []backend.Entry
	floor []uint64
}

func (f fleet) watch() *told {
	seen := &told{entry: make([]backend.Entry, len(f.members)), floor: make([]uint64, len(f.members))}
	for i, b := range f.members {
		b.Watch(func(_ string, c backend.Change) {
			seen.mu.Lock()
			defer seen.mu.Unlock()
			if c.Entry.Newer(seen.entry[i].Stamp) {
				seen.entry[i] = c.Entry
			}
			seen.floor[i] = max(seen.floor[i], c.Floor)
		})
	}
	return seen
}

func (s *told) newest(i int) backend.Entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.entry[i]
}

func (s *told) highest(i int) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.floor[i]
}

func membersLearn(t *testing.T, h Harness) {
	f := h.fleet(t, 5)
	seen := f.watch()
	first := f.rushAgreed(t, 1, backend.Stamp{})
	second := f.replaced(t, 3, complaint(first.Stamp, x))
	for i := range f.members {
		eventually(t, func() error {
			if e := seen.newest(i); e.Stamp != second.Stamp {
				return fmt.Errorf("member %d has heard of %v, want %v", i, e.Stamp, second.Stamp)
			}
			return nil
		})
	}
	f.calls(t, 2)
}

func pacedForAll(t *testing.T, h Harness) {
	f := h.fleet(t, 3)
	first := f.rushAgreed(t, 1, backend.Stamp{})
	second := f.replaced(t, 0, complaint(first.Stamp, x))
	for i := range f.members {
		f.paced(t, i, complaint(second.Stamp, x))
	}
	f.calls(t, 2)
}
