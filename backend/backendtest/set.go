package backendtest

import (
	"testing"
	"time"
)

var setCases = []testCase{
	{name: "Set_CopiesTheValue", run: setCopiesTheValue},
	{name: "Set_ReplacedValueDoesNotReturn", run: replacedValueDoesNotReturn},
	{name: "Set_ShortLivedValueIsShared", long: true, run: shortLivedValueIsShared},
	{name: "Set_StoresAnyKeyWithoutCredentials", run: setStoresAnyKeyWithoutCredentials},
}

// wantValue fails the test unless every member returns value for key.
func (f testFleet) wantValue(t testing.TB, key, value string) {
	t.Helper()
	for i, member := range f.members {
		if got := mustGet(t, member, key).Value; string(got) != value {
			t.Fatalf("member %d returns %q, want %q", i, got, value)
		}
	}
}

func setCopiesTheValue(t *testing.T, h Harness) {
	f := h.newFleet(t, 2)
	buffer := []byte("one")
	mustSet(t, f.members[0], key, buffer, lifetime)
	copy(buffer, "two")
	f.wantValue(t, key, "one")
}

func replacedValueDoesNotReturn(t *testing.T, h Harness) {
	f := h.newFleet(t, 3)
	for _, ttl := range []time.Duration{time.Microsecond, 200 * time.Millisecond} { // The first expires on its way.
		mustSet(t, f.members[0], key, []byte("old"), lifetime)
		f.wantValue(t, key, "old")
		mustSet(t, f.members[0], key, []byte("new"), ttl)
		sleep(ttl)
		for _, member := range f.members {
			h.eventually(t, func() error { return checkMiss(t, member, key) })
		}
	}
}

func shortLivedValueIsShared(t *testing.T, h Harness) {
	f := h.newFleet(t, 5)
	for _, member := range f.members {
		mustSet(t, member, key, []byte("old"), lifetime)
		mustSet(t, member, key, []byte("new"), 2*time.Second)
		f.wantValue(t, key, "new")
	}
}

func setStoresAnyKeyWithoutCredentials(t *testing.T, h Harness) {
	f := h.newFleet(t, 1)
	if h.ServedKeysOnly {
		if f.members[0].Set(t.Context(), "short", []byte("value"), lifetime) == nil {
			t.Fatal("Set succeeds for a key that no other member can get")
		}
		return
	}
	if err := f.members[0].Serve([]string{key}, nil); err != nil {
		t.Fatalf("serve: %v", err)
	}
	for _, key := range []string{key, keyOf(1), "short"} {
		mustSet(t, f.members[0], key, []byte("value"), lifetime)
		f.wantValue(t, key, "value")
	}
}
