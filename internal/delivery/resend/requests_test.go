package resend

import (
	"testing"
	"time"
)

func TestResend_AppliesToFailedJobsThatAreStillBeingRead(t *testing.T) {
	for name, prepare := range map[string]func(*member) (release func()){
		"slow database": func(m *member) func() {
			m.locked(func() { m.orthanc.instanceDelay = 5 * time.Second })
			return func() {}
		},
		"late event": (*member).holdEvents,
	} {
		t.Run(name, func(t *testing.T) {
			withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
				release := prepare(m)
				instances := numbered("a.%d", 10)
				m.fail(instances...)
				if n := m.engine.Summary().JobsBeingRead; n != 1 {
					m.Errorf("%d jobs are being read", n)
				}
				if selected, err := m.engine.Resend(m.Context(), Selection{Server: "other"}); !hasCounts(selected, Selected{}) || err != nil {
					m.Errorf("a resend to another server: %+v, %v", selected, err)
				}
				if selected, err := m.engine.Resend(m.Context(), Selection{}); !hasCounts(selected, Selected{JobsBeingRead: 1}) || err != nil {
					m.Errorf("%+v, %v", selected, err)
				}
				if progress := m.engine.Progress(); progress.JobsBeingRead != 1 {
					m.Errorf("before the job is read: %+v", progress)
				}
				m.fail("later")
				release()
				m.wantArrivals(2*time.Minute, instances...)
				m.wantBacklog("waiting later.1")
				if got := m.engine.Progress(); got != (Progress{StartedAt: got.StartedAt, Requested: 10, Confirmed: 10}) {
					m.Errorf("at the end: %+v", got)
				}
			})
		})
	}
}
