// Package backendtest is a conformance test suite for implementations of [backend.Backend]. Every
// backend passes the same suite, so package tokens works with any of them.
//
// To test a backend, call [Run] with a function that creates its members:
//
//	func TestConformance(t *testing.T) {
//		backendtest.Run(t, backendtest.Harness{
//			Fleet: func(t testing.TB, n int, _ func(int) backend.Resolver) []backend.Backend {
//				m := backend.NewMemory(nil)
//				t.Cleanup(func() { _ = m.Close(context.Background()) })
//				return []backend.Backend{m}
//			},
//		})
//	}
//
// [RunSet] and [RunFleet] have further cases, which the backends of this module pass too.
//
// The suite runs the members against one scripted identity provider, and asserts on the requests
// that this provider counted rather than on the members' own reports. It does not depend on exact
// timing: it polls for eventual results, and runs the cases that take minutes only if the harness
// offers virtual time.
//
// Package [orthanc-oauth/backend] defines the terms that the cases use.
package backendtest

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
)

// Harness describes the backend under test.
type Harness struct {
	// Fleet returns n members that share one new, empty store. If the backend can run a fill (fetch
	// callback) on another node, Fleet must install resolve(i) as the Resolver of member i. Other
	// backends ignore resolve. Fleet registers all cleanup with t.Cleanup. The suite may close a
	// member first, so closing it twice must work.
	Fleet func(t testing.TB, n int, resolve func(member int) backend.Resolver) []backend.Backend

	// Shared means that the members see each other's entries. If it is false, the suite only asks
	// for fleets of one member.
	Shared bool

	// ServedKeysOnly means that Set fails for a key that Serve has not listed.
	ServedKeysOnly bool

	// Bubble runs every case in a testing/synctest bubble, on virtual time. A backend that talks to
	// a real server cannot use it, and skips the cases that take more than a few seconds.
	Bubble bool
}

// testCase checks one guarantee of the Backend interface.
type testCase struct {
	name   string
	shared bool // needs members that see each other
	long   bool // needs virtual time
	run    func(t *testing.T, h Harness)
}

// Run runs the cases that every backend must pass, as subtests of t.
func Run(t *testing.T, h Harness) {
	h.runCases(t, slices.Concat(storeCases, fillCases, refusalCases, rejectionCases, deleteCases, closeCases))
}

// RunSet runs further cases for Set, such as that it copies the value, and that a replaced value
// does not return. They are not part of [Run], because package tokens does not depend on them.
func RunSet(t *testing.T, h Harness) { h.runCases(t, setCases) }

func (h Harness) runCases(t *testing.T, cases []testCase) {
	for _, c := range cases {
		lacksSharing := c.shared && !h.Shared
		lacksVirtualTime := c.long && !h.Bubble
		if !lacksSharing && !lacksVirtualTime {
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

// testFleet is a set of members and the provider that they share.
type testFleet struct {
	members []backend.Backend
	idp     *scriptedProvider
}

// newFleet returns a fleet of n members, or of one if the backend is not shared.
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

// newMember returns the only member of a new fleet.
func (h Harness) newMember(t testing.TB) backend.Backend {
	t.Helper()
	return h.newFleet(t, 1).members[0]
}

// Keys returns a superset of the keys that [Run] and [RunSet] use, for backends that must be configured
// with their keys.
func Keys() (keys []string) {
	for n := range 100 {
		keys = append(keys, keyOf(n))
	}
	return keys
}

// keyOf returns the nth test key, as 64 lower-case hex digits. Real keys are hashes, so a backend
// may distinguish them by their prefix, and the test keys differ there too.
func keyOf(n int) string { return fmt.Sprintf("%016x%048x", 0x5eed0000+n, 0) }

var key = keyOf(0)

// mustFill calls Fill on a member, and fails the test unless it returns a live entry newer than
// stale.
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

// wantCalls fails the test unless the provider has received want requests, and never two at once
// for the same key.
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
	eventuallyTimeout = 10 * time.Second // far longer than any successful wait
	pollInterval      = 20 * time.Millisecond
)

// limit returns how long a case waits for something that must happen within d. Only virtual time
// can check d itself. In real time, the limit only ends a case that hangs.
func (h Harness) limit(d time.Duration) time.Duration {
	if h.Bubble {
		return d
	}
	return time.Minute
}

// eventually repeats check until it succeeds, and fails with its last error.
func (h Harness) eventually(t testing.TB, check func() error) {
	t.Helper()
	h.eventuallyWithin(t, eventuallyTimeout, check)
}

// eventuallyWithin is like eventually, for something that must happen within d.
func (h Harness) eventuallyWithin(t testing.TB, d time.Duration, check func() error) {
	t.Helper()
	timeout := h.limit(d)
	deadline := time.Now().Add(timeout)
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("still after %v: %v", timeout, err)
		}
		sleep(pollInterval)
	}
}

// sleep waits for d, which is virtual time inside a bubble.
func sleep(d time.Duration) { <-time.After(d) }

// newSignal returns a channel and the function that closes it. A script may call the function again, so
// that a backend which runs a fill too often fails its case, and does not panic.
func newSignal() (signalled <-chan struct{}, signal func()) {
	done := make(chan struct{})
	return done, sync.OnceFunc(func() { close(done) })
}
