package resend

import (
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestLateEvents_LoseNoJobThatHasLeftTheHistory(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, workers := range []int{2, 50} {
		withOrthanc(t, orthancOptions{manual: true, workers: workers}, func(m *member) {
			instances, release := numbered("a.%d", 2*maxRecentJobs), m.holdEvents()
			m.setDown(true)
			for _, id := range instances {
				m.submit("pacs", nil, id)
			}
			m.wait(10 * time.Minute)
			release()
			m.wait(time.Minute)
			m.setDown(false)
			m.resend(Selection{}, 1)
			m.wantArrivals(time.Minute, instances...)
			m.wantBacklog()
		})
	}
}

func TestLateEvents_LoseNoJobIfALongListIsSlowToRead(t *testing.T) {
	testenv.SkipIfShort(t)
	withOrthanc(t, orthancOptions{manual: true, workers: 50}, func(m *member) {
		m.holdEvents()
		m.setDown(true)
		m.locked(func() { m.orthanc.listDelay, m.orthanc.newestFirst = time.Second, true })
		instances := numbered("a.%d", 3000)
		for i, id := range instances {
			if m.submit("pacs", nil, id); i > 1500 {
				m.wait(10 * time.Millisecond)
			}
		}
		m.wait(290 * time.Second)
		m.locked(func() { m.orthanc.listDelay = 0 })
		if waiting := m.engine.Summary().Total.Waiting.Instances; waiting != len(instances) {
			m.Errorf("%d of %d instances are waiting", waiting, len(instances))
		}
	})
}
