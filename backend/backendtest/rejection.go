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

var rejectionCases = []testCase{
	{name: "Rejection_ReplacesTheToken", run: rejectionReplaces},
	{name: "Rejection_TokenIsServedUntilItIsReplaced", run: rejectedTokenIsServedUntilReplaced},
	{name: "Rejection_LateReportGetsTheReplacement", run: lateRejectionGetsTheReplacement},
	{name: "Rejection_RepeatedTokenStartsACooldown", run: repeatedTokenHitsCooldown},
	{name: "Rejection_TokenMayReturnAfterAnotherToken", run: rejectedTokenMayReturn},
	{name: "Rejection_CooldownLastsUntilAConfirmation", run: cooldownUntilConfirmed},
	{name: "Rejection_ReportMayCarryAConfirmation", run: rejectionCarriesConfirmation},
	{name: "Rejection_ConfirmationOfAnOlderTokenKeepsTheCooldown", run: staleConfirmationKeepsCooldown},
	{name: "Rejection_ArchiveThatAcceptedTheTokenSkipsTheSharedCooldown", run: acceptingServerSkipsSharedCooldown},
	{name: "Rejection_TokenDueForRenewalSkipsTheCooldown", run: dueTokenSkipsCooldown},
	{name: "Rejection_DeletedTokenSkipsTheCooldown", run: deletedTokenSkipsCooldown},
	{name: "Rejection_JoinedRenewalStartsNoCooldown", run: joinedRefreshStartsNoCooldown},
	{name: "Rejection_FailedRequestStartsNoCooldown", run: failedAttemptStartsNoCooldown},
	{name: "Rejection_CooldownSparesOtherCallers", run: cooldownSparesOtherCallers},
	{name: "Rejection_ReplacementIsPromptOnEveryMember", run: replacementIsPromptOnEveryMember, long: true},
	{name: "Rejection_CooldownExpiresAndDoubles", long: true, run: cooldownDoubles},
	{name: "Rejection_AmbiguousCooldownGrowsToTheTokenLifetime", long: true, run: ambiguousCooldownGrows},
	{name: "Rejection_OnAllMembersCostsOneRequest", shared: true, run: fleetRejectedAtOnce},
	{name: "Rejection_ReplacementReachesAllMembers", shared: true, run: membersLearnOfReplacement},
	{name: "Rejection_CooldownAppliesToAllMembers", shared: true, run: cooldownAppliesToAllMembers},
}

// Two archives that reject tokens.
var serverX, serverY = backend.Server{'x'}, backend.Server{'y'}

// rejectedBy returns the Want of a caller whose token was rejected by an archive that accepted it
// before.
func rejectedBy(stale backend.Stamp, server backend.Server) backend.Want {
	return backend.Want{Stale: stale, Rejection: &backend.Rejection{Server: server, Accepted: true}}
}

func (f testFleet) fillWant(t testing.TB, member int, want backend.Want) (backend.Entry, error) {
	t.Helper()
	return f.members[member].Fill(t.Context(), key, want, f.idp.fillOf(key))
}

// mustReplace requires a rejection report to return a different token.
func (f testFleet) mustReplace(t testing.TB, member int, want backend.Want) backend.Entry {
	t.Helper()
	e, err := f.fillWant(t, member, want)
	if err != nil {
		t.Fatalf("rejection on member %d: %v", member, err)
	}
	if !want.Accepts(e) {
		t.Fatalf("rejection of %v got %v", want.Stale, e.Stamp)
	}
	return e
}

// mustHitCooldown requires a rejection report to fail with a cooldown error.
func (f testFleet) mustHitCooldown(t testing.TB, member int, want backend.Want) {
	t.Helper()
	e, err := f.fillWant(t, member, want)
	p, ok := errors.AsType[*backend.CooldownError](err)
	if !ok || p.Left <= 0 || p.By != *want.Rejection {
		t.Fatalf("rejection on member %d: %v and %v, want CooldownError", member, e.Stamp, err)
	}
}

func rejectionReplaces(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	if e := mustGet(t, f.members[0], key); e.Stamp != second.Stamp {
		t.Fatalf("holds %v, want %v", e.Stamp, second.Stamp)
	}
	if e := f.mustFill(t, 0, backend.Stamp{}); e.Stamp != second.Stamp {
		t.Fatalf("serves %v, want %v", e.Stamp, second.Stamp)
	}
	f.wantCalls(t, 2)
}

func rejectedTokenIsServedUntilReplaced(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003", RetryAfter: time.Minute}))
	for range 2 {
		_, err := f.fillWant(t, 0, rejectedBy(first.Stamp, serverX))
		if r, ok := errors.AsType[*backend.Refusal](err); !ok || r.Code != "AUTH-003" {
			t.Fatalf("got %v, want the provider's refusal", err)
		}
		if e := mustGet(t, f.members[0], key); e.Stamp != first.Stamp {
			t.Fatalf("holds %v, want %v", e.Stamp, first.Stamp)
		}
		if e := f.mustFill(t, 0, backend.Stamp{}); e.Stamp != first.Stamp {
			t.Fatalf("others are served %v, want %v", e.Stamp, first.Stamp)
		}
	}
	f.wantCalls(t, 2)
}

func lateRejectionGetsTheReplacement(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	for i := range f.members {
		for _, server := range []backend.Server{serverX, serverY} {
			if e := f.mustReplace(t, i, rejectedBy(first.Stamp, server)); e.Stamp != second.Stamp {
				t.Fatalf("member %d got %v, want %v", i, e.Stamp, second.Stamp)
			}
		}
	}
	f.wantCalls(t, 2)
}

func repeatedTokenHitsCooldown(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	f.idp.setScript(repeatToken(first))
	f.mustHitCooldown(t, 0, rejectedBy(first.Stamp, serverX))
	again := mustGet(t, f.members[0], key)
	if again.ID != first.ID {
		t.Fatalf("holds %v after a repetition of %v", again.Stamp, first.Stamp)
	}
	if e := f.mustFill(t, 0, backend.Stamp{}); e.ID != first.ID {
		t.Fatalf("others are served %v", e.Stamp)
	}
	// The cooldown applies now, so there is neither a backoff nor another token request.
	f.mustHitCooldown(t, 0, rejectedBy(again.Stamp, serverX))
	f.mustHitCooldown(t, 0, rejectedBy(first.Stamp, serverX))
	f.wantCalls(t, 2)
}

// The provider grants A, B, A, as two instances behind a load balancer do if each caches its token.
func rejectedTokenMayReturn(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	a := f.mustFill(t, 0, backend.Stamp{})
	b := f.mustReplace(t, 0, rejectedBy(a.Stamp, serverX))
	f.idp.setScript(repeatToken(a))
	if e := f.mustReplace(t, 0, rejectedBy(b.Stamp, serverY)); e.ID != a.ID {
		t.Fatalf("got %v, want the bytes of %v again", e.Stamp, a.Stamp)
	}
	f.wantCalls(t, 3)
}

func cooldownUntilConfirmed(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	f.mustHitCooldown(t, 0, rejectedBy(second.Stamp, serverX))
	if e := mustGet(t, f.members[0], key); e.Stamp != second.Stamp {
		t.Fatalf("holds %v after a cooldown error, want %v", e.Stamp, second.Stamp)
	}
	if err := f.members[0].Confirm(t.Context(), key, second.Stamp, serverX); err != nil {
		t.Fatalf("confirm: %v", err)
	}
	f.mustReplace(t, 0, rejectedBy(second.Stamp, serverX))
	f.wantCalls(t, 3)
}

func rejectionCarriesConfirmation(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	want := rejectedBy(second.Stamp, serverX)
	want.Rejection.Confirmed = true
	f.mustReplace(t, 0, want)
	f.wantCalls(t, 3)
}

func staleConfirmationKeepsCooldown(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	if err := f.members[0].Confirm(t.Context(), key, first.Stamp, serverX); err != nil {
		t.Fatalf("confirm: %v", err)
	}
	if err := f.members[0].Confirm(t.Context(), key, second.Stamp, serverY); err != nil {
		t.Fatalf("confirm: %v", err)
	}
	f.mustHitCooldown(t, 0, rejectedBy(second.Stamp, serverX))
}

// Archive X rejects everything, so its cooldowns grow. Then the provider revokes the token, and
// archive Y, which accepted it, must not wait.
func acceptingServerSkipsSharedCooldown(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	neverAccepted := func(stale backend.Stamp, server backend.Server) backend.Want {
		return backend.Want{Stale: stale, Rejection: &backend.Rejection{Server: server}}
	}
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, neverAccepted(first.Stamp, serverX))
	f.mustHitCooldown(t, 0, neverAccepted(second.Stamp, serverX))
	f.mustHitCooldown(t, 0, neverAccepted(second.Stamp, serverY)) // Y reports no earlier accepted token, so the shared cooldown applies to it
	third := f.mustReplace(t, 0, rejectedBy(second.Stamp, serverY))
	f.mustHitCooldown(t, 0, neverAccepted(third.Stamp, serverX))
	f.wantCalls(t, 3)
}

func dueTokenSkipsCooldown(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	want := rejectedBy(second.Stamp, serverX)
	want.Rejection.Due = true
	f.mustReplace(t, 0, want)
	f.wantCalls(t, 3)
}

// After a delete there is no live token, so a new one is needed anyway. A caller that reports a
// rejection therefore gets it without waiting for the cooldown.
func deletedTokenSkipsCooldown(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	if _, err := f.members[0].Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	f.mustReplace(t, 0, rejectedBy(second.Stamp, serverX))
	f.wantCalls(t, 3)
}

// A rejection report joins a refresh that is already running. The resulting token was not acquired
// because of the rejection, so it starts no cooldown.
func joinedRefreshStartsNoCooldown(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	b := f.members[0]
	first := f.mustFill(t, 0, backend.Stamp{})
	entered, markEntered := newSignal()
	release := make(chan struct{})
	f.idp.setScript(func(_ context.Context, _ int, e backend.Entry) (backend.Entry, error) {
		markEntered()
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
	sleep(2 * backend.CooldownMargin)
	replaced := make(chan backend.Entry, 1)
	go func() { replaced <- f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX)) }()
	sleep(pollInterval)
	close(release)
	second := <-refreshed
	// The report gets the result of the refresh, at no extra cost.
	if e := <-replaced; e.Stamp != second.Stamp {
		t.Fatalf("the rejection report got %v, the refresh %v", e.Stamp, second.Stamp)
	}
	f.idp.setScript(grantAtOnce)
	third := f.mustReplace(t, 0, rejectedBy(second.Stamp, serverX))
	f.mustHitCooldown(t, 0, rejectedBy(third.Stamp, serverX))
	f.wantCalls(t, 3)
}

func failedAttemptStartsNoCooldown(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	f.idp.setScript(refuseWith(backend.Refusal{Code: "AUTH-003", RetryAfter: 300 * time.Millisecond}))
	if _, err := f.fillWant(t, 0, rejectedBy(first.Stamp, serverX)); err == nil {
		t.Fatal("no error")
	}
	f.idp.setScript(grantAtOnce)
	h.eventually(t, func() error {
		_, err := f.fillWant(t, 0, rejectedBy(first.Stamp, serverX))
		return err
	})
	f.wantCalls(t, 3)
}

// Rejection reports that hit the cooldown run concurrently with ordinary refreshes. Only the
// reports may fail.
func cooldownSparesOtherCallers(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	f.idp.setScript(grantAfterLatency())
	var calls sync.WaitGroup
	errs := make(chan error, 20)
	for i := range cap(errs) {
		calls.Go(func() {
			want, isRejection := backend.Want{Stale: second.Stamp}, i%2 == 0
			if isRejection {
				want = rejectedBy(second.Stamp, serverX)
			}
			_, err := f.fillWant(t, 0, want)
			if _, inCooldown := errors.AsType[*backend.CooldownError](err); err != nil && (!inCooldown || !isRejection) {
				errs <- fmt.Errorf("rejection %v: %w", isRejection, err)
			}
		})
	}
	calls.Wait()
	select {
	case err := <-errs:
		t.Fatal(err)
	default:
	}
	f.wantCalls(t, 3)
}

func replacementIsPromptOnEveryMember(t *testing.T, h Harness) {
	f := h.newFleet(t, 5)
	first := f.mustFill(t, 0, backend.Stamp{})
	for i := range f.members {
		began := time.Now()
		first = f.mustReplace(t, i, rejectedBy(first.Stamp, backend.Server{byte(i)}))
		if took := time.Since(began); took > 500*time.Millisecond {
			t.Errorf("member %d waited %v", i, took)
		}
	}
}

func cooldownDoubles(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	e := f.mustFill(t, 0, backend.Stamp{})
	e = f.mustReplace(t, 0, rejectedBy(e.Stamp, serverX))
	for _, waited := range []time.Duration{backend.MinCooldown, 2 * backend.MinCooldown, 4 * backend.MinCooldown} {
		sleep(waited - time.Second)
		f.mustHitCooldown(t, 0, rejectedBy(e.Stamp, serverX))
		sleep(2 * time.Second)
		e = f.mustReplace(t, 0, rejectedBy(e.Stamp, serverX))
	}
}

// An archive that forbids access to some studies causes ambiguous rejections again and again. Their
// cooldown must grow until they cost no more token requests than regular renewal does.
func ambiguousCooldownGrows(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	replacements := 0
	e := f.mustFill(t, 0, backend.Stamp{})
	for range 4 * 60 {
		want := rejectedBy(e.Stamp, serverX)
		want.Rejection.Ambiguous = true
		if next, err := f.fillWant(t, 0, want); err == nil {
			e = next
			replacements++
		}
		sleep(time.Minute)
	}
	if replacements > 10 { // after 1, 2, 4, ... 64 minutes, then once an hour
		t.Errorf("%d replacements in four hours, with one-hour tokens", replacements)
	}
}

func fleetRejectedAtOnce(t *testing.T, h Harness) {
	f := h.newFleet(t, 5)
	first := f.mustFillConcurrently(t, 1, backend.Stamp{})
	f.idp.setScript(grantAfterLatency())
	done := make(chan error, len(f.members))
	for i := range f.members {
		go func() {
			_, err := f.fillWant(t, i, rejectedBy(first.Stamp, serverX))
			done <- err
		}()
	}
	for range f.members {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	f.wantCalls(t, 2)
}

// changeRecorder records the newest entry and the highest floor that each member has reported to
// its watchers.
type changeRecorder struct {
	mu    sync.Mutex
	entry []backend.Entry
	floor []uint64
}

func (f testFleet) recordChanges() *changeRecorder {
	changes := &changeRecorder{entry: make([]backend.Entry, len(f.members)), floor: make([]uint64, len(f.members))}
	for i, b := range f.members {
		b.Watch(func(_ string, c backend.Change) {
			changes.mu.Lock()
			defer changes.mu.Unlock()
			if c.Entry.Newer(changes.entry[i].Stamp) {
				changes.entry[i] = c.Entry
			}
			changes.floor[i] = max(changes.floor[i], c.Floor)
		})
	}
	return changes
}

func (r *changeRecorder) newestEntry(i int) backend.Entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.entry[i]
}

func (r *changeRecorder) highestFloor(i int) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.floor[i]
}

func membersLearnOfReplacement(t *testing.T, h Harness) {
	f := h.newFleet(t, 5)
	changes := f.recordChanges()
	first := f.mustFillConcurrently(t, 1, backend.Stamp{})
	second := f.mustReplace(t, 3, rejectedBy(first.Stamp, serverX))
	for i := range f.members {
		h.eventually(t, func() error {
			if e := changes.newestEntry(i); e.Stamp != second.Stamp {
				return fmt.Errorf("member %d reported %v, want %v", i, e.Stamp, second.Stamp)
			}
			return nil
		})
	}
	f.wantCalls(t, 2)
}

func cooldownAppliesToAllMembers(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	first := f.mustFillConcurrently(t, 1, backend.Stamp{})
	second := f.mustReplace(t, 0, rejectedBy(first.Stamp, serverX))
	for i := range f.members {
		f.mustHitCooldown(t, i, rejectedBy(second.Stamp, serverX))
	}
	f.wantCalls(t, 2)
}
