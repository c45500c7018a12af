package resend

import (
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/app/resend/upload"
)

// checkSendStates checks the invariants that the comment of sendState lists, by their numbers.
func (m *member) checkSendStates() {
	m.Helper()
	s := m.engine.sender
	s.mu.Lock()
	defer s.mu.Unlock()
	openBatches := map[*group]int{}
	for _, b := range s.batches {
		openBatches[b.group]++
		if b.job != nil && s.jobs.openLocked(b.job.id) != b.job && !s.jobs.hasEndedLocked(func(j *job) bool { return j == b.job }) {
			m.Fatalf("the batch of job %s has outlived its job", b.job.id)
		}
	}
	for _, g := range s.backlog.groups {
		if g.batches != openBatches[g] || g.isRequested != slices.Contains(s.requested, g) {
			m.Fatalf("study %s has %d open batches: %+v", g.study, openBatches[g], g)
		}
		for _, it := range g.items {
			if number := brokenInvariant(s, it); number != 0 {
				m.Fatalf("%s breaks invariant %d: %+v", it.instance, number, it.sending)
			}
		}
	}
}

func brokenInvariant(s *sender, it *item) (number int) {
	state := it.sending
	needsReason := state.phase == phaseRequested || state.phase == phaseAwaitingOther
	switch {
	case !state.isIdle() && it.group.hold != notHeld:
		return 1
	case state.isIdle() && state != sendState{}, needsReason && state.reason == notRequested:
		return 2
	case (state.batch != nil) != (state.phase == phaseInBatch), state.batch != nil && s.batches[state.batch.id] != state.batch:
		return 3
	case state.reason != notRequested && !it.group.isRequested:
		return 4
	case state.phase != phaseAwaitingOther:
		return 0
	case state.half == nil || state.half.other == nil:
		return 5
	}
	for _, other := range it.group.items {
		if other.sending.half == state.half && other.sending.phase != phaseAwaitingOther {
			return 5
		}
	}
	return 0
}

func TestSendState_HalvesFailWhileAUsersJobHasOneOfTheirImages(t *testing.T) {
	for name, outcome := range map[string]upload.Outcome{"an internal error": upload.OutcomeUnknown, "a refusal": upload.OutcomeRefused} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{workers: 4}, func(m *member) {
				instances := numbered("a.%d", 8)
				m.fail(instances...)
				m.fail("other")
				m.respond(func([]string) *upload.Result { return &upload.Result{Failed: true, Divisible: true, Others: outcome} })
				release := m.hang("slow")
				m.resend(Selection{Study: "a"}, 1)
				m.wait(100 * time.Millisecond)
				m.submit("pacs", nil, "slow", "a.0")
				m.wait(20 * time.Second)
				m.checkSendStates()
				if progress := m.engine.Progress(); progress.Remaining != 1 || progress.Failed != 7 {
					m.Errorf("while the user's job is open: %+v", progress)
				}
				m.setDown(true)
				release()
				m.wait(5 * time.Second)
				m.setDown(false)
				m.respond(nil)
				if progress := m.engine.Progress(); progress.Remaining != 0 || progress.Failed != 8 {
					m.Errorf("after the user's job has failed: %+v", progress)
				}
				m.resend(Selection{}, 3)
				m.wantArrivals(time.Minute, append(instances, "other.1", "slow.1")...)
				m.wantBacklog()
			})
		})
	}
}

// The good image of a failed half is not held as refused merely because a user was faster with the other half.
func TestSendState_AHalfThatAUsersJobDeliversCountsAsStored(t *testing.T) {
	withOrthanc(t, orthancOptions{workers: 4, manual: true}, func(m *member) {
		instances := numbered("a.%d", 4)
		m.fail(instances...)
		m.respond(func(sent []string) *upload.Result {
			if len(sent) > 1 && sent[0] != "slow.1" {
				return &upload.Result{Failed: true, Divisible: true, Others: upload.OutcomeRefused}
			}
			return nil
		})
		release := m.hang("slow")
		m.resend(Selection{}, 1)
		var firstHalf []string
		m.engine.withLock(func() { m.engine.backlog.byInstance["a.0"][0].group.blockedUntil = time.Now().Add(5 * time.Second) })
		m.wait(2 * time.Second)
		m.engine.withLock(func() {
			first := m.engine.backlog.byInstance["a.0"][0]
			for id, it := range first.group.items {
				if it.sending.half == first.sending.half {
					firstHalf = append(firstHalf, id)
				}
			}
		})
		m.submit("pacs", nil, append([]string{"slow"}, firstHalf...)...)
		m.wantArrivals(time.Minute)
		release()
		m.wantArrivals(time.Minute, append(instances, "slow.1")...)
		m.wantBacklog()
	})
}
