// Package backlogtest checks the invariants that the comment of sendState in package backlog lists. The tests of that
// package and the random tests of the engine both need the check, so it reads the private fields by reflection.
// It panics if one of them is renamed.
package backlogtest

import (
	"fmt"
	"reflect"
)

// These are the values of sendPhase.
const (
	phaseIdle = iota
	phaseRequested
	phaseInBatch
	phaseAwaitingOther
)

// CheckSendStates takes a *backlog.Backlog, and the batches that its caller has open. It cannot name their types,
// because the tests inside package backlog import this package.
func CheckSendStates[Backlog, Batch any](backlog *Backlog, open []*Batch) error {
	b := reflect.ValueOf(backlog)
	if count := field(b, "batches").Len(); count != len(open) {
		return fmt.Errorf("%d batches are open, but the engine has %d", count, len(open))
	}
	batchCounts := map[uintptr]int64{} // by the address of the group
	for _, batch := range open {
		batchCounts[field(reflect.ValueOf(batch), "group").Pointer()]++
	}
	for _, g := range field(b, "groups").Seq2() {
		if field(g, "batches").Int() != batchCounts[g.Pointer()] || field(g, "isRequested").Bool() != contains(field(b, "requested"), g) {
			return fmt.Errorf("study %s has %d open batches: %+v", field(g, "key", "Study"), batchCounts[g.Pointer()], g)
		}
		for instance, it := range field(g, "items").Seq2() {
			if number := brokenInvariant(reflect.ValueOf(open), it); number != 0 {
				return fmt.Errorf("%s breaks invariant %d: %+v", instance, number, field(it, "sending"))
			}
		}
	}
	return nil
}

func brokenInvariant(open, it reflect.Value) (number int) {
	state := field(it, "sending")
	phase := field(state, "phase").Int()
	batch := field(state, "batch")
	half := field(state, "half")
	hasReason := !field(state, "reason").IsZero()
	needsReason := phase == phaseRequested || phase == phaseAwaitingOther
	switch {
	case phase != phaseIdle && field(it, "group", "key", "Hold").String() != "":
		return 1
	case phase == phaseIdle && !state.IsZero(), needsReason && !hasReason:
		return 2
	case batch.IsNil() == (phase == phaseInBatch), !batch.IsNil() && !contains(open, batch):
		return 3
	case hasReason && !field(it, "group", "isRequested").Bool():
		return 4
	case phase != phaseAwaitingOther:
		return 0
	case half.IsNil() || field(half, "other").IsNil():
		return 5
	}
	for _, other := range field(it, "group", "items").Seq2() {
		if field(other, "sending", "half").Equal(half) && field(other, "sending", "phase").Int() != phaseAwaitingOther {
			return 5
		}
	}
	return 0
}

// field follows a path of field names, and the pointers between them.
func field(value reflect.Value, path ...string) reflect.Value {
	for _, name := range path {
		value = reflect.Indirect(value).FieldByName(name)
	}
	return value
}

func contains(list, wanted reflect.Value) bool {
	for _, element := range list.Seq2() {
		if element.Equal(wanted) {
			return true
		}
	}
	return false
}
