package backlog

// sendState says whether an item is being resent. It is the only record of that: a batch and a half
// keep no list of their items, but find them in their group by this state. An item that leaves the
// backlog therefore leaves its batch and its half too.
//
// Only the methods in this file change the state:
//
//	transition      from               to               caller
//	request         idle               requested        Backlog.request
//	joinBatch       idle, requested    inBatch          openBatch
//	leaveBatch      inBatch            idle, requested  Abandon, trimBatch
//	joinHalf        any but requested  requested        halve
//	leaveHalf       requested          requested        closeHalf
//	awaitOtherHalf  inBatch            awaitingOther    Batch.awaitOtherHalf
//	finish          any                idle             Finish, readyItems, and before an item is requested again
//
// An item that Backlog.move takes to another group is a new item there, and is idle.
//
// These invariants hold whenever the mutex is free. Together they mean that each phase except idle ends.
// Package backlogtest checks them in the tests.
//
//  1. Only a waiting item is in another phase than idle.
//  2. An idle item has no reason and no half. A requested or awaitingOther item has a reason.
//  3. An item has a batch exactly if it is inBatch. That batch is open, and is ended by
//     the worker when its job cannot be submitted or has been settled.
//  4. The group of an item with a reason is in Backlog.requested, which the worker reads in each round.
//  5. The half of an awaitingOther item has another half, and each of its items is awaitingOther.
//     Two failed halves thus never wait for each other.
//
// The jobs of users do not appear here. While one of them sends an instance, its item keeps its phase,
// but does not enter a resend job; see Backlog.isBeingSent.
type sendState struct {
	phase  sendPhase
	reason requestKind
	batch  *Batch
	half   *half // It is nil unless a failed batch with the item is being sent in halves.
	// overridesDrop says that an operator has requested the item by name while it was held after a drop.
	overridesDrop bool
}

// sendPhase is the step that the resending of an item has reached.
type sendPhase int

const (
	phaseIdle          sendPhase = iota // The item is left to its group's schedule.
	phaseRequested                      // The item enters a batch as soon as possible.
	phaseInBatch                        // A resend job with the item is being submitted, is open, or awaits settling.
	phaseAwaitingOther                  // The item's half has failed, and the other half decides what follows.
)

// requestKind says why an item is to be sent ahead of its schedule.
type requestKind int

const (
	notRequested     requestKind = iota
	requestHalf                  // Its automatic job has failed, and goes on in halves.
	requestManual                // An operator has asked for it.
	requestImmediate             // A second upload is likely to help, because the token or the file is new.
)

func (s *sendState) isIdle() bool { return s.phase == phaseIdle }

func (s *sendState) isManual() bool { return s.reason == requestManual }

// request asks for the item to be sent. An item that is already on its way keeps its phase, and an
// earlier reason stays.
func (s *sendState) request(reason requestKind) {
	if s.reason == notRequested {
		s.reason = reason
	}
	if s.phase == phaseIdle {
		s.phase = phaseRequested
	}
}

func (s *sendState) joinBatch(b *Batch) {
	s.phase = phaseInBatch
	s.batch = b
}

// leaveBatch undoes joinBatch for an item that has not been tried.
func (s *sendState) leaveBatch() {
	s.batch = nil
	s.phase = phaseRequested
	if s.reason == notRequested {
		s.phase = phaseIdle
	}
}

// joinHalf asks for an item that has failed to be sent again, together with the rest of a half.
func (s *sendState) joinHalf(h *half) {
	*s = sendState{phase: phaseRequested, reason: max(s.reason, requestHalf), half: h, overridesDrop: s.overridesDrop}
}

// leaveHalf keeps the request for an item whose half is sent without it.
func (s *sendState) leaveHalf() { s.half = nil }

func (s *sendState) awaitOtherHalf() {
	s.phase = phaseAwaitingOther
	s.batch = nil
}

// finish returns the item to its schedule.
func (s *sendState) finish() { *s = sendState{} }
