package send

import (
	"context"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
)

// This file withdraws a job whose study is withheld while the job waits in Orthanc's queue. A job cannot be changed, so
// it is cancelled, and the next round has its other studies.

const (
	minRecordPause = time.Second
	// recordPauseFactor limits the reading to a tenth of the time, because a job waits when Orthanc is busy.
	recordPauseFactor = 9
)

// IsWithdrawn reports whether a job of send or resend was cancelled before it began, and so says nothing about any upload.
func IsWithdrawn(j orthanc.Job) bool {
	return j.Priority <= firstPriority && j.IsCancelled() && j.EffectiveRuntime == 0
}

// recordWatch reads the records of drops for all jobs of one round. It has its own goroutine, because a job that is not
// polled during a long reading can leave Orthanc's history unseen.
type recordWatch struct {
	waiting  chan struct{} // It has no buffer, so a reading begins only right after a job was seen to wait.
	withheld sync.Map      // Its keys are the withheld studies.
}

// run returns when ctx is cancelled.
func (w *recordWatch) run(ctx context.Context, archive Archive, studies []*study) {
	for pause := minRecordPause; taskgroup.Sleep(ctx, pause); {
		select {
		case <-ctx.Done():
			return
		case <-w.waiting:
		}
		began := time.Now()
		for _, s := range studies {
			if ctx.Err() == nil && archive.IsWithheld(ctx, s.Finding) {
				w.withheld.Store(s, true)
			}
		}
		pause = max(minRecordPause, recordPauseFactor*time.Since(began))
	}
}

// isUnwanted notes that a job is waiting, and reports whether a reading has found one of its studies withheld.
func (w *recordWatch) isUnwanted(j *job) bool {
	select {
	case w.waiting <- struct{}{}:
	default:
	}
	return slices.ContainsFunc(j.studies, func(s *study) bool {
		_, isWithheld := w.withheld.Load(s)
		return isWithheld
	})
}
