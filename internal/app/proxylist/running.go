package proxylist

import (
	"crypto/rand"
	"time"

	"orthanc-oauth/internal/app/resend/archives"
	"orthanc-oauth/internal/util/taskgroup"
)

// runningPrefix begins the journal's key for an upload that has not ended.
const runningPrefix = "running/"

// storeWhileRunning keeps a record of an upload in the journal until end is called, so that the next process learns
// of a crash. In an outage, an upload can wait for a minute before it fails. Fast uploads cause no write.
func (l *List) storeWhileRunning(to archives.Destination, beganAt time.Time) (end func()) {
	var id string
	var hasEnded bool
	timer := time.AfterFunc(slowUpload, func() {
		defer taskgroup.Recover(l.cfg.Log, "store a running upload")
		isInUse := l.isInUse()
		l.mu.Lock()
		defer l.mu.Unlock()
		if isInUse && !hasEnded {
			id = runningPrefix + rand.Text()
			l.journal.Put(id, Record{To: to, Cause: causeKilled, Since: beganAt, FailedAt: beganAt, Uploads: 1})
		}
	})
	return func() {
		if timer.Stop() {
			return
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		hasEnded = true
		l.journal.Remove(id)
	}
}
