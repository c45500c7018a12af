package runloop

import (
	"context"
	"errors"
	"time"

	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// journalPause is the least time between two writes of the journal, so that a burst of jobs
	// shares its writes. A crash can lose the jobs of this last moment.
	journalPause = 50 * time.Millisecond
	// ErrorPause is the time after which a failed step is tried again.
	ErrorPause = 5 * time.Second
)

// WriteJournal stores the changes of the journal until ctx ends.
func (r *Runtime) WriteJournal(ctx context.Context) {
	heartbeat := time.NewTicker(journal.HeartbeatInterval / 2)
	defer heartbeat.Stop()
	for failing := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-r.Journal.Changed():
		case <-heartbeat.C:
		}
		pause := journalPause
		err := r.RunActivity("save the list of unsent studies", func() error { return IgnoreClosedJournal(r.FlushJournal()) })
		if err != nil {
			pause = ErrorPause
			if !failing {
				r.Log.Warn("the list of unsent studies in Orthanc's database may be incomplete; after a restart, check that recent studies reached the archive", "error", err)
			}
		}
		failing = err != nil
		taskgroup.Sleep(ctx, pause)
	}
}

// FlushJournal stores the journal now, unless Orthanc is ReadOnly.
func (r *Runtime) FlushJournal() error {
	caps := r.Capabilities()
	if caps.ReadOnly {
		r.Journal.DiscardChanges()
		return nil
	}
	return r.Journal.Flush(caps.SharedDatabase)
}

// IgnoreClosedJournal hides the error of a write that came too late for a stop. It is no fault of the database.
func IgnoreClosedJournal(err error) error {
	if errors.Is(err, journal.ErrClosed) {
		return nil
	}
	return err
}
