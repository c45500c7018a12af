package journal

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

var errStoreDown = errors.New("the database is down")

// faultyStore stands for Orthanc's global properties, and fails one call on command.
type faultyStore struct {
	properties map[int]string
	calls      int
	failAt     int // The call with this number fails. If it is 0, none does.
	// If failedWriteApplies is true, the failed write takes effect, as if only its response was lost.
	failedWriteApplies bool
	afterWrite         func()
}

func newFaultyStore() *faultyStore { return &faultyStore{properties: map[int]string{}} }

func (s *faultyStore) GlobalProperty(id int) (string, error) {
	s.calls++
	if s.calls == s.failAt {
		return "", errStoreDown
	}
	return s.properties[id], nil
}

func (s *faultyStore) SetGlobalProperty(id int, text string) error {
	s.calls++
	fails := s.calls == s.failAt
	if !fails || s.failedWriteApplies {
		s.properties[id] = text
		if s.afterWrite != nil {
			s.afterWrite()
		}
	}
	if fails {
		return errStoreDown
	}
	return nil
}

// recoverableKeys returns the keys that the next process would find if this one crashed now.
func recoverableKeys(t *testing.T, s *faultyStore) map[string]bool {
	t.Helper()
	slots, _ := ReadSlots(&faultyStore{properties: s.properties})
	keys := map[string]bool{}
	for _, slot := range slots {
		records, damaged, _ := slot.ReadRecords()
		if damaged > 0 {
			t.Errorf("slot %d has %d damaged pages", slot.Index, damaged)
		}
		for key := range records {
			keys[key] = true
		}
	}
	return keys
}

// largeValue fills a page with two records.
var largeValue = strings.Repeat("x", pageSize*2/5)

// change is what happens between two flushes. A key has the form "KIND/IMAGE".
type change struct{ put, remove []string }

// changes makes the journal grow, move images between records, shrink, and use its pages again.
var changes = []change{
	{put: []string{"job/a"}},
	{put: []string{"job/b", "job/c", "job/d"}},
	{put: []string{"item/a", "item/b", "item/c"}, remove: []string{"job/a", "job/b", "job/c"}},
	{remove: []string{"item/b"}},
	{put: []string{"held/c", "item/d", "job/e"}, remove: []string{"item/c", "job/d"}},
}

// applyTo makes the change in a journal, and in the set of keys that the journal should have.
func (c change) applyTo(j *Journal, keys map[string]bool) {
	for _, key := range c.put {
		j.Put(key, largeValue)
		keys[key] = true
	}
	for _, key := range c.remove {
		j.Remove(key)
		delete(keys, key)
	}
}

func imagesOf(keys map[string]bool) map[string]bool {
	images := map[string]bool{}
	for key := range keys {
		_, image, _ := strings.Cut(key, "/")
		images[image] = true
	}
	return images
}

func wantKeys(t *testing.T, when string, s *faultyStore, want map[string]bool) {
	t.Helper()
	if got := recoverableKeys(t, s); !maps.Equal(got, want) {
		t.Errorf("%s, the database has %v, want %v", when, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}

// repeatOnce repeats an operation that has failed, as the journal's users do.
func repeatOnce(t *testing.T, operation func() error) {
	t.Helper()
	if operation() == nil {
		return
	}
	if err := operation(); err != nil {
		t.Fatalf("the second attempt has failed too: %v", err)
	}
}

// runChanges stores all changes and closes the journal. After each write, it checks that a crash at
// that point would lose no image. After each flush, it checks that the database is up to date.
func runChanges(t *testing.T, s *faultyStore, shared bool) {
	t.Helper()
	j := New(s, "process", "host")
	keys := map[string]bool{}
	for step, c := range changes {
		before := imagesOf(keys)
		c.applyTo(j, keys)
		after := imagesOf(keys)
		s.afterWrite = func() {
			recoverable := imagesOf(recoverableKeys(t, s))
			for image := range before {
				if after[image] && !recoverable[image] {
					t.Errorf("a crash after call %d loses image %s", s.calls, image)
				}
			}
		}
		if shared && step%2 == 1 {
			j.RequestCheckpoint()
		}
		repeatOnce(t, func() error { return j.Flush(shared) })
		wantKeys(t, fmt.Sprint("after flush ", step), s, keys)
	}
	repeatOnce(t, func() error { return j.Close(shared) })
	wantKeys(t, "after Close", s, keys)
	slots, _ := ReadSlots(&faultyStore{properties: s.properties})
	slots = slices.DeleteFunc(slots, func(slot *Slot) bool { return slot.Header.Process == "" })
	if len(slots) != 1 || !slots[0].Header.Closed {
		t.Errorf("after Close, %d slots are taken, or the slot is not closed", len(slots))
	}
}

func inEitherDatabase(t *testing.T, test func(t *testing.T, shared bool)) {
	t.Helper()
	t.Run("local", func(t *testing.T) { test(t, false) })
	t.Run("shared", func(t *testing.T) { test(t, true) })
}

func TestJournal_LosesNothingInACrashBetweenAnyTwoWrites(t *testing.T) {
	inEitherDatabase(t, func(t *testing.T, shared bool) { runChanges(t, newFaultyStore(), shared) })
}

func TestJournal_MakesUpForAnyFailedCall(t *testing.T) {
	inEitherDatabase(t, func(t *testing.T, shared bool) {
		faultless := newFaultyStore()
		runChanges(t, faultless, shared)
		for failAt := 1; failAt <= faultless.calls; failAt++ {
			for _, applies := range []bool{false, true} {
				s := newFaultyStore()
				s.failAt = failAt
				s.failedWriteApplies = applies
				runChanges(t, s, shared)
				if t.Failed() {
					t.Fatalf("call %d has failed; it took effect: %v", failAt, applies)
				}
			}
		}
	})
}

func TestJournal_IsWrittenAgainAfterTheDatabaseWentBack(t *testing.T) {
	for lostFrom := range changes {
		s := newFaultyStore()
		j := New(s, "process", "host")
		keys := map[string]bool{}
		var replica map[int]string
		for step, c := range changes {
			if step == lostFrom {
				replica = maps.Clone(s.properties)
			}
			c.applyTo(j, keys)
			j.RequestCheckpoint()
			repeatOnce(t, func() error { return j.Flush(true) })
		}
		s.properties = replica
		repeatOnce(t, j.Verify)
		repeatOnce(t, func() error { return j.Flush(true) })
		wantKeys(t, fmt.Sprint("after losing the flushes from ", lostFrom), s, keys)
		if j.Rewinds() != 1 {
			t.Errorf("%d rewinds after losing the flushes from %d", j.Rewinds(), lostFrom)
		}
	}
}

func TestJournal_MovesOnIfAnotherProcessHasTakenItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFaultyStore()
		j := New(s, "process", "host")
		j.Put("job/a", 1)
		repeatOnce(t, func() error { return j.Flush(true) })
		taken := *j.slot
		repeatOnce(t, taken.Erase)
		taken.Header.Process = "other"
		repeatOnce(t, func() error { return taken.writeHeader(0, false) })
		time.Sleep(HeartbeatInterval)
		repeatOnce(t, func() error { return j.Flush(true) })
		wantKeys(t, "after the next heartbeat", s, map[string]bool{"job/a": true})
		if header, _ := taken.readHeader(); header.Process != "other" {
			t.Errorf("the other process has lost its slot to %+v", header)
		}
	})
}

func TestJournal_LeavesAClosedSlotOrNone(t *testing.T) {
	for _, empty := range []bool{false, true} {
		s := newFaultyStore()
		j := New(s, "process", "host")
		j.Put("job/a", 1)
		repeatOnce(t, func() error { return j.Flush(false) })
		if empty {
			j.Remove("job/a")
		}
		repeatOnce(t, func() error { return j.Close(false) })
		slots, _ := ReadSlots(s)
		if header := slots[0].Header; header.Closed == empty || (header == Header{}) != empty {
			t.Errorf("empty: %v, header: %+v", empty, header)
		}
	}
}

func TestSlot_StaysTakenUntilAllOfItsPagesAreErased(t *testing.T) {
	for failAt, erased := 1, false; !erased; failAt++ {
		s := newFaultyStore()
		runChanges(t, s, false)
		slots, _ := ReadSlots(s)
		s.afterWrite = nil
		s.failAt = s.calls + failAt
		erased = slots[0].Erase() == nil
		if isFree := s.properties[FirstProperty] == ""; isFree != erased {
			t.Errorf("write %d has failed; the slot is free: %v", failAt, isFree)
		}
		if erased && slices.ContainsFunc(slices.Collect(maps.Values(s.properties)), func(text string) bool { return text != "" }) {
			t.Error("a page is left")
		}
	}
}

func TestSlot_CountsDamagedPagesAndReadsTheOthers(t *testing.T) {
	for _, damage := range []string{"{", "null", "[]"} {
		s := newFaultyStore()
		j := New(s, "process", "host")
		change{put: []string{"job/a", "job/b", "job/c"}}.applyTo(j, map[string]bool{})
		repeatOnce(t, func() error { return j.Close(false) })
		s.properties[FirstProperty+1] = damage
		slots, _ := ReadSlots(s)
		if records, damaged, err := slots[0].ReadRecords(); len(records) != 1 || damaged != 1 || err != nil {
			t.Errorf("%q: %d records, %d damaged pages, %v", damage, len(records), damaged, err)
		}
	}
}
