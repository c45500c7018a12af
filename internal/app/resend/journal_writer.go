package resend

import (
	"context"
	"errors"
	"time"

	"orthanc-oauth/internal/app/resend/journal"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// journalPause is the least time between two writes of the journal, so that a burst of jobs
	// shares its writes. A crash can lose the jobs of this last moment.
	journalPause = 50 * time.Millisecond
	// errorPause is the time after which a failed step is tried again.
	errorPause = 5 * time.Second
)

// writeJournal stores the changes of the journal until ctx ends.
func (s *state) writeJournal(ctx context.Context) {
	heartbeat := time.NewTicker(journal.HeartbeatInterval / 2)
	defer heartbeat.Stop()
	for failing := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-s.journal.Changed():
		case <-heartbeat.C:
		}
		err, pause := s.runActivity("save the list of unsent studies", func() error { return ignoreClosedJournal(s.flushJournal()) }), journalPause
		if err != nil {
			pause = errorPause
			if !failing {
				s.log.Warn("the list of unsent studies in Orthanc's database may be incomplete; after a restart, check that recent studies reached the archive", "error", err)
			}
		}
		failing = err != nil
		taskgroup.Sleep(ctx, pause)
	}
}

func (s *state) flushJournal() error {
	caps := s.capabilities()
	if caps.ReadOnly {
		s.journal.DiscardChanges()
		return nil
	}
	return s.journal.Flush(caps.SharedDatabase)
}

// ignoreClosedJournal hides the error of a write that came too late for a stop. It is no fault of the database.
func ignoreClosedJournal(err error) error {
	if errors.Is(err, journal.ErrClosed) {
		return nil
	}
	return err
}
