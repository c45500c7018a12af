//go:build chaos

package resend

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"time"
)

func heapInMiB() int64 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapInuse >> 20) //nolint:gosec // No heap is that large.
}

// A real Orthanc on a small machine takes too long to store so many images, so this test uses the fake. It
// measures the restart, which needs the most memory because the whole journal is read at once.
func TestScale_ListAtItsBoundSurvivesARestart(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(10)) // The fake's garbage must not hide the plugin's memory.
	var peak atomic.Int64
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	go func() {
		for range ticker.C {
			peak.Store(max(peak.Load(), heapInMiB()))
		}
	}()
	withForwarder(t, orthancOptions{}, func(m *member) {
		const studySize, beyond = 50, 10_000
		m.setDown(true)
		for study := range (maxWaitingImages + beyond) / studySize {
			m.store(numbered(fmt.Sprintf("study-%034d.%%03d", study), studySize)...) // Orthanc's ids have 44 characters.
		}
		for deadline := time.Now().Add(time.Hour); !m.engine.Summary().Servers["pacs"].IsListFull && time.Now().Before(deadline); {
			m.wait(time.Second)
		}
		m.wait(dueTime)
		m.stop()
		runtime.GC()
		before := heapInMiB()
		peak.Store(0)
		m = m.start(m.orthanc.orthancOptions)
		m.wait(dueTime)
		runtime.GC()
		summary := m.engine.Summary().Servers["pacs"]
		t.Logf("%d images are listed and %d more are queued; the plugin adds %d MiB, and %d MiB at the peak",
			summary.Waiting.Instances, summary.Unlisted.Instances, heapInMiB()-before, peak.Load()-before)
		if summary.Waiting.Instances < maxWaitingImages || summary.Waiting.Instances+summary.Unlisted.Instances != maxWaitingImages+beyond || peak.Load()-before > 200 {
			t.Errorf("the summary is %+v; want all images in at most 200 MiB", summary)
		}
	})
}
