package resend

import (
	"testing"
	"time"
)

func TestWrites_AreRepeatedAtOnceAfterAnAbortedTransaction(t *testing.T) {
	withOrthanc(t, sharedOrthanc("a"), func(m *member) {
		m.locked(func() { m.db.abortsWrites = true })
		m.fail("failed")
		if m.labelCount() != 1 {
			m.Error("the label is missing")
		}
		m.hang("")
		m.submit("pacs", nil, "open")
		m.wait(time.Second)
		if m.logged("WARN") > 0 {
			m.Error("an aborted transaction has caused a warning")
		}
		m.restartAfter((*member).kill).wantBacklog("waiting failed.1", "waiting open.1")
	})
}
