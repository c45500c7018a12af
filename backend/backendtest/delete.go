package backendtest

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"orthanc-oauth/backend"
)

var deleteCases = []testCase{
	{name: "Delete_SparesTheTokenOfARunningRequest", run: deleteDuringAFill},
	{name: "Delete_RepeatedTokenIsANewAcquisition", run: providerRepeatsDeletedToken},
	{name: "Delete_NotifiesWatchers", run: deleteNotifiesWatchers},
	{name: "Delete_RemovesTheEntryOnAllMembers", shared: true, run: deleteRemovesEntryOnAllMembers},
	{name: "Clear_RemovesTokensThatOtherMembersAcquired", shared: true, run: clearAfterFleetWideFill},
}

func deleteDuringAFill(t *testing.T, h Harness) {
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
	got := make(chan backend.Entry, 1)
	go func() { got <- f.mustFill(t, 0, first.Stamp) }()
	<-entered
	if existed, err := b.Delete(t.Context(), key); !existed || err != nil {
		t.Fatalf("delete returned %v and %v", existed, err)
	}
	close(release)
	second := <-got
	if e := mustGet(t, b, key); e.Stamp != second.Stamp {
		t.Fatalf("holds %v, want %v", e.Stamp, second.Stamp)
	}
	f.wantCalls(t, 2)
}

func providerRepeatsDeletedToken(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	first := f.mustFill(t, 0, backend.Stamp{})
	if _, err := f.members[0].Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	f.idp.setScript(repeatToken(first))
	if e := f.mustFill(t, 0, backend.Stamp{}); e.ID != first.ID || e.Gen <= first.Gen {
		t.Fatalf("got %v, want the bytes of %v under a later generation", e.Stamp, first.Stamp)
	}
	f.wantCalls(t, 2)
}

func deleteNotifiesWatchers(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	changes := f.recordChanges()
	first := f.mustFill(t, 0, backend.Stamp{})
	if e := changes.newestEntry(0); e.Stamp != first.Stamp {
		t.Fatalf("reported %v, want %v", e.Stamp, first.Stamp)
	}
	if _, err := f.members[0].Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	if floor := changes.highestFloor(0); floor < first.Gen {
		t.Fatalf("reported the floor %d, want %d", floor, first.Gen)
	}
}

// A delete on one member removes the entry from all members.
func deleteRemovesEntryOnAllMembers(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	changes := f.recordChanges()
	first := f.mustFillConcurrently(t, 1, backend.Stamp{})
	if _, err := f.members[2].Delete(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	for i := range f.members {
		h.eventually(t, func() error { return doesNotServe(t, f.members[i], first.ID) })
		h.eventually(t, func() error {
			if floor := changes.highestFloor(i); floor < first.Gen {
				return fmt.Errorf("member %d reported the floor %d, want %d", i, floor, first.Gen)
			}
			return nil
		})
	}
}

func clearAfterFleetWideFill(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	first := f.mustFillConcurrently(t, 1, backend.Stamp{})
	if err := f.members[1].Clear(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range f.members {
		h.eventually(t, func() error {
			e, err := f.members[i].Get(t.Context(), key)
			hasClearedToken := err == nil && e.ID == first.ID
			hasFailed := err != nil && !errors.Is(err, backend.ErrMiss)
			if hasClearedToken || hasFailed {
				return fmt.Errorf("member %d: %v and %w", i, e.Stamp, err)
			}
			return nil
		})
	}
}
