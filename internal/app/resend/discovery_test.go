package resend

import (
	"testing"
	"time"
)

func TestLateEvents_LoseNoJobThatHasLeftTheHistory(t *testing.T) {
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
