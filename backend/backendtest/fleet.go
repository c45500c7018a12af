package backendtest

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

const (
	// manyKeys is far more keys than a backend has connections.
	manyKeys = 500
	// catchUpTimeout is how long a member may take to learn of a delete without a message. A backend
	// should compare its state with the fleet's about every 30 s.
	catchUpTimeout = 40 * time.Second
)

// LoseMessages makes a member miss the changes of the other members until restore is called. The
// backend must not deliver them later.
type LoseMessages func(member backend.Backend) (restore func())

// RunFleet runs further cases for a shared backend: many keys cost one token request each, and a
// delete reaches a member that has missed its message. The members must be configured with
// [FleetKeys]. The cases are not part of [Run], so that a simpler backend can pass that.
func RunFleet(t *testing.T, h Harness, lose LoseMessages) {
	h.runCases(t, []testCase{
		{name: "Fill_ManyKeysCostOneRequestEach", shared: true, run: manyKeysCostOneRequestEach},
		{name: "Delete_ReachesAMemberThatMissedItsMessage", shared: true, run: func(t *testing.T, h Harness) {
			deleteReachesMemberThatMissedIt(t, h, lose)
		}},
	})
}

// FleetKeys returns the keys that [RunFleet] uses. They include [Keys].
func FleetKeys() []string {
	keys := make([]string, manyKeys)
	for n := range keys {
		keys[n] = keyOf(n)
	}
	return keys
}

func manyKeysCostOneRequestEach(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	f.idp.setScript(grantAfterLatency())
	var callers sync.WaitGroup
	errs := make([]error, len(f.members)*manyKeys)
	for i, member := range f.members {
		for n, key := range FleetKeys() {
			callers.Go(func() { _, errs[i*manyKeys+n] = member.Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key)) })
		}
	}
	callers.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("some callers failed: %.1000v", err)
	}
	f.wantCalls(t, manyKeys)
}

// The case only watches the member. A program uses its cached token without calling the backend, and
// a call could fetch the floor.
func deleteReachesMemberThatMissedIt(t *testing.T, h Harness, lose LoseMessages) {
	f := h.newFleet(t, 3)
	changes := f.recordChanges()
	first := f.mustFillConcurrently(t, 1, backend.Stamp{})
	const missing = 2
	restore := lose(f.members[missing])
	_, err := f.members[0].Delete(t.Context(), key)
	restore()
	if err != nil {
		t.Fatal(err)
	}
	h.eventuallyWithin(t, catchUpTimeout, func() error {
		if floor := changes.highestFloor(missing); floor < first.Gen {
			return fmt.Errorf("the member reported the floor %d, want %d", floor, first.Gen)
		}
		return nil
	})
	f.wantCalls(t, 1)
}
