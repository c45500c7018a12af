package backendtest

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/backend"
)

var storeCases = []testCase{
	{name: "Get_EmptyIsAMiss", run: emptyIsAMiss},
	{name: "Set_GetReturnsTheSameBytes", run: getReturnsExactlyTheSetBytes},
	{name: "Set_ReplacesTheEntryWithANewerStamp", run: setReplaces},
	{name: "Set_FailsForInvalidEntries", run: setRejectsInvalidEntries},
	{name: "Get_RemainingTTLNeverGrows", run: remainingTTLDecreases},
	{name: "Get_ExpiredIsAMiss", run: expiredIsAMiss},
	{name: "Get_EntryAgesByTheElapsedTime", long: true, run: entryAgesByTheElapsedTime},
	{name: "Delete_RemovesTheEntry", run: deleteRemovesEntry},
	{name: "Delete_InvalidatesTheResultOfAFlight", run: deleteInvalidatesFlightResult},
	{name: "Clear_DeletesEveryKey", run: clearDeletesEveryKey},
	{name: "Set_IsSeenByOtherMembers", shared: true, run: setIsSeenByOthers},
	{name: "Clear_ReachesOtherMembers", shared: true, run: clearRemovesEntryOnAllMembers},
}

// mustGet returns a member's entry for key, and fails the test if there is none.
func mustGet(t testing.TB, b backend.Backend, key string) backend.Entry {
	t.Helper()
	e, err := b.Get(t.Context(), key)
	if err != nil {
		t.Fatalf("get: %v", err)
	}
	return e
}

// wantMiss fails the test unless Get is a miss and Exists agrees.
func wantMiss(t testing.TB, b backend.Backend, key string) {
	t.Helper()
	if err := checkMiss(t, b, key); err != nil {
		t.Fatal(err)
	}
}

func checkMiss(t testing.TB, b backend.Backend, key string) error {
	switch e, err := b.Get(t.Context(), key); {
	case err == nil:
		return fmt.Errorf("get returned %v, want ErrMiss", e.Stamp)
	case !errors.Is(err, backend.ErrMiss):
		return fmt.Errorf("want ErrMiss: %w", err)
	}
	ok, err := b.Exists(t.Context(), key)
	if err == nil && ok {
		err = errors.New("exists is true after a miss")
	}
	return err
}

func mustSet(t testing.TB, b backend.Backend, key string, value []byte, ttl time.Duration) {
	t.Helper()
	if err := b.Set(t.Context(), key, value, ttl); err != nil {
		t.Fatalf("set: %v", err)
	}
}

func emptyIsAMiss(t *testing.T, h Harness) {
	b := h.newMember(t)
	wantMiss(t, b, key)
	if existed, err := b.Delete(t.Context(), key); existed || err != nil {
		t.Fatalf("Delete of a missing key returned %v and %v", existed, err)
	}
}

func getReturnsExactlyTheSetBytes(t *testing.T, h Harness) {
	b := h.newMember(t)
	for i, value := range [][]byte{sealedValue(1), {0}, []byte("\r\n"), bytes.Repeat([]byte{0xff}, backend.MaxValue)} {
		mustSet(t, b, keyOf(i), value, lifetime)
		if e := mustGet(t, b, keyOf(i)); !bytes.Equal(e.Value, value) {
			t.Fatalf("value %d of %d bytes came back as %d other bytes", i, len(value), len(e.Value))
		}
		if ok, err := b.Exists(t.Context(), keyOf(i)); !ok || err != nil {
			t.Fatalf("exists returned %v and %v for what Get returned", ok, err)
		}
	}
}

func setReplaces(t *testing.T, h Harness) {
	b := h.newMember(t)
	mustSet(t, b, key, sealedValue(1), lifetime)
	first := mustGet(t, b, key)
	mustSet(t, b, key, sealedValue(2), lifetime)
	second := mustGet(t, b, key)
	if !second.Newer(first.Stamp) || second.ID == first.ID {
		t.Fatalf("%v does not follow %v", second.Stamp, first.Stamp)
	}
	if !bytes.Equal(second.Value, sealedValue(2)) {
		t.Fatal("the first value is still served")
	}
}

func setRejectsInvalidEntries(t *testing.T, h Harness) {
	b := h.newMember(t)
	mustSet(t, b, key, sealedValue(1), lifetime)
	for name, err := range map[string]error{
		"oversized": b.Set(t.Context(), key, make([]byte, backend.MaxValue+1), lifetime),
		"expired":   b.Set(t.Context(), key, sealedValue(2), 0),
		"immortal":  b.Set(t.Context(), key, sealedValue(2), backend.MaxTTL+time.Second),
	} {
		if err == nil {
			t.Errorf("%s value was accepted", name)
		}
	}
	if e := mustGet(t, b, key); !bytes.Equal(e.Value, sealedValue(1)) {
		t.Fatal("an invalid value replaced the stored one")
	}
}

func remainingTTLDecreases(t *testing.T, h Harness) {
	b := h.newMember(t)
	mustSet(t, b, key, sealedValue(1), lifetime)
	last := mustGet(t, b, key).TTL
	if last > lifetime || last < lifetime-h.limit(eventuallyTimeout) {
		t.Fatalf("%v left of %v", last, lifetime)
	}
	h.eventually(t, func() error {
		if ttl := mustGet(t, b, key).TTL; ttl >= last {
			return fmt.Errorf("the TTL is still %v", ttl)
		}
		return nil
	})
}

func expiredIsAMiss(t *testing.T, h Harness) {
	b := h.newMember(t)
	mustSet(t, b, key, sealedValue(1), 300*time.Millisecond)
	mustSet(t, b, keyOf(1), sealedValue(1), lifetime)
	h.eventually(t, func() error { return checkMiss(t, b, key) })
	mustGet(t, b, keyOf(1))
}

func entryAgesByTheElapsedTime(t *testing.T, h Harness) {
	b := h.newMember(t)
	mustSet(t, b, key, sealedValue(1), lifetime)
	sleep(lifetime - time.Minute)
	if left := mustGet(t, b, key).TTL; left > time.Minute {
		t.Fatalf("%v left a minute before the end", left)
	}
	sleep(time.Minute)
	wantMiss(t, b, key)
}

func deleteRemovesEntry(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	b := f.members[0]
	first := f.mustFill(t, 0, backend.Stamp{})
	if existed, err := b.Delete(t.Context(), key); !existed || err != nil {
		t.Fatalf("delete returned %v and %v", existed, err)
	}
	wantMiss(t, b, key)
	if existed, err := b.Delete(t.Context(), key); existed || err != nil {
		t.Fatalf("second delete returned %v and %v", existed, err)
	}
	if e := f.mustFill(t, 0, backend.Stamp{}); e.ID == first.ID {
		t.Fatal("the deleted entry is served again")
	}
	f.wantCalls(t, 2)
}

// A caller may see and delete an entry before the flight that acquired it has ended. A later Fill
// must not get the deleted entry from that flight.
func deleteInvalidatesFlightResult(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	b := f.members[0]
	for range 300 {
		var flight sync.WaitGroup
		flight.Go(func() { _, _ = b.Fill(t.Context(), key, backend.Want{}, f.idp.fillOf(key)) })
		first := awaitEntry(t, b)
		if _, err := b.Delete(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		if e := f.mustFill(t, 0, backend.Stamp{}); e.ID == first.ID {
			t.Fatal("the deleted entry is served again")
		}
		flight.Wait()
		if _, err := b.Delete(t.Context(), key); err != nil {
			t.Fatal(err)
		}
	}
}

// awaitEntry spins until b holds an entry, and returns it.
func awaitEntry(t testing.TB, b backend.Backend) backend.Entry {
	t.Helper()
	for i := 1; ; i++ {
		e, err := b.Get(t.Context(), key)
		switch {
		case err == nil:
			return e
		case !errors.Is(err, backend.ErrMiss):
			t.Fatal(err)
		case i%50 == 0:
			time.Sleep(10 * time.Millisecond) // virtual time advances only while all goroutines are blocked
		}
		runtime.Gosched()
	}
}

func clearDeletesEveryKey(t *testing.T, h Harness) {
	b := h.newMember(t)
	const keys = 20
	for i := range keys {
		mustSet(t, b, keyOf(i), sealedValue(i), lifetime)
	}
	if err := b.Clear(t.Context()); err != nil {
		t.Fatalf("clear: %v", err)
	}
	for i := range keys {
		wantMiss(t, b, keyOf(i))
	}
	mustSet(t, b, key, sealedValue(1), lifetime)
	mustGet(t, b, key)
}

func setIsSeenByOthers(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	mustSet(t, f.members[0], key, sealedValue(0), lifetime)
	first := mustGet(t, f.members[0], key)
	for i := range f.members {
		if e := f.mustFill(t, i, backend.Stamp{}); e.Stamp != first.Stamp || !bytes.Equal(e.Value, sealedValue(0)) {
			t.Fatalf("member %d has %v, want %v", i, e.Stamp, first.Stamp)
		}
	}
	f.wantCalls(t, 0)
}

func clearRemovesEntryOnAllMembers(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	first := f.mustFill(t, 0, backend.Stamp{})
	// Use Get instead of Fill. If a replicated copy satisfies a Fill, its request to another member
	// may still be in transit, and could start a new acquisition after Clear.
	for i := range f.members {
		mustGet(t, f.members[i], key)
	}
	if err := f.members[1].Clear(t.Context()); err != nil {
		t.Fatalf("clear: %v", err)
	}
	wantMiss(t, f.members[1], key)
	for i := range f.members {
		h.eventually(t, func() error { return doesNotServe(t, f.members[i], first.ID) })
	}
}

// doesNotServe returns an error if b serves the token with the given ID.
func doesNotServe(t testing.TB, b backend.Backend, id backend.ID) error {
	switch e, err := b.Get(t.Context(), key); {
	case err == nil && e.ID == id:
		return fmt.Errorf("deleted id %v is served", id)
	case err != nil && !errors.Is(err, backend.ErrMiss):
		return err
	}
	return nil
}
