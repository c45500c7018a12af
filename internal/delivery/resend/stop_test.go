package resend

import (
	"context"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

func TestFinishStop_EndsAJobThatIsSubmittedLate(t *testing.T) {
	for name, busyWorkers := range map[string]int{"running": 0, "queued": 2} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
				m.fail("a")
				m.locked(func() {
					m.orthanc.running = busyWorkers
					m.orthanc.beforeSubmit = func() { time.Sleep(time.Minute) }
				})
				m.resend(Selection{}, 1)

				ctx, cancel := context.WithTimeout(m.Context(), time.Second)
				defer cancel()
				m.engine.Drain(ctx)
				m.locked(m.orthanc.cutLocked)
				m.engine.Stop()
				m.engine.FinishStop()

				if m.submittedJobs() != 1 {
					m.Error("the stop has not waited for the submission")
				}
				m.locked(func() {
					for _, j := range m.orthanc.jobs {
						if j.state != orthanc.JobFailed {
							m.Errorf("a job is %s after the stop", j.state)
						}
					}
				})
				m.restartAfter((*member).kill).wantBacklog("waiting a.1")
			})
		})
	}
}
