package resend

// sendState says whether an item is being resent. It is the only record of that: a batch and a half
// keep no list of their items, but find them in their group by this state. An item that leaves the
// backlog therefore leaves its batch and its half too.
//
// Only the methods in this file change the state, and their callers hold state.mu:
//
//	transition      from                    to                   caller
//	request         idle                    requested            sender.requestLocked
//	joinBatch       idle, requested         inBatch              sender.newBatchLocked
//	leaveBatch      inBatch                 idle, requested      sender.abandonBatchLocked, sender.trimBatchLocked
//	joinHalf        any but requested       requested            sender.halveLocked
//	leaveHalf       requested               requested            batch.closeHalf
//	awaitOtherHalf  inBatch                 awaitingOther        settlement.continueInHalves
//	finish          any                     idle                 sender.finishBatchLocked, sender.decideFailedHalvesLocked,
//	                                                             sender.reviewRequestsLocked, settlement.retryAtOnce,
//	                                                             settlement.resendNewFile
//
// An item that backlog.move takes to another group is a new item there, and is idle.
//
// These invariants hold whenever state.mu is free. Together they mean that each phase except idle ends.
//
//  1. Only a waiting item is in another phase than idle.
//  2. An idle item has no reason and no half. A requested or awaitingOther item has a reason.
//  3. An item has a batch exactly if it is inBatch. That batch is in sender.batches, and is ended by
//     the worker when its job cannot be submitted or has been settled.
//  4. The group of an item with a reason is in sender.requested, which the worker reads in each round.
//  5. The half of an awaitingOther item has another half, and each of its items is awaitingOther.
//     Two failed halves thus never wait for each other.
//
// The jobs of users do not appear here. While one of them sends an instance, its item keeps its phase,
// but does not enter a resend job; see jobTable.isBeingSentLocked.
type sendState struct {
	phase  sendPhase
	reason requestKind
	batch  *batch
	half   *half // It is nil unless a failed batch with the item is being sent in halves.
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
	requestImmediate             // A second upload is likely to help; see deservesImmediateRetry and resendNewFile.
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

func (s *sendState) joinBatch(b *batch) {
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
	*s = sendState{phase: phaseRequested, reason: max(s.reason, requestHalf), half: h}
}

// leaveHalf keeps the request for an item whose half is sent without it.
func (s *sendState) leaveHalf() { s.half = nil }

func (s *sendState) awaitOtherHalf() {
	s.phase = phaseAwaitingOther
	s.batch = nil
}

// finish returns the item to its schedule.
func (s *sendState) finish() { *s = sendState{} }

// items returns the items that are still in a batch.
func (b *batch) items() (items []*item) {
	for _, it := range b.group.items {
		if it.sending.batch == b {
			items = append(items, it)
		}
	}
	return items
}

// isEmpty reports whether all items have left a batch.
func (b *batch) isEmpty() bool {
	for _, it := range b.group.items {
		if it.sending.batch == b {
			return false
		}
	}
	return true
}
