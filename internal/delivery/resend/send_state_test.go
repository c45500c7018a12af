package resend

import (
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/backlogtest"
)

// checkSendStates checks the invariants that the comment of sendState lists, by their numbers.
func (m *member) checkSendStates() {
	m.Helper()
	s := m.engine.sender
	s.rt.Lock()
	defer s.rt.Unlock()
	var open []*backlog.Batch
	for _, b := range s.batches {
		open = append(open, b.content)
		if b.Job() != nil && s.jobs.OpenLocked(b.Job().ID()) != b.Job() && !s.jobs.HasEndedLocked(func(j *jobs.Job) bool { return j == b.Job() }) {
			m.Fatalf("the batch of job %s has outlived its job", b.Job().ID())
		}
	}
	if err := backlogtest.CheckSendStates(s.backlog, open); err != nil {
		m.Fatal(err)
	}
}

func (m *member) instancesInBatches() (ids []string) {
	m.engine.rt.WithLock(func() {
		for _, b := range m.engine.sender.batches {
			ids = slices.AppendSeq(ids, maps.Keys(b.content.Instances()))
		}
	})
	return ids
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
		var once sync.Once
		m.locked(func() {
			m.orthanc.beforeSubmit = func() { // The worker waits here, so it has not opened the second half yet.
				if inJob := m.instancesInBatches(); len(inJob) == 2 {
					once.Do(func() {
						otherHalf := slices.DeleteFunc(slices.Clone(instances), func(id string) bool { return slices.Contains(inJob, id) })
						m.submit("pacs", nil, append([]string{"slow"}, otherHalf...)...)
						time.Sleep(time.Second)
					})
				}
			}
		})
		m.resend(Selection{}, 1)
		m.wantArrivals(time.Minute)
		release()
		m.wantArrivals(time.Minute, append(instances, "slow.1")...)
		m.wantBacklog()
	})
}
