// Package backendtest is the contract of backend.Backend as a test suite. All
// backends pass the same one, so package tokens need not know which it has.
//
// The suite plays the nodes of a fleet around one scripted identity provider
// and asserts on what that provider counted, never on a node's word. It depends
// on no exact times: what must happen eventually is polled for, and the cases
// that take minutes run only where the harness offers virtual time.
package backendtest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
)

// Harness is what the suite needs to know of a backend.
type Harness struct {
	// Fleet returns n members that share one fresh store. A backend whose fill
	// may run on another node installs resolve(i) as the Resolver of member i;
	// others ignore it. Fleet registers with t.Cleanup whatever must be closed;
	// closing a member twice is part of the contract.
	Fleet func(t testing.TB, n int, resolve func(member int) backend.Resolver) []backend.Backend

	// Shared says that members see each other's entries. A backend of one
	// process is asked for fleets of one only.
	Shared bool

	// Bubble runs every case inside a testing/synctest bubble, on virtual time.
	// Backends that talk to a real server cannot, and are spared the cases that
	// take longer than a few seconds.
	Bubble bool
}

// A testCase is one promise of the contract.
type testCase struct {
	name   string
	shared bool // needs members that see each other
	long   bool // needs virtual time
	run    func(t *testing.T, h Harness)
}

// Run runs the whole suite as subtests of t.
func Run(t *testing.T, h Harness) {
	for _, cases := range [][]testCase{storeCases, fillCases, refusalCases, rejectionCases, deleteCases, closeCases} {
		for _, c := range cases {
			if c.shared && !h.Shared || c.long && !h.Bubble {
				continue
			}
			t.Run(c.name, func(t *testing.T) { h.runCase(t, c) })
		}
	}
}

func (h Harness) runCase(t *testing.T, c testCase) {
	if !h.Bubble {
		c.run(t, h)
		return
	}
	synctest.Test(t, func(t *testing.T) { c.run(t, h) })
}

// A fleet is some members and the one provider they all ask.
type testFleet struct {
	members []backend.Backend
	idp     *scriptedProvider
}

// newFleet returns n members, or one where the backend is not shared.
func (h Harness) newFleet(t testing.TB, n int) testFleet {
	t.Helper()
	if !h.Shared {
		n = 1
	}
	idp := newProvider()
	resolve := func(int) backend.Resolver {
		return func(key string) (backend.FillFunc, bool) { return idp.fillOf(key), true }
	}
	return testFleet{members: h.Fleet(t, n, resolve), idp: idp}
}

// newMember returns the member of a fleet of one.
func (h Harness) newMember(t testing.TB) backend.Backend {
	t.Helper()
	return h.newFleet(t, 1).members[0]
}

// Keys returns all keys that the suite uses, and some more, for backends that are
// configured for theirs.
func Keys() (keys []string) {
	for n := range 100 {
		keys = append(keys, keyOf(n))
	}
	return keys
}

// keyOf returns a key as the contract wants it: 64 lower-case hex digits. Keys are
// digests, so a backend may tell them apart by how they begin.
func keyOf(n int) string { return fmt.Sprintf("%016x%048x", 0x5eed0000+n, 0) }

var key = keyOf(0)

// mustFill calls Fill with the provider and fails the test on an error.
func (f testFleet) mustFill(t testing.TB, member int, stale backend.Stamp) backend.Entry {
	t.Helper()
	e, err := f.members[member].Fill(t.Context(), key, backend.Want{Stale: stale}, f.idp.fillOf(key))
	if err != nil {
		t.Fatalf("fill on member %d: %v", member, err)
	}
	if !e.Newer(stale) {
		t.Fatalf("fill on member %d returned %v, which is not newer than %v", member, e.Stamp, stale)
	}
	if e.TTL <= 0 {
		t.Fatalf("fill on member %d returned an entry with %v left", member, e.TTL)
	}
	return e
}

// wantCalls fails the test unless the provider was asked want times.
func (f testFleet) wantCalls(t testing.TB, want int) {
	t.Helper()
	if got := f.idp.callCount(); got != want {
		t.Fatalf("%d calls to the provider, want %d", got, want)
	}
	if peak := f.idp.peakConcurrency(); peak > 1 {
		t.Fatalf("%d calls to the provider for one key at the same time", peak)
	}
}

const (
	eventuallyTimeout = 10 * time.Second // real waits end long before
	pollInterval      = 20 * time.Millisecond
)

// eventually repeats check until it succeeds, and fails with its last error.
func eventually(t testing.TB, check func() error) {
	t.Helper()
	deadline := time.Now().Add(eventuallyTimeout)
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("still after %v: %v", eventuallyTimeout, err)
		}
		sleep(pollInterval)
	}
}

// sleep waits for d, virtual inside a bubble.
func sleep(d time.Duration) { <-time.After(d) }
